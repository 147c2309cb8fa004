/**
 * Calls with several answers.
 *
 * The transport retries such a call like any read. But each attempt asks anew for its path, and so continues from the
 * token of what has arrived.
 *
 * @module
 */

import { Attachments } from "./attached.js";
import type { Request } from "./call.js";
import { now } from "./time.js";

/** The gateway pauses for 20 s at most. After a longer silence, the connection is replaced. */
export const MAX_SILENCE = 25_000;

/** The receiver of a call's answers. It runs inside the reader of the socket, so it never waits. */
export interface Stream<T = unknown> {
  /** The longest silence before the first answer, if that takes longer than the others. */
  readonly firstSilence?: number;
  /** Drops what an earlier attempt has left unfinished, and returns the path of the next. */
  begin(): string;
  /** Takes each answer that is no error, with its bytes and the time at which its attempt was sent. */
  onAnswer(body: T, attached: Buffer, sentAt: number): void;
  /** Hears of status 401 or 403. */
  onDenied?(): void;
}

/** An answer that can tell how current the answers so far are. */
export interface Confirmation {
  completeAfterMs?: number;
}

/** Returns a call that stays open until the gateway or `signal` ends it. It does not keep the process alive. */
export function openCall(stream: Stream, signal: AbortSignal): Request {
  const timeout = Number.POSITIVE_INFINITY;
  const attached = new Attachments();
  return { method: "GET", path: stream.begin(), attached, stream, signal, timeout, waits: true, background: true };
}

/** Returns the time up to which the answers so far have every change, if this one tells it. */
export function completeAt({ completeAfterMs }: Confirmation, sentAt: number): number | undefined {
  return completeAfterMs === undefined ? undefined : Math.min(now(), sentAt + completeAfterMs);
}
