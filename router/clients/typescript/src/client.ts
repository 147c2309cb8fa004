import { abortable, onAbort } from "./abort.js";
import { Cache } from "./cache.js";
import type { CallOptions, Method } from "./call.js";
import { Config } from "./config.js";
import { Elections } from "./elections.js";
import { warnIfInUse } from "./ending.js";
import { WardlockError } from "./errors.js";
import { Tokens } from "./inspector.js";
import { Locks } from "./locks.js";
import { checkOptions } from "./options.js";
import { Pool } from "./pool.js";
import type { Registrations } from "./registration.js";
import { Services } from "./services.js";
import type { LiveSession } from "./session.js";
import { type ClientOptions, Settings } from "./settings.js";
import type { CacheEntries } from "./sources.js";
import { checkDuration } from "./time.js";
import { Transport } from "./transport.js";
import { Watch, type WatchOptions } from "./watch.js";

/**
 * A client of a Wardlock cluster. Create one for each process, and share it.
 *
 * It connects at the first call, and opens sessions as it needs them. It keeps the process alive only while a call is
 * open or a guard is held. All durations are in milliseconds.
 *
 * @example
 * ```ts
 * await using client = new Wardlock(["https://wl1:7400", "https://wl2:7400"], { certs: "/etc/wardlock/certs" });
 * await client.locks.request("orders/42", (lock) => store.write(lock.token, order, { signal: lock.signal }));
 * ```
 */
export class Wardlock implements AsyncDisposable {
  readonly locks: Locks;
  readonly elections: Elections;
  readonly config: Config;
  readonly services: Services;
  readonly #settings: Settings;
  readonly #transport: Transport;
  readonly #pools = new Set<Pool>();
  readonly #registrations: Registrations;
  #closing: Promise<void> | undefined;

