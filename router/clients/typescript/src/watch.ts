import { hasCode } from "./errors.js";
import type { LockMode } from "./locks.js";
import { withQuery } from "./paths.js";
import type { Health } from "./services.js";
import type { Reply, Transport } from "./transport.js";
import { decode, type Value } from "./values.js";

/** @internal The gateway reads this many events from each shard, so only a shorter page has all that there are. */
export const PAGE_SIZE = 256;
const POLL_SECONDS = 20;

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
  /** The token of a list or of an earlier watch. By default the watch begins when it is {@link Watch.ready | ready}. */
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
  // The value is left out if it is longer than 16 KiB or is no longer stored.
  | { kind: "config"; event: "put"; version: number; contentType: string; value?: Value }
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

/** @internal */
export interface Page {
  events: WatchEvent[];
  next: string;
}

/** @internal Asks for the next page, which the gateway sends as soon as it has an event, or after `wait` seconds. */
export function poll(
  transport: Transport,
  options: WatchOptions & { background?: boolean },
  wait: number,
  owner?: AbortSignal,
): Promise<Reply<Page>> {
  const { signal, background, lock, election, config, service, prefix, kind, since } = options;
  const path = withQuery("/watch", { lock, election, config, service, prefix, kind, since, wait, limit: PAGE_SIZE });
  return transport.send({ method: "GET", path, signal, background, waits: wait > 0 }, owner);
}

/**
 * The events of some names. You get each event once, and those of one name in order. After it is ready, a watch
 * outlasts any outage. It reads ahead by one page at most, and keeps the process alive only while you wait for it.
 *
 * If you are so slow that events are gone, the loop throws `compacted`: read the current state, then watch from the
 * error's `problem.resume`. After `restored`, read the state and watch without a token.
 */
export class Watch implements AsyncIterable<WatchEvent> {
  /** Resolves when the watch has begun. Read the current state after that, and you miss no change of it. */
  readonly ready: Promise<void>;
  readonly #events: AsyncGenerator<WatchEvent, void>;
  readonly #ending = new AbortController();
  #token: string | undefined;

  /** @internal */
  constructor(transport: Transport, options: WatchOptions) {
    this.#token = options.since;
    this.ready = options.since === undefined ? this.#begin(transport, options) : Promise.resolve();
    // The loop throws the same error, so `ready` need not be awaited.
    this.ready.catch(() => {});
    this.#events = this.#read(transport, options);
    // A generator's own `return`, with which streams and observables unsubscribe, would wait for the next event.
    const finish = this.#events.return.bind(this.#events);
    this.#events.return = (value) => {
      this.#ending.abort();
      return finish(value);
    };
  }

  /**
   * The token from which another watch continues. It moves with the last event of each page, so a watch from it may
   * repeat some events that you have seen, but skips none.
   */
  get token(): string | undefined {
    return this.#token;
  }

  [Symbol.asyncIterator](): AsyncIterator<WatchEvent> {
    return this.#events;
  }

  async #begin(transport: Transport, options: WatchOptions): Promise<void> {
    // Events in this page are from before the watch is ready.
    this.#token = (await poll(transport, options, 0)).body.next;
  }

  async *#read(transport: Transport, options: WatchOptions): AsyncGenerator<WatchEvent, void> {
    await this.ready;
    const ended = this.#ending.signal;
    while (!ended.aborted) {
      options.signal?.throwIfAborted();
      const reply = await poll(transport, { ...options, since: this.#token }, POLL_SECONDS, ended).catch((error) => {
        if (!ended.aborted && !hasCode(error, "unavailable")) throw error;
      });
      if (!reply) continue;
      const { events, next } = reply.body;
      if (events.length === 0) this.#token = next;
      for (const event of events) {
        options.signal?.throwIfAborted();
        transport.throwIfClosed();
        if (event === events.at(-1)) this.#token = next;
        yield decode(event);
      }
    }
  }
}
