/**
 * Keeps a service instance registered for as long as its owner wants it.
 *
 * Unlike a lock, a registration can be resumed. The client checks the instance every few seconds. Whenever the cluster
 * may lack it or its latest fields, the client writes it again, in a new session if need be. Only the first write takes
 * the id from another owner, and none undoes an operator's removal.
 *
 * @module
 */

import { randomUUID } from "node:crypto";
import { onAbort } from "./abort.js";
import { opened } from "./acquire.js";
import type { CallOptions, Request } from "./call.js";
import { hasCode, ignore, messageOf, WardlockError } from "./errors.js";
import { Guard, PERSISTENT } from "./guard.js";
import { type Finding, Inspector, type Read, type Tokens } from "./inspector.js";
import { checkOptions, WARNING_INTERVAL, warnEachTime } from "./options.js";
import { instancePath, withQuery } from "./paths.js";
import type { Pool, Slot } from "./pool.js";
import type { InstanceSpec } from "./services.js";
import { backoff, clearTimeout, countDown, MAX_BACKOFF, now, randomBetween, setTimeout } from "./time.js";
import { GIVE_UP } from "./transport.js";

/** An update that was given up longer ago is no longer on its way. */
const MAX_TRANSIT = 30_000;
const MAX_CHECK_INTERVAL = 4000;
/** The statuses of a request that is invalid or forbidden, which no retry cures. */
const FINAL_STATUSES = [400, 403, 413, 422];

/** @internal What the registrations of a client share. */
export interface Registrations {
  /** The current registration of each instance, by the instance's path. */
  readonly current: Map<string, Registration>;
  readonly tokens: Tokens;
}

interface Owner {
  readonly pool: Pool;
  readonly registrations: Registrations;
}

/**
 * An instance that stays registered until you release it.
 *
 * While it is not listed, it is in `jeopardy`, of which the client warns. If its session is lost, the client registers
 * it again with its latest fields as soon as it can. If another client has registered the same id, it returns within a
 * few seconds after that instance is gone.
 *
 * Its signal aborts only when it has ended for good: by a release, by closing the client, by an operator's removal, by
 * a later `register` of the same id on this client, by a refusal that no retry cures, or with its explicit session.
 */
export class Registration extends Guard {
  readonly #owner: Owner;
  readonly #path: string;
  readonly #description: string;
  readonly #inspector: Inspector;
  /** The updates that may still be on their way, each with the time at which it was given up. */
  readonly #unanswered = new Map<Request, number>();
  /** The lost sessions that may still have the instance. */
  readonly #lostSessions = new Set<string>();
  /** Each of these lets a lost session be deleted. */
  readonly #deletions: (() => void)[] = [];
  #spec: InstanceSpec;
  #listing: "listed" | "unlisted" | "replaced" = "listed";
  /** Whether the cluster may lack the latest `#spec`. */
  #isStale = false;
  /** This is unset while a check runs, and outside the registration's life. */
  #nextCheck: NodeJS.Timeout | undefined;
  #failures = 0;
  #warnedAt = now();
  #announced: "jeopardy" | "recovered" = "recovered";

  private constructor(owner: Owner, slot: Slot, service: string, instanceId: string, spec: InstanceSpec) {
    const description = `the instance ${JSON.stringify(instanceId)} of ${JSON.stringify(service)}`;
    super(slot, `${service}/${instanceId}`, description);
    this.#owner = owner;
    this.#path = instancePath(service, instanceId);
    this.#description = description;
    this.#spec = { ...spec };
    const isOurs = (id = "") => id === this.session.id || this.#lostSessions.has(id);
    this.#inspector = new Inspector(owner.registrations.tokens, service, instanceId, isOurs);
  }

