import { AsyncResource } from "node:async_hooks";
import { type ErrorCode, messageOf } from "./errors.js";
import type { RunOutcome } from "./jobs.js";
import { warn } from "./options.js";
import { now, setImmediate } from "./time.js";
import { outsideWork } from "./work.js";

const MAX_QUEUED_EVENTS = 10_000;
/** After this many milliseconds in the hook, the event loop gets a turn for keep-alives and deadlines. */
const MAX_DELIVERY_TIME = 5;

/**
 * What {@link ClientOptions.onEvent} reports. Later versions may add kinds.
 *
 * The `name` of a set has those of its locks, separated by commas. The hook gets an event with a `name` in the
 * asynchronous context of its acquire, so it sees the caller's active span.
 */
export type ClientEvent =
  /** The client has a new connection to this gateway. */
  | { kind: "connected"; address: string }
  /** A call or a connection has failed with this code, and is tried again. */
  | { kind: "retry"; code: ErrorCode }
  /** A guard's session has less than half of its TTL left. */
  | { kind: "jeopardy"; name: string }
  /** A guard has ended before you released it. */
  | { kind: "lost"; name: string; reason: string }
  /** A request for a lock or a leadership is over, after `duration` milliseconds. */
  | { kind: "waited"; name: string; duration: number; acquired: boolean }
  /** You have released a guard that was still held, after `duration` milliseconds. */
  | { kind: "released"; name: string; duration: number }
  /** A scheduled job has run here, for `duration` milliseconds. */
  | { kind: "ran"; name: string; outcome: RunOutcome; duration: number }
  /** A scheduled job is running elsewhere, or is not due. */
  | { kind: "skipped"; name: string; reason: string };

/** Queues an event, for the context of the call that has caused it. */
export type Report = (event: ClientEvent, context?: AsyncResource) => void;

/** @internal Returns the asynchronous context of the caller. */
export function captureContext(): AsyncResource {
  return new AsyncResource("wardlock", { requireManualDestroy: true });
}

/** The context of the events that belong to no single call. */
const NO_CALLER = captureContext();

/** @internal Returns a function that queues events, so that `hook` never runs inside the client's own code. */
export function queueEvents(hook: (event: ClientEvent) => unknown): Report {
  const queue: [ClientEvent, AsyncResource][] = [];
  const call = async (event: ClientEvent) => outsideWork(() => hook(event));
  const deliver = () => {
    const end = now() + MAX_DELIVERY_TIME;
    let delivered = 0;
    for (const [event, context] of queue) {
      context.runInAsyncScope(call, undefined, event).catch((error) => warn(`onEvent failed: ${messageOf(error)}`));
      delivered++;
      if (now() >= end) break;
    }
    queue.splice(0, delivered);
    if (queue.length > 0) setImmediate(deliver);
  };
  return (event, context = NO_CALLER) => {
    if (queue.length < MAX_QUEUED_EVENTS && queue.push([event, context]) === 1) setImmediate(deliver);
  };
}
