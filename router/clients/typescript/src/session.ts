/**
 * One session of the cluster: its deadline, its keep-alives and the numbers of its calls (rules 1 to 3, and 5).
 *
 * 1. The deadline is never later than the earliest time at which the cluster can end the session.
 * 2. A lost session stays lost, whatever arrives later.
 *
 * @module
 */

import { randomUUID } from "node:crypto";
import { BusyMap } from "./busy-map.js";
import type { Request } from "./call.js";
import { Ending } from "./ending.js";
import { hasCode, messageOf, WardlockError } from "./errors.js";
import { BROKEN, type Guard, type GuardState, PERSISTENT } from "./guard.js";
import {
  afterReading,
  clearTimeout,
  duration,
  lessDrift,
  now,
  POLL_INTERVAL,
  randomBetween,
  setTimeout,
  sleep,
} from "./time.js";
import { GIVE_UP, type Transport } from "./transport.js";
import { Work } from "./work.js";

export interface SessionSpec {
  clientId: string;
  ttl: number;
  serial?: boolean;
  metadata?: Record<string, string>;
}

/** A grant that `/fence/check` can verify. */
export interface Fence {
  name: string;
  fencingToken: number;
}

export class LiveSession {
  readonly transport: Transport;
  readonly ttl: number;
  readonly work = new Work();
  /** Resolves when the session is open. */
  readonly opened: Promise<void>;
  /** This is empty until the session is open. */
  id = "";
  /** The number of names that the session holds, waits for, or has not finished giving up. */
  nameCount = 0;
  /** The pool sets this to end an idle session. It is called whenever a keep-alive is due. */
  beforeKeepAlive: (() => void) | undefined;
  /** This is set once the session is closed. */
  ending: Ending | undefined;

  readonly #usable = new AbortController();
  readonly #life = new AbortController();
  /** The guards that are not lost, each with the number of keep-alives that were sent before it was granted. */
  readonly #guards = new BusyMap<Guard, number>();
  /** The `seq` of each call that is still needed. */
  readonly #needed = new Set<number>();
  #lastSeq = 0;
  #low = 1;
  #state: GuardState = "held";
  #deadline = Number.POSITIVE_INFINITY;
  #keepAliveAt = Number.POSITIVE_INFINITY;
  #keepAlives = 0;
  #checking = false;
  #timer: NodeJS.Timeout | undefined;
  #tickedAt = 0;
  /** The last failure of a keep-alive, or the last long pause of the event loop, to explain a loss. */
  #trouble: string | undefined;

  constructor(transport: Transport, spec: SessionSpec) {
    this.transport = transport;
    this.ttl = spec.ttl;
    this.opened = this.#open(spec);
    // All that wait for the session may have been aborted by the time that it fails to open.
    this.opened.catch((error) => this.lose(error));
  }

  /** Aborts when the session is lost or closed. */
  get signal(): AbortSignal {
    return this.#usable.signal;
  }

  /** Aborts when the session is no longer kept alive, which can be long after its close. */
  get life(): AbortSignal {
    return this.#life.signal;
  }

  /** Whether the session is lost or past its deadline. Unlike {@link state}, this calls no listener. */
  get isOver(): boolean {
    return this.#state === "lost" || now() >= this.#deadline;
  }

  /** The number of calls since the oldest one that is still needed. */
  get seqSpan(): number {
    return this.#lastSeq - this.#low;
  }

