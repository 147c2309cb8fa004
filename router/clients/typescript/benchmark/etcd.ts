// Uses the recipes of etcd3 where it has them, and otherwise those of etcd's Go client.

import { once } from "node:events";
import { Etcd3, type IOperation } from "etcd3";
import { Mutexes } from "./etcd-mutexes.js";
import { after, Watches } from "./etcd-watches.js";
import { expect, type Features, type Operation, type System } from "./system.js";
import type { Workload } from "./workload.js";

const TTL_SECONDS = 60;
/** What the package `endpoints` of the Go client stores. */
const ENDPOINT = { Op: 0, Addr: "10.0.0.7:8080", Metadata: null };

export const etcd: System = {
  library: "etcd3",
  async prepare(address, workload, cleanup) {
    // The default limit of 4 MiB is too low for a cache.
    const client = new Etcd3({ hosts: address, grpcOptions: { "grpc.max_receive_message_length": -1 } });
    cleanup.defer(() => client.close());
    const watches = cleanup.use(await Watches.open(client));
    const openSession = () => cleanup.adopt(client.lease(TTL_SECONDS), (lease) => lease.revoke()).grant();
    return features(client, watches, openSession, workload)[workload.feature]();
  },
};

/** `openSession` returns the id of a lease that is kept alive. */
function features(client: Etcd3, watches: Watches, openSession: () => Promise<string>, w: Workload): Features {
  const mutexes = new Mutexes(client, watches);
  const put = (caller: number, index = 0) => client.put(w.path(caller, index)).value(w.value).exec();
  const instanceKey = (caller: number, index = 0) => `${w.name(caller)}/${index}`;
  const register = (key: string, lease: string) => client.put(key).value(JSON.stringify(ENDPOINT)).lease(lease).exec();
  const transact = async (caller: number, step: (path: string) => IOperation) =>
    client.kv.txn({ success: await Promise.all(w.items((index) => step(w.path(caller, index)).op())) });
  const storeOnce = async () => (await client.get(w.lastPath).exists()) || w.forEach(1, put);
  return {
    lock: () => (caller) => client.lock(w.name(caller)).do(() => {}),
    async contend() {
      const leases = await Promise.all(Array.from({ length: w.callers }, openSession));
      return (caller) => mutexes.lockAndUnlock([w.name(0)], leases[caller] as string);
    },
    async "lock-set"() {
      const lease = await openSession();
      return async (caller) => {
        const names = w.items((index) => w.name(caller, index));
        await mutexes.lockAndUnlock(names, lease);
      };
    },
    campaign: () => async (caller) => (await client.election(w.name(caller)).campaign("candidate").wait()).resign(),
    session: () => async () => {
      const lease = client.lease(TTL_SECONDS);
      await lease.grant();
      await lease.revoke();
    },
    async register() {
      const lease = await openSession();
      return async (caller) => {
        await register(instanceKey(caller), lease);
        await client.delete().key(instanceKey(caller)).exec();
      };
    },
    async get() {
      await w.forEach(w.callers, put);
      return async (caller) => expect((await client.get(w.path(caller)).buffer())?.length, w.value.length);
    },
    put: () => put,
    "txn-put": () => (caller) => transact(caller, (path) => client.put(path).value(w.value)),
    async "txn-get"() {
      await w.forEach(w.callers, put);
      return (caller) => transact(caller, (path) => client.get(path));
    },
    async list() {
      await storeOnce();
      return async () => expect((await client.getAll().prefix(w.prefix).keys()).length, w.count);
    },
    async cache() {
      await storeOnce();
      return async () => {
        const { kvs, header } = await client.getAll().prefix(w.prefix).exec();
        const values = new Map(kvs.map(({ key, value }) => [key.toString(), value]));
        watches.cancel(watches.start(client.watch().prefix(w.prefix).startRevision(after(header.revision))));
        expect(values.size, w.count);
      };
    },
    watch: () => watch(client, watches, w, put),
    async lookup() {
      const lease = await openSession();
      await w.forEach(1, (caller, index) => register(instanceKey(caller, index), lease));
      return async () =>
        expect(
          Object.keys(
            await client
              .getAll()
              .prefix(`${w.name(0)}/`)
              .json(),
          ).length,
          w.count,
        );
    },
  };
}

/** Returns a put that ends when all watchers have its value. */
async function watch(client: Etcd3, watches: Watches, w: Workload, put: Operation): Promise<Operation> {
  let missing = 0;
  let onComplete = () => {};
  const watchers = w.items(() => watches.start(client.watch().prefix(w.prefix)));
  for (const watcher of watchers) {
    watcher.on("put", ({ value }) => {
      expect(value.length, w.value.length);
      if (--missing === 0) onComplete();
    });
  }
  await Promise.all(watchers.map((watcher) => once(watcher, "connected")));
  return (caller) => {
    missing = w.count;
    const { promise: complete, resolve } = Promise.withResolvers<void>();
    onComplete = resolve;
    return Promise.all([put(caller), complete]);
  };
}
