/**
 * Tells a cache how to load locks or services, and how to follow their events.
 *
 * A list or a read can be newer than the events that follow it. So an event is applied only if it is newer than the
 * entry and has all that is new. Otherwise the part that it names is read again.
 *
 * @module
 */

import type { CallOptions } from "./call.js";
import type { Wardlock } from "./client.js";
import type { ConfigEntry } from "./config.js";
import { ignore } from "./errors.js";
import { type Changes, type Entries, EventFeed, type Feed } from "./feed.js";
import type { LockInfo } from "./locks.js";
import { instancePath, withQuery } from "./paths.js";
import { type Brief, type Instance, type Revised, toInstance } from "./services.js";
import { ValueFeed } from "./snapshots.js";
import type { Transport } from "./transport.js";
import type { WatchEvent } from "./watch.js";

const CONCURRENT_READS = 64;
/** A list shows at most this many holders and waiters of a lock. */
const SHOWN = 8;
/** A longer queue costs more than a list of one lock, for which the gateway asks every shard. */
const LONG_QUEUE = 32;

/** The entry that each kind of cache has for a name. It is frozen, because all callers share it. */
export interface CacheEntries {
  /** The value of a path. */
  config: Readonly<ConfigEntry>;
  /** A lock that is held. The queue is as it was at the last grant, or later. */
  lock: LockInfo;
  /** The instances of a service, healthy or not, sorted by id. */
  service: readonly Instance[];
}

/** @internal */
export interface Source<T> {
  /** Returns all entries, and the token of their list. */
  load(prefix: string, options: CallOptions): Promise<[entries: Changes<T>, token: string]>;
  /** Returns the entries that a page of events has changed. */
  update(entries: Entries<T>, events: WatchEvent[], options: CallOptions): Promise<Changes<T>>;
}

/** @internal */
export function feeds(
  client: Wardlock,
  transport: Transport,
  prefix: string,
): { [K in keyof CacheEntries]: Feed<CacheEntries[K]> } {
  return {
    config: new ValueFeed(transport, prefix),
    lock: new EventFeed(transport, lockSource(client, transport), "lock", prefix),
    service: new EventFeed(transport, serviceSource(client, transport), "service", prefix),
  };
}

function lockSource({ locks }: Wardlock, transport: Transport): Source<LockInfo> {
  const ifHeld = (lock: LockInfo | undefined) => (lock?.holderCount ? lock : undefined);
  const withAllHolders = async (listed: LockInfo | undefined, options: CallOptions) =>
    ifHeld(listed && listed.holders.length < listed.holderCount ? await locks.get(listed.lockName, options) : listed);
  const read = async (name: string, known: LockInfo | undefined, options: CallOptions) => {
    if (!known || known.queueLength < LONG_QUEUE || known.holderCount > SHOWN) {
      return ifHeld(await locks.get(name, options));
    }
    const page = await transport.get<{ locks: LockInfo[] }>(withQuery("/locks", { prefix: name, limit: 1 }), options);
    const listed = page.locks.find(({ lockName }) => lockName === name);
    return withAllHolders(listed, options);
  };
  return {
    async load(prefix, options) {
      const { items, token } = await locks.list(prefix, options);
      return [await readEach(items, async (lock) => [lock.lockName, await withAllHolders(lock, options)]), token];
    },
    update: (entries, events, options) =>
      readEach([...byName(events)], async ([name, own]) => {
        const known = entries.get(name);
        return [name, (known && applyToLock(known, own)) ?? (await read(name, known, options))];
      }),
  };
}

function byName(events: WatchEvent[]): Map<string, WatchEvent[]> {
  const groups = new Map<string, WatchEvent[]>();
  for (const event of events) {
    const group = groups.get(event.name) ?? [];
    groups.set(event.name, group);
    group.push(event);
  }
  return groups;
}

