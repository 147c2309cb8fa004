import { type Operation as Step, type Value, Wardlock } from "wardlock";
import { expect, type Features, type Operation, type System } from "./system.js";
import type { Workload } from "./workload.js";

const INSTANCE = { address: "10.0.0.7", port: 8080 };

export const wardlock: System = {
  library: "wardlock",
  prepare(address, workload, cleanup) {
    const client = cleanup.use(new Wardlock(`http://${address}`));
    return features(client, workload)[workload.feature]();
  },
};

function features(client: Wardlock, w: Workload): Features {
  const { locks, elections, config, services } = client;
  const lock = (name: string) => locks.request(name, () => {});
  const put = (caller: number, index = 0) => config.put(w.path(caller, index), w.value);
  const register = (caller: number, index = 0) => services.register(w.name(caller), `${index}`, INSTANCE);
  const transact = (caller: number, step: (path: string) => Step) =>
    config.transaction({ success: w.items((index) => step(w.path(caller, index))) });
  const storeOnce = async () => (await config.get(w.lastPath)) ?? w.forEach(1, put);
  return {
    lock: () => (caller) => lock(w.name(caller)),
    contend: () => () => lock(w.name(0)),
    "lock-set": () => async (caller) => {
      const names = w.items((index) => w.name(caller, index));
      await locks.request(names, () => {});
    },
    campaign: () => async (caller) => (await elections.campaign(w.name(caller), { candidate: "candidate" })).release(),
    session: () => async () => (await client.openSession()).close(),
    register: () => async (caller) => (await register(caller)).release(),
    async get() {
      await w.forEach(w.callers, put);
      return async (caller) => expect(sizeOf((await config.get(w.path(caller)))?.value), w.value.length);
    },
    put: () => put,
    "txn-put": () => (caller) => transact(caller, (path) => ({ op: "put", path, value: w.value })),
    async "txn-get"() {
      await w.forEach(w.callers, put);
      return (caller) => transact(caller, (path) => ({ op: "get", path }));
    },
    async list() {
      await storeOnce();
      return async () => expect((await config.list(w.prefix)).items.length, w.count);
    },
    async cache() {
      await storeOnce();
      return async () => {
        using cache = await client.cache("config", w.prefix);
        expect(cache.get(w.lastPath)?.bytes.length, w.value.length);
      };
    },
    watch: () => watch(client, w, put),
    async lookup() {
      await w.forEach(1, register);
      return async () => expect((await services.instances(w.name(0))).items.length, w.count);
    },
  };
}

/** Returns a put that ends when all watchers have its value. */
async function watch(client: Wardlock, w: Workload, put: Operation): Promise<Operation> {
  const watches = w.items(() => client.watch({ kind: "config", prefix: w.prefix }));
  await Promise.all(watches.map(({ ready }) => ready));
  const watchers = watches.map((events) => events[Symbol.asyncIterator]());
  return async (caller) => {
    await put(caller);
    for (const watcher of watchers) expect(sizeOf((await watcher.next()).value.value), w.value.length);
  };
}

function sizeOf(value: Value | undefined): number | undefined {
  return value instanceof Uint8Array ? value.length : undefined;
}
