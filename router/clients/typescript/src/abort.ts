import { BusySet } from "./busy-map.js";
import { afterReading } from "./time.js";

const listeners = new WeakMap<AbortSignal, BusySet<(reason: unknown) => void>>();

/**
 * Calls `listener` when `signal` aborts, and returns a function that unsubscribes.
 *
 * Thousands of calls can share a signal. With an event listener for each, Node.js would warn of a leak and take
 * quadratic time, so each signal gets only one.
 */
export function onAbort(signal: AbortSignal | undefined, listener: (reason: unknown) => void): () => void {
  if (!signal) return () => {};
  const subscribed = listeners.get(signal) ?? new BusySet();
  if (!listeners.has(signal)) {
    listeners.set(signal, subscribed);
    signal.addEventListener("abort", notify, { once: true });
  }
  subscribed.add(listener);
  return () => {
    // Node.js keeps a signal with a timeout in memory while it has an event listener.
    if (subscribed.delete(listener) && subscribed.size === 0) {
      listeners.delete(signal);
      signal.removeEventListener("abort", notify);
    }
  };
}

/** Tells whether several calls listen to a signal. */
export function isShared(signal: AbortSignal): boolean {
  return (listeners.get(signal)?.size ?? 0) > 1;
}

function notify(this: AbortSignal): void {
  for (const listener of listeners.get(this) ?? []) listener(this.reason);
}

/** Settles like `promise`, or rejects as soon as `signal` aborts. */
export function abortable<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (!signal) return promise;
  return new Promise((resolve, reject) => {
    if (signal.aborted) reject(signal.reason);
    const unsubscribe = onAbort(signal, reject);
    promise.then(resolve, reject).finally(unsubscribe);
  });
}

/** Like {@link abortable}, but also rejects with the result of `late` after `timeout`. */
export function within<T>(
  promise: Promise<T>,
  { signal, timeout }: { signal?: AbortSignal; timeout?: number },
  late: () => unknown,
): Promise<T> {
  if (timeout === undefined) return abortable(promise, signal);
  let stopTimer: () => void;
  const limited = new Promise<T>((resolve, reject) => {
    stopTimer = afterReading(timeout, () => reject(late()));
    promise.then(resolve, reject);
  });
  return abortable(limited, signal).finally(() => stopTimer());
}

/** Waits, and keeps the process alive meanwhile. */
export function pause(delay: number, signal: AbortSignal | undefined): Promise<void> {
  let stopTimer: () => void;
  const elapsed = new Promise<void>((resolve) => {
    stopTimer = afterReading(delay, resolve);
  });
  return abortable(elapsed, signal).finally(() => stopTimer());
}
