import { BusySet } from "./busy-map.js";
import { CALL_OVERHEAD_BYTES } from "./call.js";
import { Congestion } from "./congestion.js";
import { Queue } from "./queue.js";
import { now, sleep } from "./time.js";

/** In a congestion the newest calls go first, but every so often the oldest does, so that none starves. */
const TURN_OF_OLDEST = 16;
/** The longest time for which an unanswered wait counts as work of the cluster. */
const MAX_HOLD = 200;
/** A queue whose oldest call is this old when an answer arrives is a backlog, and no longer a burst. */
const MIN_BACKLOG_AGE = 25;
/** Refusals keep the queue short, so it counts as a backlog for this much longer. */
const BACKLOG_MEMORY = 500;
/** The share of its caller's time that a call may spend in a backlog. */
const QUEUE_SHARE = 0.125;

interface Windowed {
  readonly request: { readonly signal?: AbortSignal; readonly waits?: boolean };
  readonly bytes: number;
  readonly startedAt: number;
  /** The time limit that the caller has set, or infinity. */
  readonly limit: number;
  /** The time that the caller probably has, or infinity. */
  readonly patience: number;
  /** This is set while the call queues. */
  leaveQueue?: () => void;
}

/** What a window does with its calls. */
export interface Outlet<Call> {
  start(call: Call): void;
  /** Fails a call that cannot be served in time. */
  refuse(call: Call): void;
  /** Returns the time since which the client is connected, or infinity. A wait for a connection is no overload. */
  connectedSince(): number;
}

/**
 * Limits the calls that the cluster has yet to work through, so that a burst does not delay the keep-alives, and the
 * cluster spends no time on calls whose callers give up.
 *
 * A call that waits for a lock is no such work, but has no answer either. So a full window can send a probe: when that
 * is answered, the cluster has kept up, and the calls before it no longer count.
 */
export class Window<Call extends Windowed> {
  /** The arrival of the oldest call that an intake holds back for lack of room, or infinity. */
  heldSince = Number.POSITIVE_INFINITY;
  readonly #congestion: Congestion;
  readonly #outlet: Outlet<Call>;
  readonly #probe: ((call: Call) => Promise<unknown>) | undefined;
  readonly #counted = new BusySet<Call>();
  readonly #queue = new Queue<Call>();
  #bytes = 0;
  /** The bytes in flight after the latest admission. The answers of one message do not lower it. */
  #peakBytes = 0;
  /** The size of the latest admitted call. */
  #callBytes = CALL_OVERHEAD_BYTES;
  #turns = 0;
  #backlogAt = Number.NEGATIVE_INFINITY;
  #lastAborted: AbortSignal | undefined;
  #isDue = false;
  #probing = false;

  constructor(maxBytes: number, outlet: Outlet<Call>, probe?: (call: Call) => Promise<unknown>) {
    this.#congestion = new Congestion(maxBytes);
    this.#outlet = outlet;
    this.#probe = probe;
  }

  /** Whether the queue would stay shorter than a round trip with this many more calls. */
  hasRoom(time: number, calls: number): boolean {
    return this.#roundsFor(time, calls) < 1;
  }

