import { performance } from "node:perf_hooks";
import timers from "node:timers";

// A test's fake timers replace the globals, but the cluster's time goes on. So the client keeps the real ones.
export const { setTimeout, clearTimeout, setInterval, clearInterval, setImmediate, clearImmediate } = timers;
const WallClock = Date;

/** The longest time between two readings of the clock by a timer that guards a deadline (rule 2). */
export const POLL_INTERVAL = 500;
/** The longest pause of a loop that runs through an outage, so that work resumes soon after it. */
export const MAX_BACKOFF = 1000;
/** The longest delay that `setTimeout` takes. */
const MAX_DELAY = 2 ** 31 - 1;
/** A smaller difference between the two clocks is rounding. */
const TOLERANCE = 10;

let wallOffset = WallClock.now() - performance.now();
let suspended = 0;

/**
 * Returns the milliseconds since the process started, including those in which the machine was suspended.
 *
 * Node.js has no such clock: the monotonic one stops during a suspension. So each forward jump of the wall clock is
 * added to it, and each backward jump is ignored. A deadline thus passes when either clock says so (rule 2).
 */
export function now(): number {
  const monotonic = performance.now();
  const jump = WallClock.now() - monotonic - wallOffset;
  if (Math.abs(jump) > TOLERANCE) {
    // A pause of the thread between the two readings looks like a jump.
    if (performance.now() - monotonic > TOLERANCE / 2) return now();
    wallOffset += jump;
    suspended += Math.max(jump, 0);
  }
  return monotonic + suspended;
}

/**
 * Calls `callback` after `delay`, and returns a function that prevents that.
 *
 * After a block, the event loop runs timers before it reads sockets. This timer waits for one more reading, so that an
 * answer that has arrived does not count as missing. The deadlines of locks do not use it.
 */
export function afterReading(delay: number, callback: () => void, { background = false } = {}): () => void {
  let immediate: NodeJS.Immediate | undefined;
  const expire = () => {
    immediate = setImmediate(callback);
  };
  const timer = setTimeout(expire, Math.max(Math.min(delay, MAX_DELAY), 1));
  if (background) timer.unref();
  return () => {
    clearTimeout(timer);
    if (immediate) clearImmediate(immediate);
  };
}

/** Waits without keeping the process alive. */
export function sleep(delay: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, Math.min(delay, MAX_DELAY)).unref());
}

/** Keeps the process alive until the promise has settled, which calls in the background do not. */
export function keepingProcess<T>(promise: Promise<T>): Promise<T> {
  const timer = setInterval(() => {}, MAX_DELAY);
  return promise.finally(() => clearInterval(timer));
}

/** Returns options whose `timeout` runs down, so that it limits all calls that get them together. */
export function countDown<Options extends { timeout?: number }>(options: Options): Options {
  checkDuration("timeout", options.timeout);
  if (options.timeout === undefined) return options;
  const end = now() + options.timeout;
  return {
    ...options,
    get timeout() {
      return Math.max(end - now(), 0);
    },
  };
}

/** Returns how long a span of a server's clock lasts at least, given that clocks differ in speed by up to 1 %. */
export function lessDrift(span: number): number {
  return span * 0.99;
}

export function randomBetween(low: number, high: number): number {
  return low + Math.random() * (high - low);
}

/** Returns the delay before a retry. It doubles with each failure up to `max`, and is jittered. */
export function backoff(failures: number, max: number): number {
  return randomBetween(0.5, 1) * Math.min(50 * 2 ** failures, max);
}

/** Writes milliseconds as a duration of the API. */
export function duration(ms: number | undefined): string | undefined {
  return ms === undefined ? undefined : `${Math.ceil(ms)}ms`;
}

/** Throws unless an option is a number of at least `minimum` milliseconds. */
export function checkDuration(option: string, ms: number | undefined, minimum = 0): void {
  if (ms !== undefined && !(typeof ms === "number" && ms >= minimum)) {
    throw new RangeError(`${option} must be a number of milliseconds, at least ${minimum}, but is ${ms}`);
  }
}
