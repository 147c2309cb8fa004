import { once } from "node:events";
import type { Etcd3, WatchBuilder, Watcher } from "etcd3";

/** The watchers of a client. After its close, etcd3 would try for ever to reconnect those that are left. */
export class Watches implements AsyncDisposable {
  readonly #open = new Set<Watcher>();
  readonly #cancellations = new Set<Promise<unknown>>();

  /** etcd3 ends its stream with the last watcher, and pauses before the next stream. An idle watcher prevents that. */
  static async open(client: Etcd3): Promise<Watches> {
    const watches = new Watches();
    // The library retries a watch without end, whereas a read fails if etcd is down.
    await client.get("bench/idle").exists();
    await once(watches.start(client.watch().key("bench/idle")), "connected");
    return watches;
  }

  start(builder: WatchBuilder): Watcher {
    const watcher = builder.watcher();
    this.#open.add(watcher);
    return watcher;
  }

  /** Like the Go client, this does not wait for the confirmation. */
  cancel(watcher: Watcher): void {
    this.#open.delete(watcher);
    const cancellation: Promise<unknown> = watcher.cancel().then(() => this.#cancellations.delete(cancellation));
    this.#cancellations.add(cancellation);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const watcher of this.#open) this.cancel(watcher);
    await Promise.all(this.#cancellations);
  }
}

/** Returns the revision from which a watch continues a read. */
export function after(revision: string): string {
  return `${BigInt(revision) + 1n}`;
}
