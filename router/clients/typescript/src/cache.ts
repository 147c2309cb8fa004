import type { Wardlock } from "./client.js";
import type { ConfigEntry } from "./config.js";
import { hasCode } from "./errors.js";
import type { LockInfo } from "./locks.js";
import type { Instance } from "./services.js";
import { countDown, now, randomBetween, sleep } from "./time.js";
import type { CallOptions, Transport } from "./transport.js";
import { decode } from "./values.js";
import { PAGE_SIZE, poll, type WatchEvent } from "./watch.js";

/** A cache that is in touch with the cluster is at most about twice this old. */
const POLL_SECONDS = 4;
const CONCURRENT_READS = 64;

/** The entry that each kind of cache has for a name. */
export interface CacheEntries {
  /** The value of a path. */
  config: ConfigEntry;
  /** A lock that is held. The queue is as it was at the last change of the holders. */
  lock: LockInfo;
  /** The instances of a service, healthy or not. */
  service: readonly Instance[];
}

/** Tells a cache how to read one kind. */
interface Source<T> {
  /** Returns the names, each with its entry if the list has it, and the token of the list. */
  list(prefix: string, options: CallOptions): Promise<[entries: [string, T?][], token: string]>;
  read(name: string, options: CallOptions): Promise<T | undefined>;
  /** Returns the entry after an event, if that needs no read. */
  apply?(entry: T, event: WatchEvent): T | undefined;
}

function sources({ config, locks, services }: Wardlock): { [K in keyof CacheEntries]: Source<CacheEntries[K]> } {
  const ifHeld = (lock: LockInfo | undefined) => (lock?.holderCount ? lock : undefined);
  return {
    config: {
      list: (...args) => config.list(...args).then(({ items, token }) => [items.map(({ path }) => [path]), token]),
      read: (path, options) => config.get(path, options),
      apply(entry, event) {
        if (event.kind !== "config" || event.version <= entry.version) return entry;
        if (event.event !== "put" || event.value === undefined) return undefined;
        const { value = null, contentType, version } = decode(event);
        return { path: entry.path, value, contentType, version };
      },
    },
    lock: {
      list: (...args) =>
        locks
          .list(...args)
          .then(({ items, token }) => [items.filter(ifHeld).map((lock) => [lock.lockName, lock]), token]),
      read: (name, options) => locks.get(name, options).then(ifHeld),
    },
    service: {
      list: (...args) =>
        services.list(...args).then(({ items, token }) => [items.map(({ service }) => [service]), token]),
      read: (name, options) =>
        services.instances(name, options).then(({ items }) => (items.length > 0 ? items : undefined)),
    },
  };
}

/**
 * A local view of the values, locks or services under a prefix. Reading it makes no call, and works during an outage.
 *
 * An event makes the cache read its name again, unless the event has all that is new. So an entry never goes back to
 * an earlier state, even if a list is newer than the events that follow it. A cache does not keep the process alive.
 */
export class Cache<T> implements Iterable<[string, T]>, Disposable {
  readonly #transport: Transport;
  readonly #source: Source<T>;
  readonly #filter: { kind: keyof CacheEntries; prefix: string };
  readonly #closing = new AbortController();
  #entries = new Map<string, T>();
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
    const source = sources(client)[kind];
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

  /** Stops the updates. The contents stay readable, and grow older. */
  close(): void {
    this.#closing.abort();
  }

  [Symbol.dispose](): void {
    this.close();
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
        if (hasCode(error, "closed")) return;
        if (hasCode(error, "compacted", "restored")) this.#token = undefined;
        await sleep(randomBetween(100, 1000));
      }
    }
  }

  async #load(options: CallOptions): Promise<void> {
    const startedAt = now();
    const [listed, token] = await this.#source.list(this.#filter.prefix, options);
    const entries = new Map<string, T>();
    await this.#fill(entries, listed, options);
    this.#entries = entries;
    this.#token = token;
    this.#currentAt = startedAt;
  }

  async #update(options: CallOptions): Promise<void> {
    const request = { ...this.#filter, ...options, since: this.#token };
    const { body: page, sentAt } = await poll(this.#transport, request, POLL_SECONDS);
    const latest = new Map(page.events.map((event) => [event.name, event]));
    const changes = [...latest].map(([name, event]): [string, T?] => {
      const entry = this.#entries.get(name);
      return [name, entry && this.#source.apply?.(entry, event)];
    });
    await this.#fill(this.#entries, changes, options);
    this.#token = page.next;
    // More events may wait behind a full page.
    if (page.events.length < PAGE_SIZE) this.#currentAt = sentAt;
  }

  /** Stores the entries that are given, and reads the others. */
  async #fill(entries: Map<string, T>, changes: [string, T?][], options: CallOptions): Promise<void> {
    for (let start = 0; start < changes.length; start += CONCURRENT_READS) {
      const batch = changes.slice(start, start + CONCURRENT_READS);
      const read = await Promise.all(batch.map(([name, entry]) => entry ?? this.#source.read(name, options)));
      for (const [index, [name]] of batch.entries()) {
        const entry = read[index];
        if (entry) entries.set(name, entry);
        else entries.delete(name);
      }
    }
  }
}
