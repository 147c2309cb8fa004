import { once } from "node:events";
import type { Etcd3 } from "etcd3";
import { after, type Watches } from "./etcd-watches.js";

/**
 * The recipe of the Go client's mutex: each lease queues a key under the lock's name, and the oldest key holds the lock.
 * The lock of etcd3 cannot wait, and needs a lease for each name.
 */
export class Mutexes {
  readonly #client: Etcd3;
  readonly #watches: Watches;

  constructor(client: Etcd3, watches: Watches) {
    this.#client = client;
    this.#watches = watches;
  }

  /** Takes the locks in order, because etcd has no recipe for a set. */
  async lockAndUnlock(names: string[], lease: string): Promise<void> {
    for (const name of names) await this.#lock(`${name}/`, lease);
    for (const name of names) await this.#client.delete().key(`${name}/${lease}`).exec();
  }

  async #lock(queue: string, lease: string): Promise<void> {
    const client = this.#client;
    const key = queue + lease;
    const { header, responses } = await client
      .if(key, "Create", "==", 0)
      .then(client.put(key).value("").lease(lease), client.getAll().prefix(queue).sort("Create", "Ascend").limit(1))
      .commit();
    if (responses[1]?.response_range.kvs[0]?.create_revision === header.revision) return;
    await this.#waitForOlder(queue, header.revision);
    if (!(await client.get(key).exists())) throw new Error(`the lease of ${key} has expired`);
  }

  async #waitForOlder(queue: string, revision: string): Promise<void> {
    const client = this.#client;
    for (;;) {
      const older = client
        .getAll()
        .prefix(queue)
        .maxCreateRevision(`${BigInt(revision) - 1n}`);
      const { header, kvs } = await older.sort("Create", "Descend").limit(1).exec();
      if (!kvs[0]) return;
      const watcher = this.#watches.start(client.watch().key(kvs[0].key).startRevision(after(header.revision)));
      await once(watcher, "delete");
      this.#watches.cancel(watcher);
    }
  }
}