  /** Whether a call would queue for too long, with this many others ahead of it that have not reached the window. */
  isShedding(time: number, signal: AbortSignal | undefined, patience: number, ahead = 0): boolean {
    const rounds = this.#roundsFor(time, ahead);
    if (signal && this.#congestion.isHeavy(time) && rounds > 1) return true;
    // The patience is only an estimate, so it never refuses a part of a burst.
    const hasBacklog = time - this.#backlogAt <= BACKLOG_MEMORY;
    return hasBacklog && rounds * this.#congestion.latency > patience * QUEUE_SHARE;
  }

  add(call: Call): void {
    const time = call.startedAt;
    this.#congestion.patience = call.patience;
    const oldest = this.#queue.first;
    if (!oldest && this.#bytes < this.#congestion.size(time)) this.#admit(call);
    else if (oldest && this.#isHopeless(call, oldest)) this.#outlet.refuse(call);
    else {
      call.leaveQueue = this.#queue.add(call);
      this.#serve();
    }
  }

  delete(call: Call): void {
    call.leaveQueue?.();
    if (this.#counted.delete(call)) this.#bytes -= call.bytes;
    if (!this.#queue.first || this.#isDue) return;
    this.#isDue = true;
    // This comes later, because whatever ends this call may be about to end the queued ones too.
    void Promise.resolve().then(() => {
      this.#isDue = false;
      this.#serve();
    });
  }

  /** Notes the time that the cluster has needed for a call. */
  onAnswer(call: Call, latency: number): void {
    const time = now();
    const oldest = this.#queue.first;
    const queuedAt = oldest ? Math.min(oldest.startedAt, this.heldSince) : time;
    if (this.#timeInQueue(queuedAt, time) > MIN_BACKLOG_AGE) this.#backlogAt = time;
    this.#congestion.onAnswer({ latency, bytes: call.bytes, inFlight: this.#peakBytes }, time);
  }

  /** Notes that the caller's signal has ended a call. */
  onAbort(call: Omit<Windowed, "limit" | "patience">): void {
    // A signal that ends many calls stands for one caller.
    if (call.request.signal === this.#lastAborted) return;
    this.#lastAborted = call.request.signal;
    const time = now();
    const age = this.#timeInQueue(call.startedAt, time);
    this.#congestion.onAbort({ age, bytes: call.bytes, wasSent: !call.leaveQueue }, time);
  }

  /** Returns the round trips that it takes to send the queue and this many more calls. */
  #roundsFor(time: number, calls: number): number {
    const size = this.#congestion.size(time);
    return ((this.#queue.size + calls) * this.#callBytes - Math.max(size - this.#bytes, 0)) / size;
  }

  #isHopeless({ request, startedAt, limit, patience }: Call, oldest: Call): boolean {
    // The intake has admitted a wait on its arrival. By now, the rest of its own burst looks like a backlog.
    if (!request.waits && this.isShedding(startedAt, request.signal, patience)) return true;
    return !this.#congestion.isActive(startedAt) && this.#timeInQueue(oldest.startedAt, startedAt) > limit / 4;
  }

  #timeInQueue(queuedAt: number, time: number): number {
    return time - Math.max(queuedAt, this.#outlet.connectedSince());
  }

  #admit(call: Call): void {
    this.#counted.add(call);
    this.#bytes += call.bytes;
    this.#peakBytes = this.#bytes;
    this.#callBytes = call.bytes;
    this.#outlet.start(call);
  }

  #serve(): void {
    const time = now();
    while (this.#queue.first && this.#bytes < this.#congestion.size(time)) {
      const takesNewest = this.#congestion.isActive(time) && ++this.#turns % TURN_OF_OLDEST !== 0;
      const call = (takesNewest ? this.#queue.last : this.#queue.first) as Call;
      call.leaveQueue?.();
      call.leaveQueue = undefined;
      if (this.#timeInQueue(call.startedAt, time) > call.limit / 2) this.#outlet.refuse(call);
      else this.#admit(call);
    }
    if (this.#queue.first && !this.#probing) void this.#passWaits(this.#queue.first);
  }

  async #passWaits(next: Call): Promise<void> {
    if (!this.#probe) return;
    this.#probing = true;
    const earlier = [...this.#counted];
    // A probe overtakes the writes that a leader has queued. If callers may give up, those get time to be answered.
    const mayGiveUp = next.request.signal !== undefined || Number.isFinite(next.limit);
    const hold = mayGiveUp && sleep(Math.min(2 * this.#congestion.latency, MAX_HOLD));
    await Promise.allSettled([this.#probe(next), hold]);
    this.#probing = false;
    for (const call of earlier) this.delete(call);
  }
}
