import type { AsyncResource } from "node:async_hooks";
import { EventEmitter } from "node:events";
import { onAbort } from "./abort.js";
import type { Request } from "./call.js";
import { hasCode, ignore, WardlockError } from "./errors.js";
import { type ClientEvent, captureContext } from "./events.js";
import type { Hold } from "./holds.js";
import { checkOptions } from "./options.js";
import type { Slot } from "./pool.js";
import type { Fence, LiveSession } from "./session.js";
import { clearTimeout, now, POLL_INTERVAL, setTimeout, sleep } from "./time.js";
import { GIVE_UP, type Transport } from "./transport.js";
import type { Work } from "./work.js";

/**
 * The state of a {@link Guard}.
 *
 * - `held`: it is yours.
 * - `jeopardy`: it is yours, but the cluster has not responded for half of the session's TTL. Get ready to stop. A
 *   registration is also in this state while it is not listed, until the client has registered it again.
 * - `lost`: another client may have it, or you have released it. This state is final.
 */
export type GuardState = "held" | "jeopardy" | "lost";

/** The time for which a release is still awaited after its caller has given up. */
const RELEASE_GRACE = 50;
/** A signal that has aborted longer before the release was meant only for the wait. */
const MAX_ABORT_AGE = 1000;

/** @internal */
export const BROKEN = "an operator broke it, or the cluster ended it";

/** @internal The options of a call that must finish, even after a close (rules 6 and 9). */
export const PERSISTENT = {
  retry: "persistent",
  timeout: Number.POSITIVE_INFINITY,
  ending: true,
} satisfies Partial<Request>;

/**
 * Stands for something that you hold in the cluster: a lock, a set of locks, a leadership or a registration.
 *
 * It keeps the process alive until it is released or lost. It emits `jeopardy` when it enters that state, and
 * `recovered` when it is `held` again. Its {@link Guard.signal | signal} tells you of a loss.
 */
export abstract class Guard extends EventEmitter<{ jeopardy: []; recovered: [] }> implements AsyncDisposable {
  /** @internal */
  protected session: LiveSession;
  /** @internal */
  holds: readonly Hold[] = [];
  /** @internal */
  lockDelay = 0;
  #slot: Slot;
  readonly #name: string;
  readonly #description: string;
  readonly #acquiredAt = now();
  /** The context of the acquire, if the client has a hook. */
  readonly #context: AsyncResource | undefined;
  #leaseEnd = Number.POSITIVE_INFINITY;
  #timer: NodeJS.Timeout | undefined;
  #lostBecause: string | undefined;
  /** Most guards are never asked for their signal, and a controller is costly. */
  #controller: AbortController | undefined;
  #ending: Promise<boolean> | undefined;
  /** The signal that limits the wait for the release. */
  #deadline: AbortSignal | undefined;
  #abortedAt = Number.POSITIVE_INFINITY;
  #unsubscribe: (() => void) | undefined;
  #released = false;
  #interrupted = false;

  /** @internal */
  constructor(slot: Slot, name: string, description: string) {
    super();
    this.session = slot.session;
    this.#slot = slot;
    this.#name = name;
    this.#description = description;
    this.#context = this.session.transport.report && captureContext();
    this.session.attach(this);
  }

