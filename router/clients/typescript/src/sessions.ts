/**
 * The sessions of a pool, in numbered lanes.
 *
 * The pool gives each use of a name its own lane, so any session of that lane will do. A lane has more than one
 * session only if one has no room for all names.
 *
 * @module
 */

import { onAbort } from "./abort.js";
import type { Ending } from "./ending.js";
import { WardlockError } from "./errors.js";
import { LiveSession, type SessionSpec } from "./session.js";
import { now } from "./time.js";
import type { Transport } from "./transport.js";

// A shard remembers the results of a session's last 4,096 calls. With these limits, its oldest open call stays among
// them even if each name is yet to be acquired and released.
const MAX_NAMES = 1000;
const MAX_SEQ_SPAN = 2000;

export class Sessions {
  readonly #transport: Transport;
  readonly #spec: SessionSpec;
  /** Each session with the time at which it was last in use. */
  readonly #all = new Map<LiveSession, number>();
  /** The sessions of each lane that may have room. */
  readonly #lanes: Set<LiveSession>[] = [];

  constructor(transport: Transport, spec: SessionSpec) {
    this.#transport = transport;
    this.#spec = spec;
  }

  /** Returns a session with room for more names, which may still be opening. */
  take(lane: number): LiveSession {
    this.#lanes[lane] ??= new Set();
    const candidates = this.#lanes[lane];
    for (const session of candidates) {
      if (session.nameCount < MAX_NAMES && session.seqSpan < MAX_SEQ_SPAN && !session.isOver) return session;
      candidates.delete(session);
    }
    const session = new LiveSession(this.#transport, this.#spec);
    this.#all.set(session, now());
    candidates.add(session);
    session.beforeKeepAlive = () => this.#closeIfIdle(session);
    onAbort(session.signal, () => {
      this.#all.delete(session);
      candidates.delete(session);
    });
    return session;
  }

  /** Notes that a session has fewer names than before. */
  giveBack(lane: number, session: LiveSession): void {
    if (!this.#all.has(session)) return;
    if (session.nameCount === 0) this.#all.set(session, now());
    this.#lanes[lane]?.add(session);
  }

  close(reason: WardlockError): Ending[] {
    return [...this.#all.keys()].flatMap((session) => session.close(reason));
  }

  #closeIfIdle(session: LiveSession): void {
    if (session.nameCount > 0 || now() - (this.#all.get(session) ?? 0) < session.ttl) return;
    for (const ending of session.close(new WardlockError("session-ended", "the session was idle"))) {
      void this.#transport.end(ending, { background: true });
    }
  }
}
