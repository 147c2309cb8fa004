// Lets the clients' test suite drive this client. The protocol is in ../../suite/README.md.

import { AsyncLocalStorage } from "node:async_hooks";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import {
  type Cache,
  type CacheEntries,
  type ConfigEntry,
  type Guard,
  type Health,
  hasCode,
  type Instance,
  type Kind,
  type Leadership,
  type Lock,
  type LockMode,
  type Registration,
  Wardlock,
  WardlockError,
} from "wardlock";

/** The fields of all commands. Each has only those of its `op`. */
interface Command {
  id: number;
  op: string;
  of: number;
  addresses?: string[];
  inOrder?: boolean;
  clientId: string;
  ttlMs: number;
  certs?: string;
  tokenFile?: string;
  name: string;
  names: string[];
  waitMs?: number;
  mode?: LockMode;
  permits?: number;
  hierarchy?: boolean;
  leaseMs?: number;
  priority?: number;
  deadlineMs: number;
  workMs?: number;
  nested?: string;
  spawned?: boolean;
  health?: Health;
  candidate: string;
  path: string;
  from: string;
  to: string;
  value: string;
  version: number;
  expectedVersion?: number;
  guard?: number;
  service: string;
  instance: string;
  address: string;
  port: number;
  kind: Kind;
  prefix: string;
  since: string;
  runMs: number;
  stopMs: number;
  atLeastMs: number;
  atMostMs?: number;
  fails?: boolean;
  stopTimeoutMs?: number;
  closes?: boolean;
}

const objects = new Map<number, unknown>();
const running = new Map<number, AbortController>();
const limit = { timeout: 60_000 };
const asIndependentTask = AsyncLocalStorage.snapshot();

function print(message: object): void {
  process.stdout.write(`${JSON.stringify(message)}\n`);
}

function toText(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString();
}

function toTexts(entries: Iterable<[string, ConfigEntry]>): Record<string, string> {
  return Object.fromEntries([...entries].map(([path, { bytes }]) => [path, toText(bytes)]));
}

function track<G extends Guard>(id: number, guard: G): G {
  objects.set(id, guard);
  if (guard.signal.aborted) print({ id, event: "lost" });
  else guard.signal.addEventListener("abort", () => print({ id, event: "lost" }));
  return guard;
}

async function follow(client: Wardlock, command: Command, since: string | undefined): Promise<void> {
  const { id, kind, prefix } = command;
  try {
    for await (const event of client.watch({ kind, prefix, since })) {
      const version = "version" in event ? event.version : undefined;
      const token = "fencingToken" in event ? event.fencingToken : undefined;
      const value = event.event === "put" && event.bytes ? toText(event.bytes) : undefined;
      print({ id, event: event.event, name: event.name, version, token, value });
    }
  } catch (error) {
    if (hasCode(error, "compacted", "restored")) {
      print({ id, event: "gap" });
      return follow(client, command, error.problem?.resume);
    }
    if (!hasCode(error, "closed")) console.error(String(error));
  }
}

function view(cache: Cache<CacheEntries[keyof CacheEntries]>): object {
  const entries = [...cache].flatMap(([name, entry]): [string, unknown][] => {
    if ("path" in entry) return [[name, toText(entry.bytes)]];
    if ("holders" in entry) return [[name, Math.max(...entry.holders.map((holder) => holder.fencingToken))]];
    return entry.map((instance: Instance) => [`${name}/${instance.instanceId}`, instance.port]);
  });
  return { entries: Object.fromEntries(entries), ageMs: Math.ceil(cache.age) };
}

/** Counts the states of a prefix that a cache and snapshots show, and those whose values do not add up to 0. */
class Audit {
  readonly #cache: Cache<ConfigEntry>;
  readonly #counts = { cached: 0, read: 0, torn: 0 };

  constructor(client: Wardlock, cache: Cache<ConfigEntry>, prefix: string) {
    this.#cache = cache;
    void this.#followCache();
    void this.#readSnapshots(client, prefix);
  }

  view(): object {
    return { ...this.#counts, entries: toTexts(this.#cache) };
  }

  async #followCache(): Promise<void> {
    for await (const state of this.#cache.changes()) this.#check("cached", state);
  }

  async #readSnapshots({ config }: Wardlock, prefix: string): Promise<void> {
    for (; ; await sleep(20)) {
      try {
        this.#check("read", (await config.snapshot(prefix, limit)).entries);
      } catch (error) {
        if (hasCode(error, "closed")) return;
      }
    }
  }

  #check(kind: "cached" | "read", entries: Iterable<[string, ConfigEntry]>): void {
    this.#counts[kind]++;
    if ([...entries].reduce((sum, [, { value }]) => sum + Number(value), 0) !== 0) this.#counts.torn++;
  }
}

async function copy({ config }: Wardlock, { from, to }: Command): Promise<object> {
  const entry = await config.get(from, limit);
  if (!entry) throw new Error(`${from} has no value`);
  const { bytes: value, contentType } = entry;
  const { succeeded } = await config.transaction(
    { compare: [{ path: from, value }], success: [{ op: "put", path: to, value, contentType }] },
    limit,
  );
  return { same: succeeded };
}

function connect(command: Command): Wardlock {
  const { addresses, inOrder, clientId, ttlMs: ttl, stopTimeoutMs: stopTimeout, certs, tokenFile } = command;
  try {
    return new Wardlock(addresses, { inOrder, clientId, ttl, stopTimeout, certs, tokenFile });
  } catch (error) {
    throw error instanceof TypeError ? new WardlockError("invalid", error.message) : error;
  }
}