  /** The state at this moment. It is right even if the event loop has just been blocked. */
  get state(): GuardState {
    if (this.#lostBecause) return "lost";
    const state = this.session.state();
    if (state === "lost") this.onSessionLost(this.session.signal.reason?.message ?? "the session has ended");
    else if (now() >= this.#leaseEnd) this.lose("its lease has expired");
    if (this.#lostBecause) return "lost";
    return this.isResuming ? "jeopardy" : state;
  }

  /** Aborts with `lock-lost` when the guard is lost or released. Pass it to the work that the guard protects. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.state === "lost" && !this.#controller.signal.aborted) this.#controller.abort(this.#error());
    return this.#controller.signal;
  }

  /**
   * Call this before each step of synchronous work, during which the signal cannot abort by itself.
   *
   * @throws {@link WardlockError} `lock-lost` if the guard is lost.
   */
  check(): void {
    if (this.state === "lost") throw this.#error();
  }

  /**
   * Releases what the guard holds. If the cluster does not confirm that within 5 seconds, this resolves, and the client
   * keeps trying in the background. Releasing again does nothing.
   *
   * It also resolves 50 ms after `signal` has aborted. The default is the signal with which you have asked for the
   * guard, unless that has aborted more than a second ago.
   *
   * @throws {@link WardlockError} `lock-lost` if the guard was lost before, so your work may not have been protected.
   */
  async release(options?: { signal?: AbortSignal }): Promise<void> {
    checkOptions("release", options, ["signal"]);
    if (this.#released) return;
    this.#released = true;
    const wasLost = this.state === "lost";
    if (!wasLost) this.#report({ kind: "released", name: this.#name, duration: now() - this.#acquiredAt });
    this.stop("it was released");
    const signal = options?.signal ?? (now() - this.#abortedAt > MAX_ABORT_AGE ? undefined : this.#deadline);
    const wasHeld = await confirmation(this.end(), signal);
    this.session.ending?.onReleased(this);
    if (wasLost) throw this.#error();
    if (wasHeld) return;
    const reason = "the cluster had ended it before it was released";
    this.#noteLoss(reason);
    throw this.#error(reason);
  }

  /** Calls {@link Guard.release | release} at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  /** @internal Sends the call that gives up the grant. */
  protected abstract giveBack(): Promise<unknown>;

  /** @internal Ends the grant in the cluster, as an operator would. */
  revoke(): Promise<unknown> {
    return this.giveBack();
  }

  /** @internal */
  get work(): Work {
    return this.session.work;
  }

  /** @internal */
  get transport(): Transport {
    return this.session.transport;
  }

  /** @internal */
  isIn(session: LiveSession | undefined): boolean {
    return this.session === session;
  }

  /** @internal Has a signal limit the wait for the release, however long before that it aborts. */
  limitRelease(signal: AbortSignal | undefined): void {
    this.#unsubscribe?.();
    this.#deadline = signal;
  }

  /** @internal Like {@link limitRelease}, for a guard that may be kept long after the request that has made it. */
  limitPromptRelease(signal: AbortSignal | undefined): this {
    this.#deadline = signal;
    if (signal?.aborted) this.#abortedAt = now();
    this.#unsubscribe = onAbort(signal, () => {
      this.#abortedAt = now();
    });
    return this;
  }

  /** @internal Returns what the deletion of its lost session must wait for. A deletion would skip the lock delay. */
  beforeDeletion(): Promise<unknown> | undefined {
    return this.lockDelay > 0 ? sleep(this.lockDelay) : undefined;
  }

  /** @internal Whether a close must leave the grant in place until it is released. */
  get excludesOthers(): boolean {
    return true;
  }

  /** @internal */
  get released(): boolean {
    return this.#released;
  }

  /** @internal Whether the guard has ended against its owner's will. */
  get interrupted(): boolean {
    return this.#interrupted;
  }

  /** @internal Whether it was held until its client or session was closed. */
  get lostByClose(): boolean {
    const { reason } = this.session.signal;
    return hasCode(reason, "closed") && this.#lostBecause === reason.message;
  }

  /** @internal Returns the grants that `/fence/check` can verify now. */
  fences(): readonly Fence[] {
    return [];
  }

  /** @internal Loses the guard if the cluster has ended a grant that `/fence/check` does not know. */
  async verify(): Promise<void> {}

  /** @internal A listener runs outside the client's own code, so that it cannot disturb it by throwing. */
  announce(event: "jeopardy" | "recovered"): void {
    queueMicrotask(() => this.emit(event));
    if (event === "jeopardy") this.#report({ kind: event, name: this.#name });
  }

  /** @internal It can be called more than once for a session. */
  onSessionLost(because: string): void {
    this.lose(because);
  }

  /** @internal Whether the guard has outlived its session, and is not yet held in a new one. */
  protected get isResuming(): boolean {
    return false;
  }

  /** @internal Leaves a lost session for another one. */
  protected moveTo(slot: Slot): void {
    this.session.detach(this);
    this.#slot.free();
    this.#slot = slot;
    this.session = slot.session;
    this.session.attach(this);
  }

  /** @internal */
  lose(because: string): void {
    if (this.#lostBecause) return;
    this.#noteLoss(because);
    this.stop(because);
    // The owner gets a TTL in which to stop and release. After that, the rest of a set is released for it.
    if (this.#released || this.session.ending?.keeps(this)) return;
    this.#timer = setTimeout(() => this.end(), this.session.ttl).unref();
  }

  /** @internal Tells the work to stop. The grant stays until it is released. */
  stop(because: string): void {
    if (this.#lostBecause) return;
    this.#lostBecause = because;
    this.session.detach(this);
    clearTimeout(this.#timer);
    this.#controller?.abort(this.#error());
  }

  /** @internal */
  protected get leaseEnd(): number {
    return this.#leaseEnd;
  }

  /** @internal Moves the end of the lease, unless it has passed. */
  expireAt(leaseEnd: number): void {
    if (this.state === "lost") return;
    this.#leaseEnd = leaseEnd;
    clearTimeout(this.#timer);
    const delay = Math.max(Math.min(leaseEnd - now(), POLL_INTERVAL), 1);
    this.#timer = setTimeout(() => this.expireAt(leaseEnd), delay).unref();
  }

  /** @internal Runs a call on the grant, whose failure can tell that the guard is lost. */
  protected async whileHeld<T>(call: () => Promise<T>): Promise<T> {
    this.check();
    try {
      return await call();
    } catch (error) {
      if (hasCode(error, "expired")) this.lose(BROKEN);
      if (!hasCode(error, "closed")) this.check();
      throw error;
    }
  }

  /** @internal Gives up the grant once, and tells whether it may have lasted until then. */
  end(): Promise<boolean> {
    clearTimeout(this.#timer);
    this.#unsubscribe?.();
    this.#ending ??= this.#giveBackSurely()
      .then(
        () => true,
        (error) => !hasCode(error, "expired"),
      )
      .finally(() => this.#slot.free(true));
    return this.#ending;
  }

  /** Thousands of later calls can overtake a release, which is then not applied. Its `lockId` makes a new one safe. */
  async #giveBackSurely(): Promise<unknown> {
    try {
      return await this.giveBack();
    } catch (error) {
      if (!hasCode(error, "request-too-old")) throw error;
      // The first attempt may be what has ended the grant.
      return this.#giveBackSurely().catch(ignore("expired"));
    }
  }

  #noteLoss(reason: string): void {
    this.#interrupted = true;
    this.#report({ kind: "lost", name: this.#name, reason });
  }

  #report(event: ClientEvent): void {
    this.session.transport.report?.(event, this.#context);
  }

  #error(because = this.#lostBecause): WardlockError {
    return new WardlockError("lock-lost", `${this.#description} is lost: ${because}`);
  }
}

/** Waits for the result of a release. One that is still open when the caller has no more time counts as confirmed. */
function confirmation(release: Promise<boolean>, signal: AbortSignal | undefined): Promise<boolean> {
  return new Promise((resolve) => {
    const finish = (wasHeld: boolean) => {
      clearTimeout(timer);
      unsubscribe();
      resolve(wasHeld);
    };
    let timer = setTimeout(finish, signal?.aborted ? RELEASE_GRACE : GIVE_UP, true);
    const unsubscribe = onAbort(signal, () => {
      clearTimeout(timer);
      timer = setTimeout(finish, RELEASE_GRACE, true);
    });
    void release.then(finish);
  });
}