  /** @internal */
  static async open(
    owner: Owner,
    service: string,
    instanceId: string,
    spec: InstanceSpec,
    limits: CallOptions,
  ): Promise<Registration> {
    const slot = await reserve(owner.pool, instancePath(service, instanceId), limits);
    const registration = new Registration(owner, slot, service, instanceId, spec);
    try {
      registration.#inspector.beforeListing();
      await registration.whileHeld(() => registration.#put(limits));
      registration.check();
    } catch (error) {
      // The instance may have been registered without a response.
      registration.release().catch(() => {});
      throw error;
    }
    registration.#takeOver();
    return registration;
  }

  /**
   * Changes some fields of the instance, such as its `health`.
   *
   * An outage does not lose the change: unless the cluster refuses it as invalid or forbidden, the client keeps trying
   * in the background, even if this call rejects. While the instance is not listed, the change waits in the background,
   * and an invalid one ends the registration when the client lists it again.
   */
  async update(changes: Partial<InstanceSpec>, options: CallOptions = {}): Promise<void> {
    checkOptions("update", options);
    const limits = countDown(options);
    this.check();
    options.signal?.throwIfAborted();
    const before = this.#spec;
    this.#spec = { ...before, ...changes };
    if (this.isResuming) return this.#restore();
    try {
      const finding = await this.whileHeld(() => this.#inspect(limits));
      if (finding !== "replaced") await this.whileHeld(() => this.#put(limits));
    } catch (error) {
      if (isFinal(error)) this.#revert(changes, before);
      else this.#restore();
      if (isFinal(error) || !this.isResuming || this.state === "lost") throw error;
    }
  }

  /** @internal */
  override onSessionLost(because: string): void {
    const { pool, registrations } = this.#owner;
    if (pool.explicit || pool.signal.aborted || registrations.current.get(this.#path) !== this) {
      this.lose(because);
      return;
    }
    this.#lostSessions.add(this.session.id);
    this.#unlist(`has lost its session, and will be registered again: ${because}`);
  }

  /** @internal The lost session keeps the instance in the list until a new one has it, so that it never goes missing. */
  override beforeDeletion(): Promise<unknown> | undefined {
    if (this.#listing !== "unlisted" || this.signal.aborted) return undefined;
    return new Promise<void>((resolve) => this.#deletions.push(resolve));
  }

  /** @internal */
  override get excludesOthers(): boolean {
    return false;
  }

  /** @internal */
  protected override get isResuming(): boolean {
    return this.#listing !== "listed";
  }

  /** @internal An outage is announced once, however many sessions it takes. */
  override announce(event: "jeopardy" | "recovered"): void {
    if (event === this.#announced || (event === "recovered" && this.isResuming)) return;
    this.#announced = event;
    super.announce(event);
  }

  /** @internal */
  protected override async giveBack(): Promise<void> {
    const { session, isResuming } = this;
    const removals = [...this.#lostSessions].filter((id) => id !== session.id).map((id) => this.#removeOrphan(id));
    try {
      await this.#settleUpdates();
      await this.#remove(session.id, (request) => session.send(request));
    } catch (error) {
      if (session.isOver) await this.#removeOrphan(session.id);
      else if (!isResuming) throw error;
    }
    await Promise.all(removals);
  }

  /** Becomes the client's registration of its id, and ends the earlier one. */
  #takeOver(): void {
    const { pool, registrations } = this.#owner;
    const earlier = registrations.current.get(this.#path);
    registrations.current.set(this.#path, this);
    // Without a session, nothing else tells it that the client is closed.
    const unsubscribe = onAbort(pool.signal, (reason) => {
      if (this.session.isOver) this.lose(messageOf(reason));
    });
    onAbort(this.signal, () => {
      unsubscribe();
      clearTimeout(this.#nextCheck);
      this.#nextCheck = undefined;
      this.#allowDeletions();
      if (registrations.current.get(this.#path) === this) registrations.current.delete(this.#path);
    });
    this.#scheduleCheck();
    earlier?.lose("this client has registered its id again");
    earlier?.release().catch(() => {});
  }

  /** Takes back the fields of a refused update, except those that a later one has changed. */
  #revert(changes: Partial<InstanceSpec>, before: InstanceSpec): void {
    const fields = (Object.keys(changes) as (keyof InstanceSpec)[]).filter((key) => this.#spec[key] === changes[key]);
    this.#spec = { ...this.#spec, ...Object.fromEntries(fields.map((key) => [key, before[key]])) };
  }

  async #put({ signal, timeout }: CallOptions): Promise<void> {
    const spec = this.#spec;
    const body = { ...spec, sessionId: this.session.id };
    const request = { method: "PUT", path: this.#path, body, key: randomUUID() } as const;
    this.#unanswered.set(request, Number.POSITIVE_INFINITY);
    const reply = await this.session.send<{ revision: number }>({ ...request, signal, timeout }).catch((error) => {
      if (hasCode(error, "outcome-unknown", "closed")) this.#unanswered.set(request, now());
      else this.#unanswered.delete(request);
      throw error;
    });
    this.#unanswered.delete(request);
    this.#inspector.onWritten(reply.body.revision);
    // Calls run in any order, so this one may have overwritten a later update.
    if (spec !== this.#spec) this.#restore();
  }

  /** Has the instance written again in the background. */
  #restore(): void {
    if (this.#isStale) return;
    this.#isStale = true;
    if (this.#nextCheck) this.#scheduleCheck();
  }

  #scheduleCheck(): void {
    const isUrgent = this.#isStale && this.#listing !== "replaced";
    const interval = randomBetween(0.5, 1) * Math.min(this.session.ttl, MAX_CHECK_INTERVAL);
    clearTimeout(this.#nextCheck);
    this.#nextCheck = setTimeout(() => this.#maintain(), isUrgent ? backoff(this.#failures, MAX_BACKOFF) : interval);
  }

  async #maintain(): Promise<void> {
    this.#nextCheck = undefined;
    const { signal } = this;
    try {
      const finding = await this.#inspect({ signal }, { renewsToken: true });
      if (finding !== "replaced" && this.#isStale && !signal.aborted) await this.#writeAgain(signal);
      this.#failures = 0;
    } catch (error) {
      if (this.#isStale && !signal.aborted) this.#onFailure(error);
    }
    if (!signal.aborted) this.#scheduleCheck();
  }

  #onFailure(error: unknown): void {
    if (this.#failures++ === 0) this.#warnedAt = now();
    if (isFinal(error)) {
      warnEachTime(`${this.#description} cannot be registered again, and has ended: ${messageOf(error)}`);
      this.lose(messageOf(error));
    } else if (now() - this.#warnedAt >= WARNING_INTERVAL) {
      this.#warnedAt = now();
      warnEachTime(`cannot register ${this.#description}, and keeps trying: ${messageOf(error)}`);
    }
  }

  /** Looks at the instance, and changes the state by what has become of it. */
  async #inspect(limits: CallOptions, { renewsToken = false } = {}): Promise<Finding> {
    const read = this.#reader(limits);
    const finding = await (this.isResuming
      ? this.#inspector.look(read)
      : this.#inspector.inspect(read, { renewsToken }));
    if (this.state === "lost") return finding;
    if (finding === "removed") {
      warnEachTime(`${this.#description} was removed by an operator, and stays away until you register it again`);
      this.lose("an operator has removed it");
      void this.end();
    } else if (finding === "replaced") this.#onReplaced();
    else if (this.#listing === "replaced") this.#listing = "unlisted";
    else if (finding === "absent") this.#unlist("is no longer listed, and will be registered again");
    return finding;
  }

  #unlist(news: string): void {
    if (this.#listing === "listed") {
      warnEachTime(`${this.#description} ${news}`);
      this.#listing = "unlisted";
    }
    this.announce("jeopardy");
    this.#restore();
  }

  #onReplaced(): void {
    if (this.#listing === "replaced") return;
    warnEachTime(`${this.#description} is replaced by another client's, and will return when that is gone`);
    this.#listing = "replaced";
    this.announce("jeopardy");
    this.#restore();
    this.#allowDeletions();
  }

  async #writeAgain(signal: AbortSignal): Promise<void> {
    if (this.session.state() === "lost") {
      const slot = await reserve(this.#owner.pool, this.#path, { signal });
      if (signal.aborted) return slot.free();
      this.#unanswered.clear();
      this.moveTo(slot);
    }
    if (this.isResuming) this.#inspector.beforeListing();
    this.#isStale = false;
    await this.#put({ signal }).catch((error) => {
      this.#isStale = true;
      throw error;
    });
    if (!this.isResuming || this.session.state() === "lost" || signal.aborted) return;
    this.#listing = "listed";
    this.#lostSessions.clear();
    this.#allowDeletions();
    warnEachTime(`${this.#description} is registered again`);
    this.announce("recovered");
  }

  #allowDeletions(): void {
    for (const allow of this.#deletions.splice(0)) allow();
  }

  /** While the session lives, its loss ends a read, as it would end a write. */
  #reader(options: Partial<Request>): Read {
    return async <T>(path: string) => {
      const { signal, timeout, retry, ending } = options;
      const { transport, isOver, life } = this.session;
      const request = { method: "GET", path, signal, timeout, retry, ending } as const;
      return (await transport.send<T>(request, isOver ? undefined : life)).body;
    };
  }

  /** An update that arrived after the removal would register the instance again. A copy of an answered one doesn't. */
  async #settleUpdates(): Promise<void> {
    const { session } = this;
    const recent = [...this.#unanswered].filter(([, endedAt]) => now() - endedAt < MAX_TRANSIT);
    if (recent.length === 0 || session.isOver) return;
    // Repeating an update that never arrived would replace the instance of a successor.
    if ((await this.#inspector.look(this.#reader(PERSISTENT)).catch(() => {})) === "replaced") return;
    await Promise.allSettled(recent.map(([request]) => session.send({ ...request, ...PERSISTENT })));
  }

  /** Removes the instance of a lost session, which the cluster keeps for another TTL after an outage. */
  #removeOrphan(sessionId: string): Promise<void> {
    const { transport } = this.session;
    return this.#remove(sessionId, (request) => transport.send({ ...request, background: true })).catch(() => {});
  }

  async #remove(sessionId: string, send: (request: Request) => Promise<unknown>): Promise<void> {
    const removal = send({
      method: "DELETE",
      path: withQuery(this.#path, { sessionId }),
      key: randomUUID(),
      ...PERSISTENT,
    });
    // A successor may have taken the id since the last check, as in every deploy.
    if (!(await removal.catch(ignore("foreign-instance", "no-such-instance")))) return;
    // A late write of this registration has replaced the instance of the client's current one.
    const current = this.#owner.registrations.current.get(this.#path);
    if (current && current !== this) current.#restore();
  }
}

/** Reserves the instance's path in an open session. */
async function reserve(pool: Pool, path: string, limits: CallOptions): Promise<Slot> {
  const slot = await pool.reserve({ names: [path] }, 0, GIVE_UP, limits.signal);
  if (!slot) throw new WardlockError("held", `this session has already registered ${path}`);
  slot.answered();
  await opened(slot, limits);
  return slot;
}

function isFinal(error: unknown): boolean {
  // Fields that are too large, or are no JSON, do not even reach the gateway.
  if (!(error instanceof WardlockError)) return error instanceof TypeError;
  return error.code === "too-large" || FINAL_STATUSES.includes(error.problem?.status ?? 0);
}
