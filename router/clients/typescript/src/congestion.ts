/**
 * Sizes a window by what callers are willing to wait.
 *
 * An `AbortSignal` hides its deadline, so the client learns it from the calls that are aborted. While many are, the
 * window shrinks until the cluster answers in half of that time. The excess then stays in the process, where giving up
 * costs nothing.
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
/** With a smaller share of aborted calls, a few impatient callers do not slow down the others. */
const HEAVY_SHARE = 0.2;
/** The share is a moving average over about this many calls. */
const SAMPLES = 64;

export class Congestion {
  /** The time that the cluster needed for the latest call, without any wait for a lock. */
  latency = 0;
  readonly #maxBytes: number;
  #bytes: number;
  #patience = 0;
  #abortedShare = 0;
  #abortedAt = Number.NEGATIVE_INFINITY;
  #heavyAt = Number.NEGATIVE_INFINITY;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
    this.#bytes = maxBytes;
  }

  isActive(time: number): boolean {
    return time - this.#abortedAt < MEMORY || this.#isSmall(time);
  }

  /** Whether so many callers have given up lately that those with a signal are likely to have a deadline. */
  isHeavy(time: number): boolean {
    return time - this.#heavyAt < MEMORY;
  }

  /** Returns the size of the window in bytes. */
  size(time: number): number {
    return this.#isSmall(time) ? this.#bytes : this.#maxBytes;
  }

  onAnswer(latency: number, bytes: number): void {
    this.latency = latency;
    this.#abortedShare -= this.#abortedShare / SAMPLES;
    this.#resize(bytes);
  }

  /** Notes that a caller has aborted a call of this age. */
  onAbort({ age, bytes, wasSent }: { age: number; bytes: number; wasSent: boolean }, time: number): void {
    // While the cluster answers quickly, a call that was sent has waited for a lock.
    if (age < MIN_PATIENCE || (wasSent && this.latency <= age / 2)) return;
    if (!this.#isSmall(time)) this.#bytes = this.#maxBytes;
    this.#abortedAt = time;
    this.#patience = age;
    this.#abortedShare += (1 - this.#abortedShare) / SAMPLES;
    if (this.#abortedShare > HEAVY_SHARE) this.#heavyAt = time;
    if (wasSent) this.#resize(bytes);
  }

  #isSmall(time: number): boolean {
    return time - this.#heavyAt < SIZE_MEMORY;
  }

  /** A window full of slow calls halves the size, and one of fast calls adds a tenth. */
  #resize(bytes: number): void {
    const isSlow = this.latency > this.#patience / 2;
    const size = this.#bytes + (isSlow ? -bytes / 2 : bytes / 10);
    this.#bytes = Math.min(Math.max(size, MIN_BYTES), this.#maxBytes);
  }
}
