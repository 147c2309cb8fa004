/**
 * Estimates how long callers are willing to wait.
 *
 * An `AbortSignal` hides its deadline, but one from `AbortSignal.timeout` also aborts after its call has succeeded. So
 * the client keeps a few signals and sees when they time out. It then knows the deadline before any call has missed it.
 *
 * @module
 */

/** The time between two samples, and so the precision of the estimate. */
const INTERVAL = 25;
/** A sample counts for this long, which is also the longest deadline that is recognized. */
const MEMORY = 2000;
/** After a longer pause between two calls, a sample no longer shows when it has timed out. */
const MAX_PAUSE = 250;
/** A shorter `wait` only says that the caller does not want to queue for a busy lock. */
const MIN_WAIT = 200;

interface Sample {
  readonly signal: AbortSignal;
  readonly takenAt: number;
  timedOutAfter?: number;
}

export class Patience {
  /** The time after which the recent signals have timed out, or infinity. */
  estimate = Number.POSITIVE_INFINITY;
  #samples: Sample[] = [];
  #sampledAt = Number.NEGATIVE_INFINITY;
  #lastSignal: AbortSignal | undefined;

  /** Returns the time that the caller of a new call probably has, or infinity. */
  of(time: number, signal: AbortSignal | undefined, wait = Number.POSITIVE_INFINITY): number {
    const bySignal = signal ? this.#ofSignal(time, signal) : Number.POSITIVE_INFINITY;
    if (!Number.isFinite(wait)) return bySignal;
    return Math.max(wait, Number.isFinite(bySignal) ? bySignal : MIN_WAIT);
  }

  #ofSignal(time: number, signal: AbortSignal): number {
    // Calls that share a signal are a batch, whose deadline has nothing to do with that of single calls.
    if (signal === this.#lastSignal) return Number.POSITIVE_INFINITY;
    this.#lastSignal = signal;
    if (time - this.#sampledAt >= INTERVAL) this.#sample(time, signal);
    return this.estimate;
  }

  #sample(time: number, signal: AbortSignal): void {
    const hasPaused = time - this.#sampledAt > MAX_PAUSE;
    const isUsable = (sample: Sample) => time - sample.takenAt < MEMORY && (!hasPaused || sample.timedOutAfter);
    this.#samples = this.#samples.filter(isUsable);
    for (const sample of this.#samples) {
      // The previous look counts, because timers fire late in a busy process.
      const age = Math.max(this.#sampledAt - sample.takenAt, INTERVAL);
      if (sample.signal.reason?.name === "TimeoutError") sample.timedOutAfter ??= age;
    }
    this.#sampledAt = time;
    this.estimate = estimate(this.#samples);
    this.#samples.push({ signal, takenAt: time });
  }
}

/** Returns the median time after which the samples have timed out, unless one of the others shows a patient caller. */
function estimate(samples: Sample[]): number {
  const ages = samples.flatMap(({ timedOutAfter }) => timedOutAfter ?? []).sort((a, b) => a - b);
  const median = ages[Math.floor(ages.length / 2)] ?? Number.POSITIVE_INFINITY;
  // Timers fire late in a busy process, but in order. So a signal is compared with later ones, and not with the clock.
  const firstOpen = samples.find(({ timedOutAfter }) => timedOutAfter === undefined);
  const lastTimedOut = samples.findLast(({ timedOutAfter }) => timedOutAfter !== undefined);
  const isOutlasted = firstOpen && lastTimedOut && lastTimedOut.takenAt - firstOpen.takenAt > median;
  return isOutlasted ? Number.POSITIVE_INFINITY : median;
}
