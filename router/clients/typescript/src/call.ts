/**
 * A call on its way through the transport, and what its state allows.
 *
 * @module
 */

import type { Attachments } from "./attached.js";
import { WardlockError } from "./errors.js";
import type { Stream } from "./stream.js";
import { duration, now } from "./time.js";

/** The time for which a change with a key is sent again: half of the time for which the cluster knows the key. */
const RESEND_LIMIT = 300_000;
/** The gateway's default and its minimum for the `timeout` of a call. */
const GATEWAY_TIMEOUT = 5000;
const MIN_GATEWAY_TIMEOUT = 100;
/** A caller that has had no service for this long, and then aborts, has met an outage or an overload. */
export const MIN_STALL = 100;
/** The gateway counts this for each call beside its size, and allows 64 MiB on a socket. */
export const CALL_OVERHEAD_BYTES = 4096;

export type Method = "GET" | "POST" | "PUT" | "DELETE";

/** The limits of one call. */
export interface CallOptions {
  /** Ends the call early. */
  signal?: AbortSignal;
  /** The maximum time for the call and its retries in milliseconds, by default 30,000. */
  timeout?: number;
}

/** What the gateways know of an acquire. The transport keeps it up to date. */
export interface AcquireState {
  /** The `wait` of the current request. */
  wait: number;
  /** The time that the caller probably has, or infinity. */
  readonly patience: number;
  /** The current request may be in the queue, granted, or still on its way. */
  mayBeApplied: boolean;
  /** A gateway has the acquire in its metrics, if it has failed. */
  isCounted: boolean;
}

export interface Request extends CallOptions {
  method: Method;
  path: string;
  /** A string is the body's JSON. */
  body?: object | string;
  attached?: Attachments;
  key?: string;
  /** Gets all answers of a call that has several. The call resolves with the last. */
  stream?: Stream;
  /**
   * By default a `GET` is `harmless`, and any other call is a `change`.
   *
   * - `harmless` is given up after 5 s without service, because it does not matter whether it was applied.
   * - `change` is given up like that only if no attempt can have been applied.
   * - `once` is a change that the API cannot recognize when it comes again, so it is not retried after such an attempt.
   * - `persistent` is retried until its timeout or a signal ends it.
   */
  retry?: "harmless" | "change" | "once" | "persistent";
  acquire?: AcquireState;
  /** The call cancels an acquire. */
  cancels?: boolean;
  /** The gateway may hold the call, so a late response does not mean that there was no service. */
  waits?: boolean;
  /** The connection is replaced if an attempt has no answer for this long. */
  maxSilence?: number;
  /** The call never queues behind others. */
  urgent?: boolean;
  /** The call does not keep the process alive. */
  background?: boolean;
  /** The call keeps a session alive or finishes earlier work, and so outlives `close`. */
  ending?: boolean;
}

export interface Reply<T> {
  body: T;
  /** The bytes that are attached to the answer. */
  attached: Buffer;
  /** No attempt was sent before this time. */
  firstSentAt: number;
  /** The attempt that was answered was not sent before this time. */
  sentAt: number;
}

export interface Call {
  readonly request: Request;
  readonly retry: NonNullable<Request["retry"]>;
  readonly json: string;
  readonly sessionId: string | undefined;
  readonly bytes: number;
  readonly startedAt: number;
  readonly deadline: number;
  /** The time limit that the caller has set, or infinity. A call that cannot keep to it is refused. */
  readonly limit: number;
  /** The time that the caller probably has, which is at most the limit. */
  readonly patience: number;
  readonly resolve: (reply: Reply<unknown>) => void;
  readonly reject: (error: unknown) => void;
  /** The id of the attempt that is in flight on the current connection. */
  id?: number;
  firstSentAt?: number;
  sentAt: number;
  /** The latest attempt of a stream has had an answer. */
  hasAnswer?: boolean;
  /** Stops the timer of the deadline. */
  stopTimeout?: () => void;
  /** Limits the silence of an attempt, or ends the pause before the next one. */
  stopTimer?: () => void;
  /** This is set while the call queues for room on the socket. */
  leaveQueue?: () => void;
  /** An attempt that is over may have been applied. */
  uncertain?: boolean;
  unservedSince?: number;
  failure?: WardlockError;
}

export function serialize(request: Request): string {
  const { method, path, body, key } = request;
  const attached = request.attached?.length;
  if (typeof body !== "string") return JSON.stringify({ method, path, body, key, attached });
  return `${JSON.stringify({ method, path, key, attached }).slice(0, -1)},"body":${body}}`;
}

/** Tells whether a caller that gives up has waited long enough to call that a failure. */
export function isLate(call: Call): boolean {
  return now() - call.startedAt >= MIN_STALL;
}

/** Tells whether the last attempt was a wait or a stream that the gateway had accepted, and so failed only now. */
export function wasServed(call: Call): boolean {
  if (call.request.stream) return call.hasAnswer === true;
  return call.request.waits === true && now() - call.sentAt > 1000;
}

/** Keeps an error that names a cause on the caller's side, such as a refused token. All others are `unavailable`. */
export function withoutService(error: WardlockError): WardlockError {
  if ((error.problem?.status ?? 0) < 500) return error;
  // Only a harmless call is given up after a 504, whose advice to retry would mislead.
  const message = error.problem?.status === 504 ? "the cluster did not respond in time" : error.message;
  return new WardlockError("unavailable", message, { cause: error, problem: error.problem });
}

/** Whether the cluster may no longer recognize a retry. A wait is recognized by its place in the queue or its grant. */
export function mayOutliveKey({ request, retry, uncertain, firstSentAt }: Call): boolean {
  if (!uncertain || !request.key || request.waits || retry !== "change") return false;
  return firstSentAt !== undefined && now() - firstSentAt >= RESEND_LIMIT;
}

/** Returns the JSON of an attempt. It tells the cluster of a close deadline, so that a change is refused in time. */
export function serializeAttempt({ request, retry, json, deadline, sentAt }: Call): string {
  const { method, attached, stream, acquire } = request;
  if (stream) return serialize({ method, path: stream.begin(), attached });
  const left = deadline - sentAt;
  if (left >= GATEWAY_TIMEOUT || (retry !== "change" && retry !== "once")) return json;
  const timeout = Math.max(acquire ? left - acquire.wait : 0.9 * left, MIN_GATEWAY_TIMEOUT);
  return `{"timeout":"${duration(timeout)}",${json.slice(1)}`;
}

/** Returns the time that the cluster has needed for a call, unless that cannot be told from its wait for a lock. */
export function latencyOf({ request, sentAt }: Call, body: unknown): number | undefined {
  const waited = request.waits ? (body as { waitedMs?: number }).waitedMs : 0;
  return waited === undefined ? undefined : Math.max(now() - sentAt - waited, 0);
}