/** Returns a lock with many holders after its events, if they have only ended some of its grants. */
function applyToLock(lock: LockInfo, events: WatchEvent[]): LockInfo | undefined {
  // The grant that replaces a converted one may be in the next page.
  const ended = events.flatMap((event) =>
    event.event === "ended" && event.reason !== "converted" ? event.fencingToken : [],
  );
  if (ended.length < events.length || lock.holders.length < lock.holderCount) return undefined;
  const holders = lock.holders.filter(({ fencingToken }) => !ended.includes(fencingToken));
  return holders.length > SHOWN ? { ...lock, holders, holderCount: holders.length } : undefined;
}

function serviceSource({ services }: Wardlock, transport: Transport): Source<readonly Instance[]> {
  const readLists = (names: string[], options: CallOptions): Promise<Changes<readonly Instance[]>> =>
    readEach(names, async (name) => [name, unlessEmpty((await services.instances(name, options)).items)]);
  return {
    async load(prefix, options) {
      const { items, token } = await services.list(prefix, options);
      const names = items.map(({ service }) => service);
      return [await readLists(names, options), token];
    },
    async update(entries, events, options) {
      const drafts = new Map<string, Draft>();
      for (const event of events) {
        const draft = drafts.get(event.name) ?? new Draft(event.name, entries.get(event.name));
        drafts.set(event.name, draft);
        draft.apply(event);
      }
      const patched = [...drafts.values()].filter((draft) => draft.isChanged && !draft.prefersList);
      const listed = [...drafts.values()].filter((draft) => draft.prefersList).map(({ service }) => service);
      const unread = patched.flatMap((draft) => [...draft.unread].map((id) => ({ draft, id })));
      await readEach(unread, async ({ draft, id }) => {
        const read = transport.get<Brief>(instancePath(draft.service, id), options);
        const instance = await read.catch(ignore("no-such-instance"));
        draft.set(id, instance && toInstance(draft.service, instance));
      });
      const changes: Changes<readonly Instance[]> = patched.map((draft) => [draft.service, draft.entry()]);
      return [...changes, ...(await readLists(listed, options))];
    },
  };
}

/** The instances of a service while a page of events is applied to them. */
class Draft {
  readonly service: string;
  /** The ids of the instances that must be read, because the event of a registration lacks the metadata. */
  readonly unread = new Set<string>();
  isChanged = false;
  readonly #instances: Map<string, Revised>;

  constructor(service: string, instances: readonly Instance[] = []) {
    this.service = service;
    this.#instances = new Map(instances.map((instance) => [instance.instanceId, instance as Revised]));
  }

  /** Whether the list is cheaper. With its request, a single instance costs about twice its share of the list. */
  get prefersList(): boolean {
    return this.unread.size > Math.max(this.#instances.size / 2, 1);
  }

  apply(event: WatchEvent): void {
    if (event.kind !== "service") return;
    const { instanceId: id, revision } = event;
    const instance = this.#instances.get(id);
    if (instance && instance.revision >= revision) return;
    if (event.event === "deregistered") {
      this.unread.delete(id);
      if (instance) this.set(id, undefined);
    } else if (event.event === "health") {
      if (instance) this.set(id, { ...instance, health: event.health, revision });
    } else {
      this.unread.add(id);
      this.isChanged = true;
    }
  }

  set(id: string, instance: Revised | undefined): void {
    if (instance) this.#instances.set(id, instance);
    else this.#instances.delete(id);
    this.isChanged = true;
  }

  /** Returns the instances in the cluster's order, which is that of their ids in UTF-8. */
  entry(): Instance[] | undefined {
    const keyed = [...this.#instances].map(([id, instance]) => ({ key: Buffer.from(id), instance }));
    return unlessEmpty(keyed.sort((a, b) => a.key.compare(b.key)).map(({ instance }) => instance));
  }
}

function unlessEmpty<T>(items: T[]): T[] | undefined {
  return items.length > 0 ? items : undefined;
}

/** Runs `read` for each item, with a limit on the reads in flight. */
async function readEach<Item, Result>(items: Item[], read: (item: Item) => Promise<Result>): Promise<Result[]> {
  const results: Result[] = [];
  for (let start = 0; start < items.length; start += CONCURRENT_READS) {
    results.push(...(await Promise.all(items.slice(start, start + CONCURRENT_READS).map(read))));
  }
  return results;
}
