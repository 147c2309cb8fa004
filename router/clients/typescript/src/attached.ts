/**
 * Carries values as bytes behind the JSON of a message (see "Attached values" in the gateway's SOCKET.md).
 *
 * @module
 */

import { WardlockError } from "./errors.js";

/** Where a value is among the bytes of its call or answer. */
export type Span = [offset: number, length: number];

/** The bytes of an answer that has none. */
export const NO_BYTES: Buffer = Buffer.alloc(0);

/** The values of one call. A call that has this, even without a value, gets the values of its answers attached. */
export class Attachments {
  readonly values: Buffer[] = [];
  length = 0;

  /** Copies the value, because its owner may change it while the call is still to be sent or retried. */
  add(value: string | Uint8Array): Span {
    const bytes = Buffer.from(value);
    const offset = this.length;
    this.values.push(bytes);
    this.length += bytes.length;
    return [offset, bytes.length];
  }
}

/** Returns the message for a JSON array of calls and their values. */
export function joinMessage(json: string, values: readonly Buffer[]): string | Buffer {
  return values.length === 0 ? json : Buffer.concat([Buffer.from(`${json}\0`), ...values]);
}

/** Returns the JSON array of a message, and the bytes of all its answers. */
export function splitMessage(message: Buffer, isBinary: boolean): [json: string, bytes: Buffer] {
  if (!isBinary) return [message.toString(), NO_BYTES];
  const end = message.indexOf(0);
  return [message.toString("utf8", 0, end), message.subarray(end + 1)];
}

/** Returns a view of a value, which keeps the whole message in memory. */
export function viewOf(bytes: Buffer, [offset, length]: Span): Buffer {
  const view = bytes.subarray(offset, offset + length);
  if (view.length !== length) throw new WardlockError("internal", "a value is not within the bytes of its answer");
  return view;
}

/** Returns the same bytes, which keep at most twice their size in memory. */
export function compact(view: Buffer): Buffer {
  return 2 * view.length >= view.buffer.byteLength ? view : copy(view);
}

/** Returns bytes with memory of their own. `Buffer.from` would put few bytes into a pool that the process shares. */
export function copy(data: Buffer | string): Buffer {
  const bytes = Buffer.allocUnsafeSlow(Buffer.byteLength(data));
  if (typeof data === "string") bytes.write(data);
  else bytes.set(data);
  return bytes;
}
