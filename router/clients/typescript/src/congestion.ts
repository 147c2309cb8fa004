/**
 * Sizes a window by what callers are willing to wait.
 *
 * The window shrinks while answers take more than a fifth of their callers' patience. The rest of that time is for the
 * queue, the work and the release. If the patience is unknown, the client learns it from the calls that are aborted, and
 * the window shrinks until the cluster answers in half of it. The excess stays in the process, where it costs little.
 *
 * The window keeps room for the recent rate of answers. A stall makes a whole window of them late, and without this
 * floor the cluster would be half idle afterwards.
 *
 * @module
 */

/** A call that is aborted sooner has not waited for anything. */
const MIN_PATIENCE = 20;
/** A congestion is over this long after the last abort that has shown it. */
const MEMORY = 1000;
/** Refusals prevent aborts, so the window stays small for longer: until aborts can show that the overload goes on. */
const SIZE_MEMORY = 2000;
/** The window has room for 16 small calls at least. */
const MIN_BYTES = 2 ** 16;
/** A window full of fast answers grows by this share. */
const GROWTH = 0.25;
/** With a smaller share of aborted calls, a few impatient callers do not slow down the others. */
const HEAVY_SHARE = 0.2;
/** The share is a moving average over about this many calls. */
const SAMPLES = 64;
/** The rate of answers is an average over about this time. */
const RATE_MEMORY = 1000;

export class Congestion {
  /** The time that the cluster needed for the latest call, without any wait for a lock. */
  latency = 0;
  /** The time that the latest caller probably has. */
  patience = Number.POSITIVE_INFINITY;
  readonly #maxBytes: number;
  #bytes: number;
  /** The latency without a queue. A distant or slow cluster needs more calls in flight, not fewer. */
  #baseLatency = Number.POSITIVE_INFINITY;
  #slowAt = Number.NEGATIVE_INFINITY;
  /** The bytes of all answered calls, with weights that fall with their age. */
  #answered = 0;
  #answeredAt = 0;
  #abortedAfter = 0;
  #abortedShare = 0;
  #abortedAt = Number.NEGATIVE_INFINITY;
  #heavyAt = Number.NEGATIVE_INFINITY;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
    this.#bytes = maxBytes;
  }

  isActive(time: number): boolean {
    return time - this.#abortedAt < MEMORY || this.#wasHeavy(time);
  }

  /** Whether so many callers have given up lately that those with a signal are likely to have a deadline. */
  isHeavy(time: number): boolean {
    return time - this.#heavyAt < MEMORY;
  }

  /** Returns the size of the window in bytes. */
  size(time: number): number {
    return this.#isSmall(time) ? this.#bytes : this.#maxBytes;
  }

  /** Notes an answer to a call of this size, which was one of `inFlight` bytes. */
  onAnswer({ latency, bytes, inFlight }: { latency: number; bytes: number; inFlight: number }, time: number): void {
    const { patience } = this;
    this.latency = latency;
    this.#answered = this.#answered * Math.exp((this.#answeredAt - time) / RATE_MEMORY) + bytes;
    this.#answeredAt = time;
    this.#abortedShare -= this.#abortedShare / SAMPLES;
    if (latency < this.#baseLatency || this.size(time) <= MIN_BYTES) this.#baseLatency = latency;
    const target = Math.max(patience / 5, Math.min(2 * this.#baseLatency, patience / 2));
    if (latency > target) {
      if (!this.#isSmall(time)) this.#bytes = inFlight;
      this.#slowAt = time;
    }
    // A pause for garbage collection makes a whole window of answers a little slow, which must not halve the size.
    const excess = latency / Math.min(target, this.#wasHeavy(time) ? this.#abortedAfter / 2 : target) - 1;
    this.#resize(excess > 0 ? -bytes * Math.min(excess, 1) : bytes * GROWTH);
  }

  /** Notes that a caller has aborted a call of this age. */
  onAbort({ age, bytes, wasSent }: { age: number; bytes: number; wasSent: boolean }, time: number): void {
    // While the cluster answers quickly, a call that was sent has waited for a lock.
    if (age < MIN_PATIENCE || (wasSent && this.latency <= age / 2)) return;
    this.#bytes = this.size(time);
    this.#abortedAt = time;
    this.#abortedAfter = age;
    this.#abortedShare += (1 - this.#abortedShare) / SAMPLES;
    if (this.#abortedShare > HEAVY_SHARE) this.#heavyAt = time;
    if (wasSent) this.#resize(-bytes / 2);
  }

  #isSmall(time: number): boolean {
    return time - this.#slowAt < SIZE_MEMORY || this.#wasHeavy(time);
  }

  #wasHeavy(time: number): boolean {
    return time - this.#heavyAt < SIZE_MEMORY;
  }

  #resize(change: number): void {
    const patience = Math.min(this.patience, this.#abortedAfter || Number.POSITIVE_INFINITY);
    // By Little's law, the answers take a quarter of the patience at this size.
    const floor = Number.isFinite(patience) ? (this.#answered * patience) / RATE_MEMORY / 4 : 0;
    this.#bytes = Math.min(Math.max(this.#bytes + change, floor, MIN_BYTES), this.#maxBytes);
  }
}
