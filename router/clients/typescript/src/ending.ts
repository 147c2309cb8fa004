/**
 * The end of a session that is closed in the client, and still open in the cluster (rule 9).
 *
 * @module
 */

import { abortable, within } from "./abort.js";
import type { Guard } from "./guard.js";
import { warnEachTime } from "./options.js";
import type { LiveSession } from "./session.js";
import { GIVE_UP } from "./transport.js";

export class Ending {
  readonly session: LiveSession;
  /** Resolves when the session is lost, or its deletion is answered or overdue. */
  readonly ended: Promise<void>;
  /** The guards that were held at the close, and are not released yet. */
  readonly #kept: Set<Guard>;
  readonly #removals: Promise<unknown>;
  #deletion: Promise<unknown> | undefined;

  constructor(session: LiveSession, guards: Guard[]) {
    this.session = session;
    this.#kept = new Set(guards.filter((guard) => guard.excludesOthers));
    this.#removals = Promise.all(guards.filter((guard) => !guard.excludesOthers).map((guard) => guard.end()));
    this.ended = abortable(new Promise(() => {}), session.life)
      .catch(() => this.#deletion)
      .then(() => {});
    void session.work.stopped().then(() => this.#deleteIfUnused());
  }

  /** Whether a callback or a guard keeps the session alive. */
  get isInUse(): boolean {
    return !this.session.life.aborted && (this.session.work.isRunning || this.#kept.size > 0);
  }

  get kept(): Iterable<Guard> {
    return this.#kept;
  }

  keeps(guard: Guard): boolean {
    return this.#kept.has(guard);
  }

  onReleased(guard: Guard): void {
    if (this.#kept.delete(guard)) this.#deleteIfUnused();
  }

  /** Resolves when a close may return. */
  async wait(stopTimeout: number): Promise<void> {
    await atMost(stopTimeout, this.session.work.stopped());
    this.#deleteIfUnused();
    if (!this.isInUse) return this.ended;
    // The process may exit next, and its instances should not stay for the TTL.
    await atMost(GIVE_UP, this.#removals);
  }

  #deleteIfUnused(): void {
    if (!this.isInUse && !this.session.life.aborted) this.#deletion = this.session.delete();
  }
}

/** Warns if a close returns while it keeps locks. */
export function warnIfInUse(endings: Ending[]): void {
  if (!endings.some(({ isInUse }) => isInUse)) return;
  warnEachTime("locks are still in use after the close, and stay held until they are released (see stopTimeout)");
}

function atMost(timeout: number, promise: Promise<unknown>): Promise<unknown> {
  return within(promise, { timeout }, () => undefined).catch(() => {});
}
