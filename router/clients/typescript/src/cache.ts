import { abortable } from "./abort.js";
import type { Wardlock } from "./client.js";
import { hasCode } from "./errors.js";
import { checkOptions } from "./options.js";
import { type CacheEntries, type Changes, type Source, sources } from "./sources.js";
import { clearInterval, countDown, now, randomBetween, setInterval, sleep } from "./time.js";
import type { CallOptions, Transport } from "./transport.js";
import { PAGE_SIZE, poll } from "./watch.js";

/** A cache that is in touch with the cluster is at most about twice this old. */
const POLL_SECONDS = 4;

/**
 * A local view of the values, locks or services under a prefix. Reading it makes no call, and works during an outage.
 *
 * An entry never goes back to an earlier state. {@link Cache.changes | changes} tells you when to look again. A cache
 * does not keep the process alive.
 */
export class Cache<T> implements Iterable<[string, T]>, Disposable {
  readonly #transport: Transport;
  readonly #source: Source<T>;
  readonly #filter: { kind: keyof CacheEntries; prefix: string };
  readonly #closing = new AbortController();
  /** Each wakes a loop over `changes`. */
  readonly #waiters = new Set<() => void>();
  #entries = new Map<string, T>();
  /** Counts the changes of the contents. */
  #version = 0;
  /** This is unset after a gap. */
  #token: string | undefined;
  #currentAt = 0;
  #error: unknown;

  private constructor(transport: Transport, source: Source<T>, kind: keyof CacheEntries, prefix: string) {
    this.#transport = transport;
    this.#source = source;
    this.#filter = { kind, prefix };
  }

  /** @internal */
  static async open<K extends keyof CacheEntries>(
    client: Wardlock,
    transport: Transport,
    kind: K,
    prefix: string,
    options: CallOptions,
  ): Promise<Cache<CacheEntries[K]>> {
    const source = sources(client, transport)[kind];
    if (!source) throw new TypeError(`a cache is of the kind config, lock or service, not ${JSON.stringify(kind)}`);
    const cache = new Cache(transport, source, kind, prefix);
    await cache.#load(countDown({ signal: options.signal, timeout: options.timeout }));
    void cache.#follow();
    return cache;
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
    return this.#entries.get(name);
  }

  /** Iterates over the names with their entries, in no particular order. */
  [Symbol.iterator](): IterableIterator<[string, T]> {
    return this.#entries.entries();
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
    for (let seen = -1; ; ) {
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
    let wake = () => {};
    const changed = new Promise<void>((resolve) => {
      wake = resolve;
    });
    this.#waiters.add(wake);
    // The cache's own calls do not keep the process alive.
    const timer = setInterval(() => {}, 1000 * POLL_SECONDS);
    return abortable(changed, signal).finally(() => {
      clearInterval(timer);
      this.#waiters.delete(wake);
    });
  }

  #wake(): void {
    for (const wake of this.#waiters) wake();
  }

  async #follow(): Promise<void> {
    const options = { signal: this.#closing.signal, background: true };
    while (!options.signal.aborted) {
      try {
        await (this.#token ? this.#update(options) : this.#load(options));
        this.#error = undefined;
      } catch (error) {
        if (options.signal.aborted) return;
        this.#error = error;
        if (hasCode(error, "closed")) return this.close();
        if (hasCode(error, "compacted", "restored")) this.#token = undefined;
        await sleep(randomBetween(100, 1000));
      }
    }
  }

  async #load(options: CallOptions): Promise<void> {
    const startedAt = now();
    const [entries, token] = await this.#source.load(this.#filter.prefix, options);
    this.#entries = new Map();
    this.#store(entries);
    this.#onChange();
    this.#token = token;
    this.#currentAt = startedAt;
  }

  async #update(options: CallOptions): Promise<void> {
    const request = { ...this.#filter, ...options, since: this.#token };
    const { body: page, sentAt } = await poll(this.#transport, request, POLL_SECONDS);
    if (this.#store(await this.#source.update(this.#entries, page.events, options))) this.#onChange();
    this.#token = page.next;
    // More events may wait behind a full page.
    if (page.events.length < PAGE_SIZE) this.#currentAt = sentAt;
  }

  /** Returns whether an entry is another one than before. */
  #store(changes: Changes<T>): boolean {
    const isChanged = changes.some(([name, entry]) => entry !== this.#entries.get(name));
    for (const [name, entry] of changes) {
      if (entry) this.#entries.set(name, entry);
      else this.#entries.delete(name);
    }
    return isChanged;
  }

  #onChange(): void {
    this.#version++;
    this.#wake();
  }
}