  /** Reads the clock, and tells the guards if the state has changed. */
  state(): GuardState {
    if (this.#state === "lost") return "lost";
    const left = this.#deadline - now();
    if (left <= 0) {
      this.#notePause();
      const reason = `no keep-alive was answered in time${this.#trouble ? ` (${this.#trouble})` : ""}`;
      this.lose(new WardlockError("session-ended", `the session has expired: ${reason}`));
      return "lost";
    }
    const state = left < this.ttl / 2 ? "jeopardy" : "held";
    if (state !== this.#state) {
      this.#state = state;
      for (const guard of this.#guards.keys()) guard.announce(state === "held" ? "recovered" : "jeopardy");
    }
    return state;
  }

  /**
   * Marks the session and its guards as lost, and ends its calls.
   *
   * After an outage, the cluster keeps the session for another TTL, and the client's next requests would queue behind
   * its locks. So the client deletes it, once that takes from no holder the time in which to stop.
   */
  lose(reason: Error): void {
    if (this.#state === "lost") return;
    const guards = [...this.#guards.keys(), ...(this.ending?.kept ?? [])];
    this.#end(reason);
    if (this.id === "") return;
    const margin = sleep(this.ttl - lessDrift(this.ttl));
    const stops = [margin, this.work.stopped(), ...guards.map((guard) => guard.beforeDeletion())];
    void Promise.all(stops).then(() => this.#sendDeletion());
  }

  /** Marks the guards as lost, and ends the calls. Returns the rest of the session's life, if it has one (rule 9). */
  close(reason: WardlockError): Ending[] {
    if (this.id === "") this.lose(reason);
    if (this.#state === "lost" || this.ending) return [];
    const guards = [...this.#guards.keys()];
    this.ending = new Ending(this, guards);
    for (const guard of guards) guard.lose(reason.message);
    this.#usable.abort(reason);
    return [this.ending];
  }

  /** Ends a closed session in the cluster. After 5 seconds this resolves, and the client keeps trying. */
  delete(): Promise<void> {
    this.#end(this.signal.reason);
    return new Promise((resolve) => {
      const stopTimer = afterReading(GIVE_UP, resolve, { background: true });
      void this.#sendDeletion().then(stopTimer).then(resolve);
    });
  }

  /** A guard keeps the process alive, as a listening server does. */
  attach(guard: Guard): void {
    this.#guards.set(guard, this.#keepAlives);
    this.#timer?.ref();
  }

  detach(guard: Guard): void {
    if (this.#guards.delete(guard) && this.#guards.size === 0) this.#timer?.unref();
  }

  /** Numbers a new call. The cluster remembers its result until {@link forget} is called. */
  number(): { seq: number; low: number } {
    const seq = ++this.#lastSeq;
    this.#needed.add(seq);
    return { seq, low: this.#low };
  }

  forget(seq: number): void {
    this.#needed.delete(seq);
    while (this.#low <= this.#lastSeq && !this.#needed.has(this.#low)) this.#low++;
  }

  /** Makes a call that ends with the session, and whose response can tell that it is. */
  async send<T>(request: Request) {
    try {
      return await this.transport.send<T>(request, request.ending ? this.life : this.signal, this.id);
    } catch (error) {
      // The reason of the caller's signal may be about another session.
      if (error !== request.signal?.reason && hasCode(error, "session-ended", "unknown-session")) {
        this.#end(new WardlockError("session-ended", "the cluster has ended the session", { cause: error }));
      }
      throw error;
    }
  }

  /** Makes a numbered call. */
  async post<T>(path: string, body: object, options: Partial<Request>) {
    const { seq, low } = this.number();
    try {
      return await this.send<T>({ method: "POST", path, body: { seq, low, ...body }, ...options });
    } finally {
      this.forget(seq);
    }
  }

  #end(reason: Error): void {
    if (this.#state === "lost") return;
    this.#state = "lost";
    clearTimeout(this.#timer);
    for (const guard of this.#guards.keys()) guard.onSessionLost(reason.message);
    this.#usable.abort(reason);
    this.#life.abort(reason);
  }

  /** If the cluster refuses, or the client disconnects first, the session expires. */
  async #sendDeletion(): Promise<void> {
    const options = { ...PERSISTENT, urgent: true, background: true };
    await this.transport.send({ method: "DELETE", path: `/sessions/${this.id}`, ...options }).catch(() => {});
  }

  async #open({ clientId, ttl, serial, metadata }: SessionSpec): Promise<void> {
    const { body, firstSentAt } = await this.send<{ sessionId: string }>({
      method: "POST",
      path: "/sessions",
      body: { clientId, ttl: duration(ttl), serial, metadata },
      key: randomUUID(),
      // A session that nobody knows of holds nothing, and expires.
      retry: "harmless",
      urgent: true,
    });
    this.id = body.sessionId;
    this.#tickedAt = now();
    // A retry gets the response to the first attempt.
    this.#extend(firstSentAt);
  }

  #extend(sentAt: number): void {
    // Invariant 2: the deadline may have passed while the response was on its way.
    if (this.state() === "lost") return;
    this.#deadline = sentAt + lessDrift(this.ttl);
    this.#keepAliveAt = sentAt + this.ttl * randomBetween(0.28, 0.33);
    this.#trouble = undefined;
    this.#tick();
  }

  #tick(): void {
    clearTimeout(this.#timer);
    // A program that has blocked the event loop is likely to do so again, past the time of the next keep-alive.
    const pause = this.#notePause();
    const advance = pause > 1.5 * POLL_INTERVAL ? pause : 0;
    if (this.state() !== "lost" && now() + advance >= this.#keepAliveAt) {
      this.beforeKeepAlive?.();
      void this.#keepAlive();
    }
    if (this.#state === "lost") return;
    const change = this.#deadline - (this.#state === "held" ? this.ttl / 2 : 0);
    const delay = Math.min(Math.min(change, this.#keepAliveAt) - now(), POLL_INTERVAL);
    this.#timer = setTimeout(() => this.#tick(), Math.max(delay, 1));
    if (this.#guards.size === 0) this.#timer.unref();
  }

  /** Returns the time since the last tick. */
  #notePause(): number {
    const pause = Math.round(now() - this.#tickedAt);
    this.#tickedAt = now();
    if (pause > POLL_INTERVAL + this.ttl / 6) {
      this.#trouble = `the event loop was blocked, or the process was suspended, for ${pause} ms`;
    }
    return pause;
  }

  async #keepAlive(): Promise<void> {
    this.#keepAliveAt = Number.POSITIVE_INFINITY;
    if (!this.#checking) void this.#checkGuards(this.#keepAlives);
    this.#keepAlives++;
    try {
      const reply = await this.send({
        method: "POST",
        path: `/sessions/${this.id}/keepalive`,
        retry: "persistent",
        urgent: true,
        timeout: this.ttl,
        maxSilence: this.ttl / 6,
        background: true,
        ending: true,
      });
      this.#extend(reply.sentAt);
    } catch (error) {
      this.#trouble = messageOf(error);
      this.#keepAliveAt = now() + this.ttl / 20;
    }
  }

  /** Finds the grants that an operator has ended, among those that are older than the previous keep-alive. */
  async #checkGuards(keepAlives: number): Promise<void> {
    const guards = [...this.#guards].filter(([, before]) => before < keepAlives).map(([guard]) => guard);
    this.#checking = true;
    await Promise.all([this.#checkFences(guards), ...guards.map((guard) => guard.verify())]);
    this.#checking = false;
  }

  async #checkFences(guards: Guard[]): Promise<void> {
    const fences = guards.flatMap((guard) => guard.fences().map((fence) => ({ guard, fence })));
    const size = checksPerCall(fences.reduce((longest, { fence }) => Math.max(longest, fence.name.length), 0));
    for (let start = 0; start < fences.length; start += size) {
      const batch = fences.slice(start, start + size);
      // After a failure the guards stay as they are, and the next keep-alive checks again.
      const reply = await this.send<{ results?: { valid: boolean }[] }>({
        method: "POST",
        path: "/fence/check",
        body: { checks: batch.map(({ fence }) => fence) },
        retry: "harmless",
        urgent: true,
        background: true,
      }).catch(() => undefined);
      for (const [index, { guard, fence }] of batch.entries()) {
        // A conversion replaces the grant, so the guard must still have the one that was checked.
        const ended = reply?.body.results?.[index]?.valid === false && guard.fences().includes(fence);
        if (ended) guard.lose(BROKEN);
      }
    }
  }
}

/** A call takes 128 checks and 64 KiB. JSON needs up to six bytes for a character. */
function checksPerCall(longestName: number): number {
  return Math.min(128, Math.floor(65_000 / (6 * longestName + 50)));
}
