import { within } from "./abort.js";
import { ignore } from "./errors.js";
import type { LockMode } from "./locks.js";
import { Pages } from "./pages.js";
import type { Health } from "./services.js";
import { keepingProcess } from "./time.js";
import { DEFAULT_TIMEOUT, type Transport } from "./transport.js";
import type { Content } from "./values.js";

/** The kinds of names that you can watch. */
export type Kind = "lock" | "election" | "config" | "service";

/** The names to watch, up to 64 in all, and where to begin. */
export interface WatchOptions {
  lock?: string | readonly string[];
  election?: string | readonly string[];
  config?: string | readonly string[];
  service?: string | readonly string[];
  /** Selects all names that begin with this. An empty prefix selects all names. */
  prefix?: string | readonly string[];
  /** Limits the prefixes to this kind. */
  kind?: Kind | readonly Kind[];
  /** The token of a list, a snapshot or a watch. By default the watch begins when it is {@link Watch.ready | ready}. */
  since?: string;
  /** Ends the watch, which then throws the signal's reason. */
  signal?: AbortSignal;
}

type Holding = { kind: "lock" | "election"; fencingToken: number };
type OfInstance = { kind: "service"; instanceId: string };

/** A change. Switch on `event` to get at its fields. `at` is a time in RFC 3339 format. */
export type WatchEvent = { name: string; at: string; shard: number; revision: number } & (
  | (Holding & { event: "granted"; holder: string; mode: LockMode; candidateId?: string })
  | (Holding & { event: "ended"; reason: string })
  | { kind: "election"; event: "proclaimed"; fencingToken: number; candidateId: string }
  | { kind: "election"; event: "enrolled"; candidateId: string; priority: number }
  // `value` and `bytes` are undefined if this version is no longer stored.
  | ({ kind: "config"; event: "put"; version: number; contentType: string } & Partial<Content>)
  | { kind: "config"; event: "deleted"; version: number }
  | (OfInstance & {
      event: "registered";
      address: string;
      port: number;
      tags: string[];
      weight: number;
      health: Health;
    })
  | (OfInstance & { event: "deregistered"; reason: string })
  | (OfInstance & { event: "health"; health: Health })
);

/**
 * The events of some names. You get each event once, and those of one name in order. After it is ready, a watch
 * outlasts any outage. It reads ahead by a few MiB at most, and keeps the process alive only while you wait for it.
 *
 * If you are so slow that events are gone, the loop throws `compacted`: read the current state, then watch from the
 * error's `problem.resume`. After `restored`, read the state and watch without a token.
 */
export class Watch implements AsyncIterable<WatchEvent> {
  /** Resolves when the watch has begun. Read the current state after that, and you miss no change of it. */
  readonly ready: Promise<void>;
  readonly #events: AsyncGenerator<WatchEvent, void>;
  readonly #pages: Pages;
  #token: string | undefined;
  #isClosed = false;

  /** @internal */
  constructor(transport: Transport, options: WatchOptions) {
    const { lock, election, config, service, prefix, kind, since, signal } = options;
    this.#pages = new Pages(transport, { lock, election, config, service, prefix, kind }, since, signal);
    this.#token = since;
    this.ready = since === undefined ? this.#begin(transport) : Promise.resolve();
    // The loop throws the same error, so `ready` need not be awaited.
    this.ready.catch(() => {});
    this.#events = this.#read(transport, signal);
    // A generator's own `return`, with which streams and observables unsubscribe, would wait for the next event.
    const finish = this.#events.return.bind(this.#events);
    this.#events.return = (value) => {
      this.#close();
      return finish(value);
    };
  }

  /**
   * The token from which another watch continues. It moves with the last of the events that have arrived together, so a
   * watch from it may repeat some events that you have seen, but skips none.
   */
  get token(): string | undefined {
    return this.#token;
  }

  [Symbol.asyncIterator](): AsyncIterator<WatchEvent> {
    return this.#events;
  }

  async #begin(transport: Transport): Promise<void> {
    try {
      this.#token = await within(this.#pages.begin(), { timeout: DEFAULT_TIMEOUT }, () => transport.timeoutError());
    } catch (error) {
      this.#close();
      throw error;
    }
  }

  async *#read(transport: Transport, signal: AbortSignal | undefined): AsyncGenerator<WatchEvent, void> {
    await this.ready;
    try {
      while (!this.#isClosed) {
        // The signal's reason may itself be an `unavailable`.
        signal?.throwIfAborted();
        const page = this.#pages.poll() ?? (await keepingProcess(this.#pages.take()).catch(ignore("unavailable")));
        if (!page) continue;
        const { events, next } = page;
        if (events.length === 0) this.#token = next;
        for (const event of events) {
          signal?.throwIfAborted();
          transport.throwIfClosed();
          if (event === events.at(-1)) this.#token = next;
          yield event;
        }
      }
    } finally {
      this.#close();
    }
  }

  #close(): void {
    this.#isClosed = true;
    this.#pages.close();
  }
}
