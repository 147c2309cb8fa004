import { isShared, onAbort } from "./abort.js";
import type { Call } from "./call.js";
import { overloadError } from "./errors.js";
import type { Patience } from "./patience.js";
import { Queue } from "./queue.js";
import { now, setTimeout } from "./time.js";
import type { Window } from "./window.js";

/** The time between two looks at the window, whose own queue lasts for a round trip. */
const POLL_INTERVAL = 2;
/** After this time an acquire goes on without room, because only the later steps know when it must fail in an outage. */
const MAX_HOLD = 500;

interface Entry {
  readonly signal: AbortSignal | undefined;
  readonly patience: number;
  readonly startedAt: number;
  /** Lets the acquire go on, or fails it with an error. */
  leave(error?: unknown): void;
}

/**
 * Hands waiting acquires to their {@link Window} as fast as it has room, in order of arrival.
 *
 * An acquire that waits here has no session, no request and no timer yet. Preparing thousands of them at the start of
 * an overload, and then undoing that, would block the process for longer than their deadline.
 */
export class Intake {
  readonly #window: Window<Call>;
  readonly #patience: Patience;
  readonly #queue = new Queue<Entry>();
  /** The acquires that have just left, and reach the window only after the current job of the event loop. */
  #leaving = 0;
  #isPolling = false;

  constructor(window: Window<Call>, patience: Patience) {
    this.#window = window;
    this.#patience = patience;
  }

  /** Returns whether a new acquire would only queue until its caller gives up. */
  refuses(time: number, signal: AbortSignal | undefined, patience: number): boolean {
    const isHopeless = () => this.#window.isShedding(time, signal, patience, this.#queue.size + this.#leaving);
    if (!isHopeless()) return false;
    // Those that have used half of their time make way, or they would keep out the calls that can still succeed.
    for (const entry of this.#queue) {
      if (time - entry.startedAt <= this.#patienceOf(entry) / 2) break;
      entry.leave(overloadError());
    }
    return isHopeless();
  }

  /** Returns a promise if the acquire must wait for its turn. */
  enter(startedAt: number, signal: AbortSignal | undefined, patience: number): Promise<void> | undefined {
    signal?.throwIfAborted();
    if (!this.#queue.first && this.#window.hasRoom(startedAt, this.#leaving)) {
      this.#noteLeaving();
      return undefined;
    }
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const leave = (error?: unknown) => {
      leaveQueue();
      unsubscribe();
      if (error === undefined) resolve();
      else reject(error);
    };
    const leaveQueue = this.#queue.add({ signal, patience, startedAt, leave });
    const unsubscribe = onAbort(signal, (reason) => {
      this.#window.onAbort({ request: { signal }, bytes: 0, startedAt, leaveQueue });
      leave(reason);
    });
    this.#pollSoon();
    return promise;
  }

  /** At the start of an overload, the deadline of the signals is learnt only after the first calls have queued. */
  #patienceOf({ signal, patience }: Entry): number {
    return Number.isFinite(patience) || !signal || isShared(signal) ? patience : this.#patience.estimate;
  }

  #noteLeaving(): void {
    if (this.#leaving++ > 0) return;
    void Promise.resolve().then(() => {
      this.#leaving = 0;
    });
  }

  #pollSoon(): void {
    if (this.#isPolling) return;
    this.#isPolling = true;
    setTimeout(() => this.#poll(), POLL_INTERVAL);
  }

  #poll(): void {
    const time = now();
    for (const entry of this.#queue) {
      if (!this.#window.hasRoom(time, this.#leaving) && time - entry.startedAt < MAX_HOLD) break;
      this.#noteLeaving();
      entry.leave();
    }
    this.#window.heldSince = this.#queue.first?.startedAt ?? Number.POSITIVE_INFINITY;
    this.#isPolling = false;
    if (this.#queue.first) this.#pollSoon();
  }
}
