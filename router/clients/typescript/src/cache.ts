import { abortable, within } from "./abort.js";
import type { CallOptions } from "./call.js";
import type { Wardlock } from "./client.js";
import { Deferred } from "./deferred.js";
import { hasCode } from "./errors.js";
import type { Feed, Sink, Update } from "./feed.js";
import { checkOptions } from "./options.js";
import { LOAD_TIMEOUT } from "./snapshots.js";
import { type CacheEntries, feeds } from "./sources.js";
import { checkDuration, keepingProcess, now, randomBetween, sleep } from "./time.js";
import type { Transport } from "./transport.js";

/**
 * A local view of the values, locks or services under a prefix. Reading it makes no call, and works during an outage.
 *
 * An entry never goes back to an earlier state, and a cache of values shows all of a transaction or none of it. So
 * what you read without an `await` in between belongs together. {@link Cache.changes | changes} tells you when to look
 * again.
 *
 * All callers share the entries, so these are frozen: copy one to change it. A cache does not keep the process alive.
 */
export class Cache<T> implements Iterable<[string, T]>, Disposable {
  readonly #closing = new AbortController();
  /** Each wakes a loop over `changes`. */
  readonly #waiters = new Set<() => void>();
  readonly #entries = new Map<string, T | Deferred<T>>();
  /** Counts the changes of the contents. */
  #version = 0;
  #currentAt = 0;
  #error: unknown;

  private constructor() {}

  /** @internal */
  static async open<K extends keyof CacheEntries>(
    client: Wardlock,
    transport: Transport,
    kind: K,
    prefix: string,
    { signal, timeout = LOAD_TIMEOUT }: CallOptions,
  ): Promise<Cache<CacheEntries[K]>> {
    const feed = feeds(client, transport, prefix)[kind];
    if (!feed) throw new TypeError(`a cache is of the kind config, lock or service, not ${JSON.stringify(kind)}`);
    checkDuration("timeout", timeout);
    signal?.throwIfAborted();
    const cache = new Cache<CacheEntries[K]>();
    const loaded = new Promise<void>((resolve, reject) => cache.#follow(feed, resolve).catch(reject));
    try {
      await within(loaded, { signal, timeout }, () => transport.timeoutError());
      return cache;
    } catch (error) {
      cache.close();
      throw error;
    }
  }

  /**
   * The cache has every change that was complete this many milliseconds ago. The age stays below about 10,000 while the
   * cluster is reachable, and keeps growing while it is not.
   */
  get age(): number {
    return now() - this.#currentAt;
  }

  /** The reason why the last update failed, or `undefined` if it succeeded. The cache keeps trying. */
  get error(): unknown {
    return this.#error;
  }

  get size(): number {
    return this.#entries.size;
  }

  get(name: string): T | undefined {
    const entry = this.#entries.get(name);
    return entry instanceof Deferred ? entry.entry() : entry;
  }

  /** Iterates over the names with their entries, in no particular order. Later changes do not affect the loop. */
  [Symbol.iterator](): IterableIterator<[string, T]> {
    return Array.from(this.#entries.keys(), (name): [string, T] => [name, this.get(name) as T]).values();
  }

  /**
   * Yields the cache at once, and again whenever its contents may have changed. Changes that come while your loop is
   * busy are merged into one step, so a slow loop delays nothing and never misses the latest state.
   *
   * The loop ends when the cache or its client is closed, and throws the reason of `signal` when that aborts. It keeps
   * the process alive while you wait for it.
   *
   * @example
   * ```ts
   * using services = await client.cache("service", "payments");
   * for await (const _ of services.changes()) balancer.use(services.get("payments") ?? []);
   * ```
   */
  async *changes(options: { signal?: AbortSignal } = {}): AsyncGenerator<Cache<T>, void> {
    checkOptions("changes", options, ["signal"]);
    for (let seen = -1; ;) {
      options.signal?.throwIfAborted();
      if (seen !== this.#version) {
        seen = this.#version;
        yield this;
      } else if (this.#closing.signal.aborted) return;
      else await this.#nextChange(options.signal);
    }
  }

  /** Stops the updates. The contents stay readable, and grow older. */
  close(): void {
    this.#closing.abort();
    this.#wake();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #nextChange(signal: AbortSignal | undefined): Promise<void> {
    const { promise: changed, resolve: wake } = Promise.withResolvers<void>();
    this.#waiters.add(wake);
    return keepingProcess(abortable(changed, signal)).finally(() => this.#waiters.delete(wake));
  }

  #wake(): void {
    for (const wake of this.#waiters) wake();
  }

  /** Runs the feed until the cache is closed. Only a failure of the first load ends it. */
  async #follow(feed: Feed<T>, onLoaded: () => void): Promise<void> {
    const { signal } = this.#closing;
    const sink: Sink<T> = {
      entries: this,
      apply: (update) => {
        this.#apply(update);
        onLoaded();
      },
    };
    while (!signal.aborted) {
      try {
        await feed.run(sink, signal);
      } catch (error) {
        if (signal.aborted) return;
        if (this.#version === 0) throw error;
        this.#error = error;
        if (hasCode(error, "closed")) return this.close();
        await sleep(randomBetween(100, 1000));
      }
    }
  }

  #apply({ changes, replaces, completeAt }: Update<T>): void {
    const isChanged = replaces || changes.some(([name, entry]) => entry !== this.#entries.get(name));
    if (replaces) this.#entries.clear();
    for (const [name, entry] of changes) {
      const earlier = this.#entries.get(name);
      if (earlier instanceof Deferred) earlier.drop();
      if (entry) this.#entries.set(name, entry);
      else this.#entries.delete(name);
    }
    this.#currentAt = completeAt ?? this.#currentAt;
    this.#error = undefined;
    if (!isChanged) return;
    this.#version++;
    this.#wake();
  }
}