  /**
   * @param addresses - The URLs of gateways, of which the client uses one at a time, chosen at random unless you set
   * `inOrder`. The default is `WARDLOCK_SERVER`, or else `http://127.0.0.1:7400`.
   */
  constructor(addresses?: string | readonly string[], options: ClientOptions = {}) {
    this.#settings = new Settings(addresses, options);
    this.#transport = new Transport(this.#settings);
    this.#registrations = { current: new Map(), tokens: new Tokens(this.#transport) };
    const pool = new Pool(this.#transport, this.#settings, "shared");
    this.#pools.add(pool);
    this.locks = new Locks(pool);
    this.elections = new Elections(pool);
    this.config = new Config(this.#transport);
    this.services = new Services(pool, this.#registrations);
  }

  /**
   * Follows the changes of locks, elections, values and services.
   *
   * @example
   * ```ts
   * for await (const event of client.watch({ prefix: "pay/" })) console.log(event.event, event.name);
   * ```
   */
  watch(options: WatchOptions): Watch {
    checkOptions("watch", options, ["lock", "election", "config", "service", "prefix", "kind", "since", "signal"]);
    return new Watch(this.#transport, options);
  }

  /**
   * Loads the values, locks or services under a prefix, and keeps them up to date. `options` apply to the first load,
   * whose `timeout` is 120,000 by default.
   *
   * @example
   * ```ts
   * using limits = await client.cache("config", "limits/");
   * const limit = limits.age < 30_000 ? limits.get("limits/web")?.value : undefined;
   * ```
   */
  cache<K extends keyof CacheEntries>(
    kind: K,
    prefix = "",
    options: CallOptions = {},
  ): Promise<Cache<CacheEntries[K]>> {
    checkOptions("cache", options);
    return Cache.open(this, this.#transport, kind, prefix, options);
  }

  /** Opens a session of your own. You need one only to detect deadlocks, and for the nested locks of a hierarchy. */
  async openSession(options: SessionOptions = {}): Promise<Session> {
    checkOptions("openSession", options, ["signal", "ttl", "serial", "metadata"]);
    const { signal, ttl = this.#settings.ttl, serial, metadata } = options;
    checkDuration("ttl", ttl, 1000);
    const pool = new Pool(this.#transport, { clientId: this.#settings.clientId, ttl, serial, metadata }, "explicit");
    const live = pool.explicit as LiveSession;
    const session = new Session(pool, live, this.#registrations);
    this.#pools.add(pool);
    onAbort(live.signal, () => this.#pools.delete(pool));
    try {
      await abortable(live.opened, signal);
      return session;
    } catch (error) {
      void session.close();
      throw error;
    }
  }

  /**
   * Makes any call of the HTTP API, with the same retries as all others, and returns the body of its response.
   *
   * @param path - The path after `/api/v1` with its query, percent-encoded.
   */
  async call<T = unknown>(method: Method, path: string, body?: object, options: CallOptions = {}): Promise<T> {
    checkOptions("call", options);
    if (method === "GET") return this.#transport.get(path, options);
    if (!/^(\/api\/v1)?\/locks\/.+\/break$/.test(path)) {
      return (await this.#transport.change<T>(method, path, { body }, options)).body;
    }
    // The API cannot recognize a repeated break, which might hit the next holder.
    return (await this.#transport.send<T>({ ...options, method, path, body, retry: "once" })).body;
  }

  /**
   * Marks all guards as lost, and fails all open and later calls with `closed`. It then waits up to `stopTimeout` for
   * the callbacks of `request`, `once` and `lead` to settle. For such a callback it resolves at once.
   *
   * It gives away no lock or leadership that is in use. Each stays held in the background until its callback has
   * settled or you have released its guard. That does not keep the process alive.
   *
   * It never fails: after 5 seconds without a response, it leaves the sessions to expire.
   */
  close(): Promise<void> {
    const closing = this.#closing ?? this.#shutDown();
    return this.#transport.waitsForCaller ? Promise.resolve() : closing;
  }

  #shutDown(): Promise<void> {
    const { promise, resolve: finish } = Promise.withResolvers<void>();
    // This is set first, because a listener of a guard's signal may call `close` again.
    this.#closing = promise;
    const reason = new WardlockError("closed", "the client is closed");
    const endings = [...this.#pools].flatMap((pool) => pool.close(reason));
    void this.#transport
      .close(reason, endings)
      .then(() => warnIfInUse(endings))
      .then(finish);
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** The options of an explicit {@link Session}. */
export interface SessionOptions {
  /** The time to live in milliseconds, by default that of the client. */
  ttl?: number;
  /** You promise to do one thing at a time, so the cluster can end a cycle of waits with the error `deadlock`. */
  serial?: boolean;
  metadata?: Record<string, string>;
  /** Ends the wait for the session to open. */
  signal?: AbortSignal;
}

/**
 * A session that you open and close yourself. It is not replaced when it is lost: its calls then fail with
 * `session-ended`. A request for a name that the session already uses waits until that name is released.
 */
export class Session implements AsyncDisposable {
  readonly locks: Locks;
  readonly elections: Elections;
  readonly services: Services;
  readonly #pool: Pool;
  readonly #live: LiveSession;

  /** @internal */
  constructor(pool: Pool, live: LiveSession, registrations: Registrations) {
    this.#pool = pool;
    this.#live = live;
    this.locks = new Locks(pool);
    this.elections = new Elections(pool);
    this.services = new Services(pool, registrations);
  }

  /** The `sessionId` of the API. */
  get id(): string {
    return this.#live.id;
  }

  /** Aborts when the session is lost or closed. */
  get signal(): AbortSignal {
    this.#live.state();
    return this.#live.signal;
  }

  /** Ends this session in the way in which {@link Wardlock.close} ends all. */
  async close(): Promise<void> {
    const endings = this.#pool.close(new WardlockError("closed", "the session is closed"));
    const ended = Promise.all(endings.map((ending) => this.#pool.transport.end(ending))).then(() =>
      warnIfInUse(endings),
    );
    if (!this.#live.work.isCaller) await ended;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