/** Serves one request of a service that has a deadline. */
async function order({ locks }: Wardlock, { name, deadlineMs, workMs }: Command): Promise<object> {
  const start = performance.now();
  const signal = AbortSignal.timeout(deadlineMs);
  let outcome: string | undefined;
  try {
    await locks.request(name, { signal, wait: 0.6 * deadlineMs }, async (lock) => {
      if (workMs) await sleep(workMs, undefined, { signal: AbortSignal.any([signal, lock.signal]) });
      outcome = "done";
    });
  } catch (error) {
    const failure = signal.aborted ? "unavailable" : "lock-lost";
    outcome ??= error instanceof WardlockError ? error.code : failure;
  }
  return { outcome, tookMs: Math.ceil(performance.now() - start) };
}

async function nest({ locks }: Wardlock, id: number, name: string): Promise<void> {
  const code = await locks.request(name, () => "ok").catch((error) => error.code);
  print({ id, event: "nested", code });
}

async function run(command: Command, signal: AbortSignal): Promise<unknown> {
  const { id, name, path, value, service, waitMs: wait, leaseMs: lease } = command;
  const target = objects.get(command.of);
  const client = target as Wardlock;
  const work = async (guard: Guard) => {
    print({ id, event: "began", atMs: Date.now() });
    if (command.nested && command.spawned) void asIndependentTask(nest, client, id, command.nested);
    else if (command.nested) await nest(client, id, command.nested);
    if (command.closes) await client.close();
    await sleep(command.runMs, undefined, { signal: guard.signal }).catch(() => {});
    await sleep(command.stopMs);
    print({ id, event: "finished", atMs: Date.now() });
  };
  switch (command.op) {
    case "run":
      return client.locks.request(name, work);
    case "lead":
      return client.elections.lead(name, work);
    case "once": {
      const failure = new Error("the job has failed");
      const job = async (guard: Guard) => {
        await work(guard);
        if (command.fails) throw failure;
      };
      const ran = client.locks.once(name, { atLeast: command.atLeastMs, atMost: command.atMostMs }, job);
      return { ran: await ran.catch((error) => error === failure || Promise.reject(error)) };
    }
    case "resetJob":
      return client.locks.resetJob(name);
    case "order":
      return order(client, command);
    case "connect":
      objects.set(id, connect(command));
      return;
    case "close":
      return client.close();
    case "lock": {
      const { mode, permits, hierarchy, priority } = command;
      const options = { signal, wait, mode, permits, hierarchy, priority, lease };
      return { token: track(id, await client.locks.acquire(name, options)).token };
    }
    case "lockAll": {
      const { tokens } = track(id, await client.locks.acquire(command.names, { signal, wait }));
      return { tokens: command.names.map((member) => tokens.get(member)) };
    }
    case "campaign": {
      const { candidate } = command;
      return { token: track(id, await client.elections.campaign(name, { signal, candidate })).token };
    }
    case "state":
      return { state: (target as Guard).state };
    case "renew":
      return (target as Lock).renew(lease, limit);
    case "proclaim":
      return (target as Leadership).proclaim(value, limit);
    case "unlock":
      return (target as Guard).release();
    case "cancel":
      return running.get(command.of)?.abort();
    case "leader":
      return { leader: (await client.elections.leader(name, limit))?.leaderId ?? null };
    case "put":
      return { version: await client.config.put(path, value, { ...limit, expectedVersion: command.expectedVersion }) };
    case "get": {
      const entry = await client.config.get(path, limit);
      return { value: entry?.value ?? null, version: entry?.version ?? 0 };
    }
    case "snapshot": {
      const { entries, token } = await client.config.snapshot(command.prefix, limit);
      return { entries: toTexts(entries), token };
    }
    case "copy":
      return copy(client, command);
    case "edit":
      await client.config.put(path, Buffer.from(value), limit);
      return;
    case "delete":
      await client.config.delete(path, limit);
      return;
    case "txn": {
      const held = command.guard === undefined ? [] : [{ held: objects.get(command.guard) as Lock }];
      const compare = [{ path, version: command.version }, ...held];
      const { succeeded } = await client.config.transaction({ compare, success: [{ op: "put", path, value }] }, limit);
      return { succeeded };
    }
    case "register": {
      const { instance, address, port, health } = command;
      track(id, await client.services.register(service, instance, { address, port, health }, limit));
      return;
    }
    case "setHealth":
      return (target as Registration).update({ health: command.health }, limit);
    case "instances": {
      const { items } = await client.services.instances(service, limit);
      return { instances: items.map((instance) => instance.instanceId) };
    }
    case "watch":
      void follow(client, command, command.since);
      return;
    case "cache":
      objects.set(id, await client.cache(command.kind as keyof CacheEntries, command.prefix, limit));
      return;
    case "audit":
      objects.set(id, new Audit(client, await client.cache("config", command.prefix, limit), command.prefix));
      return;
    case "view":
      return target instanceof Audit ? target.view() : view(target as Parameters<typeof view>[0]);
    default:
      throw new Error(`unknown op ${command.op}`);
  }
}

async function respond(command: Command): Promise<void> {
  const { id } = command;
  const controller = new AbortController();
  running.set(id, controller);
  try {
    print({ id, ok: (await run(command, controller.signal)) ?? {} });
  } catch (error) {
    const other = error === controller.signal.reason ? "cancelled" : "driver-error";
    print({ id, error: error instanceof WardlockError ? error.code : other, message: (error as Error).message });
  } finally {
    running.delete(id);
  }
}

createInterface(process.stdin)
  .on("line", (line) => void respond(JSON.parse(line)))
  .on("close", () => process.exit());
