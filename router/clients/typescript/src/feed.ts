/**
 * How entries get into a cache.
 *
 * @module
 */

import type { CallOptions } from "./call.js";
import type { Deferred } from "./deferred.js";
import { hasCode } from "./errors.js";
import { freeze } from "./json.js";
import { type Filter, Pages } from "./pages.js";
import type { Source } from "./sources.js";
import { now } from "./time.js";
import type { Transport } from "./transport.js";

/** Names with their entries. `undefined` means that a name has none. */
export type Changes<T> = [name: string, entry: T | Deferred<T> | undefined][];

/** One step of a cache. All callers share its entries, so they are frozen. */
export interface Update<T> {
  changes: Changes<T>;
  /** All earlier entries are dropped first. */
  replaces?: boolean;
  /** The cache then has every change that was complete at this time. */
  completeAt?: number;
}

export type Entries<T> = Pick<ReadonlyMap<string, T>, "get">;

/** A cache, as its feed sees it. */
export interface Sink<T> {
  readonly entries: Entries<T>;
  apply(update: Update<T>): void;
}

export interface Feed<T> {
  /** Applies updates until a call ends or fails. The next run continues from there. The first update ever replaces. */
  run(sink: Sink<T>, signal: AbortSignal): Promise<void>;
}

/** Loads the locks or services of a cache, and then follows their events. */
export class EventFeed<T> implements Feed<T> {
  readonly #transport: Transport;
  readonly #source: Source<T>;
  readonly #filter: Filter & { prefix: string };
  /** This is unset after a gap. */
  #token: string | undefined;

  constructor(transport: Transport, source: Source<T>, kind: "lock" | "service", prefix: string) {
    this.#transport = transport;
    this.#source = source;
    this.#filter = { kind, prefix, confirm: true };
  }

  async run(sink: Sink<T>, signal: AbortSignal): Promise<void> {
    const options = { signal, background: true };
    this.#token ??= await this.#load(sink, options);
    const pages = new Pages(this.#transport, this.#filter, this.#token, signal);
    try {
      for (let page = await pages.take(); page; page = await pages.take()) {
        const changes = await this.#source.update(sink.entries, page.events, options);
        sink.apply({ changes: freeze(changes), completeAt: page.completeAt });
        this.#token = page.next;
      }
    } catch (error) {
      if (hasCode(error, "compacted", "restored")) this.#token = undefined;
      throw error;
    } finally {
      pages.close();
    }
  }

  async #load(sink: Sink<T>, options: CallOptions): Promise<string> {
    const startedAt = now();
    const [entries, token] = await this.#source.load(this.#filter.prefix, options);
    sink.apply({ changes: freeze(entries), replaces: true, completeAt: startedAt });
    return token;
  }
}
