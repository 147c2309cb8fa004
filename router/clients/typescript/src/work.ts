/**
 * Runs the application's callbacks under a guard, and lets a session that closes wait for them (rule 9).
 *
 * @module
 */

import { AsyncLocalStorage } from "node:async_hooks";
import { types } from "node:util";
import type { Guard } from "./guard.js";

interface Run {
  readonly work: Work;
  readonly guard: Guard;
  /** The runs from which this one was started. */
  readonly outer: readonly Run[];
  ended: boolean;
}

const current = new AsyncLocalStorage<Run | undefined>();

/** @internal Runs `callback` as if no guarded callback had started it, so that a `close` in it still waits for those. */
export function outsideWork<T>(callback: () => T): T {
  return current.getStore() ? current.run(undefined, callback) : callback();
}

function runsOfCaller(): Run[] {
  const run = current.getStore();
  return run ? [run, ...run.outer].filter(({ ended }) => !ended) : [];
}

/** @internal Returns the guards under whose callbacks the caller runs. */
export function guardsOfCaller(): Guard[] {
  const runs = runsOfCaller();
  return runs.length > 0 ? [...new Set(runs.map(({ guard }) => guard))] : [];
}

/** The callbacks that run under the guards of one session. */
export class Work {
  #count = 0;
  readonly #onStopped: (() => void)[] = [];

  get isRunning(): boolean {
    return this.#count > 0;
  }

  /** Whether the caller is one of the callbacks, and so cannot wait for them. */
  get isCaller(): boolean {
    return runsOfCaller().some(({ work }) => work === this);
  }

  /** Resolves when the running callbacks have settled. */
  async stopped(): Promise<void> {
    if (this.isRunning) await new Promise<void>((resolve) => this.#onStopped.push(resolve));
  }

  async run<T>(guard: Guard, callback: () => T): Promise<Awaited<T>> {
    const run = { work: this, guard, outer: runsOfCaller(), ended: false };
    this.#count++;
    try {
      return await current.run(run, callback);
    } finally {
      run.ended = true;
      if (--this.#count === 0) for (const resolve of this.#onStopped.splice(0)) resolve();
    }
  }
}

/**
 * Runs `callback`, then releases the guard. If it returns a generator, the guard is held until that is done.
 *
 * @param signal - The signal of the request, which also limits the wait for the release.
 */
export function runGuarded<G extends Guard, T>(
  guard: G,
  callback: (guard: G) => T,
  signal?: AbortSignal,
): Promise<Awaited<T>> {
  guard.limitRelease(signal);
  // The release is part of the work, so that a close waits for it.
  return guard.work.run(guard, async () => {
    const result = await step(guard, () => callback(guard));
    if (!types.isGeneratorObject(result)) await guard.release();
    else if (Symbol.asyncIterator in result) holdAsync(guard, result as unknown as AsyncGenerator);
    else hold(guard, result);
    return result;
  });
}

/** Refuses a generator where no caller could iterate over it under the guard. */
export async function eagerly<T>(pending: T): Promise<Awaited<T>> {
  const result = await pending;
  if (types.isGeneratorObject(result)) throw new TypeError("a generator would run after the release: iterate inside");
  return result;
}

/** Runs a part of the work, and releases the guard if that fails. An error of the work goes before a loss. */
async function step<T>(guard: Guard, part: () => T): Promise<Awaited<T>> {
  try {
    guard.check();
    return await part();
  } catch (error) {
    await guard.release().catch(() => {});
    throw error;
  }
}

const RESUMPTIONS = ["next", "return", "throw"] as const;

/** A wrapping generator would miss a `return` before the first `next`, so the methods are replaced instead. */
function holdAsync(guard: Guard, generator: AsyncGenerator): void {
  const finish = generator.return.bind(generator);
  for (const method of RESUMPTIONS) {
    const resume = generator[method].bind(generator);
    generator[method] = async (value?: unknown) => {
      if (guard.released) return resume(value);
      if (guard.state === "lost") await finish(undefined);
      const result = await guard.work.run(guard, () => step(guard, () => resume(value)));
      if (result.done) await guard.release();
      return result;
    };
  }
}

function hold(guard: Guard, generator: Generator): void {
  const finish = generator.return.bind(generator);
  for (const method of RESUMPTIONS) {
    const resume = generator[method].bind(generator);
    generator[method] = (value?: unknown) => {
      if (guard.released) return resume(value);
      let result: IteratorResult<unknown> | undefined;
      try {
        result = guard.state === "lost" ? finish(undefined) : resume(value);
        if (result.done) guard.check();
        return result;
      } finally {
        if (!result || result.done) guard.release().catch(() => {});
      }
    };
  }
}
