import { type ErrorCode, messageOf } from "./errors.js";
import { warn } from "./options.js";
import { now, setImmediate } from "./time.js";

const MAX_QUEUED_EVENTS = 10_000;
/** After this many milliseconds in the hook, the event loop gets a turn for keep-alives and deadlines. */
const MAX_DELIVERY_TIME = 5;

/** What {@link ClientOptions.onEvent} reports. The `name` of a set has those of its locks, separated by commas. */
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
  | { kind: "waited"; name: string; duration: number; acquired: boolean };

/** @internal Returns a function that queues events, so that `hook` never runs inside the client's own code. */
export function queueEvents(hook: (event: ClientEvent) => unknown): (event: ClientEvent) => void {
  const queue: ClientEvent[] = [];
  const call = async (event: ClientEvent) => hook(event);
  const deliver = () => {
    const end = now() + MAX_DELIVERY_TIME;
    let delivered = 0;
    for (const event of queue) {
      call(event).catch((error) => warn(`onEvent failed: ${messageOf(error)}`));
      delivered++;
      if (now() >= end) break;
    }
    queue.splice(0, delivered);
    if (queue.length > 0) setImmediate(deliver);
  };
  return (event) => {
    if (queue.length < MAX_QUEUED_EVENTS && queue.push(event) === 1) setImmediate(deliver);
  };
}
