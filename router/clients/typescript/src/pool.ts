/**
 * The sessions of a client (rule 7).
 *
 * A session can hold or wait for a name only once. So each acquire reserves its names in a session that does not use
 * them, and two tasks of one process meet in the cluster's queue like any two clients. An explicit session is a pool
 * of one that is never replaced.
 *
 * @module
 */

import { onAbort } from "./abort.js";
import { WardlockError } from "./errors.js";
import { LiveSession, type SessionSpec } from "./session.js";
import { MAX_DELAY, now } from "./time.js";
import type { Request, Transport } from "./transport.js";

const MAX_SESSIONS = 16;
/** The cluster's limit of locks, waits and instances of a session in one shard. */
const MAX_NAMES = 10_000;

/** Names that are reserved in a session. */
export interface Slot {
  readonly session: LiveSession;
  /** Frees the names. Call it once, when the cluster has no grant and no wait for them. */
  free(): void;
}

interface Waiter {
  readonly names: readonly string[];
  readonly resolve: (slot: Slot | undefined) => void;
  readonly reject: (error: unknown) => void;
}

export class Pool {
  readonly transport: Transport;
  readonly clientId: string;
  /** The only session, if the pool is an explicit one. */
  readonly explicit: LiveSession | undefined;
  readonly #spec: SessionSpec;
  /** Each session with the time at which it was last in use. */
  readonly #sessions = new Map<LiveSession, number>();
  readonly #waiters = new Set<Waiter>();
  #closed: unknown;

  constructor(transport: Transport, spec: SessionSpec, kind: "shared" | "explicit") {
    this.transport = transport;
    this.clientId = spec.clientId;
    this.#spec = spec;
    this.explicit = kind === "explicit" ? this.#open() : undefined;
  }

  /** Reserves names in a session, which may still be opening. Returns nothing if all sessions use them for `wait`. */
  reserve(names: readonly string[], wait: number, signal?: AbortSignal): Slot | Promise<Slot | undefined> | undefined {
    // After a blocked event loop, a session may be past its deadline before its timer has run.
    for (const session of this.#sessions.keys()) session.state();
    if (this.#closed) throw this.#closed;
    signal?.throwIfAborted();
    const slot = this.#take(names);
    if (slot || wait <= 0) return slot;

    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => waiter.resolve(undefined), Math.min(wait, MAX_DELAY));
      const unsubscribe = onAbort(signal, (reason) => waiter.reject(reason));
      const leave =
        <T>(settle: (outcome: T) => void) =>
        (outcome: T) => {
          this.#waiters.delete(waiter);
          clearTimeout(timer);
          unsubscribe();
          settle(outcome);
        };
      const waiter: Waiter = { names, resolve: leave(resolve), reject: leave(reject) };
      this.#waiters.add(waiter);
    });
  }

  /** Marks all guards as lost, and returns the requests that end the sessions (rule 9). */
  close(reason: WardlockError): Request[] {
    this.#refuse(reason);
    return [...this.#sessions.keys()].flatMap((session) => session.close(reason));
  }

  #refuse(reason: unknown): void {
    this.#closed ??= reason;
    for (const waiter of this.#waiters) waiter.reject(reason);
  }

  #take(names: readonly string[]): Slot | undefined {
    const session = this.#find(names) ?? (this.explicit || this.#sessions.size >= MAX_SESSIONS ? null : this.#open());
    if (!session) return undefined;
    for (const name of names) session.names.add(name);
    const free = () => {
      for (const name of names) session.names.delete(name);
      if (session.names.size === 0 && this.#sessions.has(session)) this.#sessions.set(session, now());
      this.#serveWaiters();
    };
    return { session, free };
  }

  #find(names: readonly string[]): LiveSession | undefined {
    for (const session of this.#sessions.keys()) {
      const isFree = !names.some((name) => session.names.has(name));
      if (isFree && session.names.size + names.length <= MAX_NAMES) return session;
    }
    return undefined;
  }

  #serveWaiters(): void {
    for (const waiter of this.#waiters) {
      const slot = this.#take(waiter.names);
      if (slot) waiter.resolve(slot);
    }
  }

  #open(): LiveSession {
    const session = new LiveSession(this.transport, this.#spec);
    this.#sessions.set(session, now());
    session.beforeKeepAlive = () => this.#closeIfIdle(session);
    onAbort(session.signal, (reason) => {
      this.#sessions.delete(session);
      if (this.explicit) this.#refuse(reason);
      else this.#serveWaiters();
    });
    return session;
  }

  #closeIfIdle(session: LiveSession): void {
    const idle = now() - (this.#sessions.get(session) ?? 0);
    if (this.explicit || session.names.size > 0 || idle < session.ttl) return;
    for (const request of session.close(new WardlockError("session-ended", "the session was idle"))) {
      // If this fails, the session expires.
      this.transport.send({ ...request, background: true }).catch(() => {});
    }
  }
}
