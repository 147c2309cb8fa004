import { within } from "./abort.js";
import { type AcquireState, type CallOptions, MIN_STALL, type Reply } from "./call.js";
import { findError, hasCode, overloadError, WardlockError } from "./errors.js";
import { captureContext } from "./events.js";
import { type Guard, PERSISTENT } from "./guard.js";
import { checkNotHeld, type Hold } from "./holds.js";
import type { Demand, Pool, Slot } from "./pool.js";
import { checkDuration, duration, now } from "./time.js";
import { GIVE_UP } from "./transport.js";

/** @internal The longest wait of one request. It is below the limits of the API and of `setTimeout`. */
export const MAX_WAIT = 24 * 24 * 3600 * 1000;
/** @internal The time after the end of a wait in which the cluster's answer is still awaited. */
export const ANSWER_GRACE = 900;

/** The limits of a wait for a lock or a leadership. */
export interface WaitOptions {
  /**
   * Ends the wait at once, and leaves the queue. It does not end what has been granted, but you then wait at most 50 ms
   * for the release, which finishes in the background.
   */
  signal?: AbortSignal;
  /**
   * The maximum wait in milliseconds, after which the call fails with `wait-timeout`. With 0 it fails with `held`
   * instead of waiting. By default there is no limit.
   *
   * If the cluster does not respond, the call fails with `unavailable` at most a second later, or with 0 after 5
   * seconds. It leaves nothing held.
   */
  wait?: number;
}

/** @internal A request for a lock, a set, a leadership or a job. */
export interface Claim<Grant, G extends Guard> extends Demand {
  /** The name in events. */
  name: string;
  holds: readonly Hold[];
  lockDelay?: number;
  /** The result of {@link admit}. */
  patience: number;
  path: string;
  body: object;
  /** Turns the response into a guard, or throws if it is a refusal. */
  guard(slot: Slot, reply: Reply<Grant>, wait: number): G;
}

/** @internal */
export function notGranted(wait: number, message: string): WardlockError {
  return new WardlockError(wait === 0 ? "held" : "wait-timeout", message);
}

/**
 * @internal Returns the time that the caller of an acquire probably has, or throws if the client cannot serve it in that.
 *
 * This comes before anything is prepared, so that an overloaded process still has its CPU for the other calls.
 */
export function admit({ transport }: Pool, name: string, { signal, wait }: WaitOptions): number {
  const time = now();
  const patience = transport.patience.of(time, signal, wait || undefined);
  if (wait === 0 || signal?.aborted || !transport.intake.refuses(time, signal, patience)) return patience;
  transport.reportFailure();
  transport.report?.({ kind: "waited", name, duration: 0, acquired: false }, captureContext());
  throw overloadError();
}

/**
 * @internal Waits for a grant in some session of the pool.
 *
 * If that session is lost before the caller has seen a grant, the wait goes on in a new one, at the end of the queue.
 */
export async function acquire<Grant, G extends Guard>(
  pool: Pool,
  { signal, wait = Number.POSITIVE_INFINITY }: WaitOptions,
  claim: Claim<Grant, G>,
): Promise<G> {
  checkDuration("wait", wait);
  const start = now();
  const end = start + wait;
  const grace = wait === 0 ? GIVE_UP : ANSWER_GRACE;
  const waitLeft = () => (Number.isFinite(end) ? Math.min(end - now(), MAX_WAIT) : MAX_WAIT);
  const timeLeft = () => Math.max(waitLeft() + grace, 0);
  const state: AcquireState = { wait, patience: claim.patience, mayBeApplied: false, isCounted: false };
  /** This is unset while the acquire queues for its names. */
  let reservedAt: number | undefined = start;
  let guard: G | undefined;
  try {
    if (wait > 0) checkNotHeld(pool, claim.holds);
    // The intake knows no priorities.
    const turn = wait > 0 && (claim.priority ?? 0) <= 0 && pool.transport.intake.enter(start, signal, claim.patience);
    if (turn) await turn;
    while (!guard) {
      const outlastsRequest = waitLeft() === MAX_WAIT;
      reservedAt = undefined;
      const slot = await pool.reserve(claim, waitLeft(), timeLeft(), signal);
      if (!slot && outlastsRequest) continue;
      if (!slot) throw notGranted(wait, `others hold or wait for ${claim.names.join(", ")}`);
      reservedAt = now();
      if (!slot.session.id) await opened(slot, { signal, timeout: timeLeft() });
      try {
        // A wait that is used up still asks once, and its refusal is a timeout.
        state.wait = wait === 0 ? 0 : Math.max(waitLeft(), 1);
        guard = await request(slot, claim, state, { signal, timeout: timeLeft() });
      } catch (error) {
        signal?.throwIfAborted();
        if (hasCode(error, "closed")) throw error;
        // The cluster cancels a wait that is not sent again soon after its gateway or leader has failed.
        const isDropped = hasCode(error, "request-too-old", "cancelled");
        const isVoid = (slot.session.signal.aborted && !pool.explicit) || isDropped;
        if (!isVoid && !(outlastsRequest && hasCode(error, "wait-timeout"))) throw error;
        if (timeLeft() === 0) throw pool.transport.timeoutError();
      }
    }
    return guard;
  } catch (error) {
    if (signal?.aborted) {
      const hadNoService =
        now() - (reservedAt ?? start) >= MIN_STALL && (reservedAt !== undefined || pool.isStalled(claim));
      if (hadNoService && !state.isCounted) pool.transport.reportFailure();
      throw error;
    }
    if (!hasCode(error, "unavailable")) throw error;
    // If the time has run out for a reason on the caller's side, that reason is the error.
    const own = findError(error.cause, "tls", "no-socket", "unauthenticated", "credential-expired", "access-denied");
    if (!own && !state.isCounted) pool.transport.reportFailure();
    throw own ?? error;
  } finally {
    const acquired = Boolean(guard);
    pool.transport.report?.({ kind: "waited", name: claim.name, duration: now() - start, acquired }, captureContext());
  }
}

/** @internal Waits until the slot's session is open, and frees the slot if that fails. */
export async function opened({ session, free }: Slot, limits: CallOptions): Promise<void> {
  try {
    await within(session.opened, limits, () => session.transport.timeoutError());
  } catch (error) {
    free();
    throw error;
  }
}

/** Sends one request. The slot passes to the guard, or is freed when the cluster has nothing left of the request. */
async function request<Grant, G extends Guard>(
  slot: Slot,
  claim: Claim<Grant, G>,
  state: AcquireState,
  { signal, timeout }: CallOptions,
): Promise<G> {
  const { session } = slot;
  const { path } = claim;
  const { wait } = state;
  const { seq, low } = session.number();
  // V8 is slow to add properties after a spread.
  const body = { sessionId: session.id, wait: duration(wait), seq, low, ...claim.body };
  const finish = (isAnswered: boolean) => {
    session.forget(body.seq);
    slot.free(isAnswered);
  };
  state.mayBeApplied = false;
  let guard: G;
  try {
    const reply = await session.send<Grant>({
      method: "POST",
      path,
      body,
      signal,
      timeout,
      waits: wait > 0,
      acquire: state,
    });
    guard = claim.guard(slot, reply, wait);
    guard.holds = claim.holds;
    guard.lockDelay = claim.lockDelay ?? 0;
    session.forget(body.seq);
    slot.answered();
  } catch (error) {
    if (!signal?.aborted && hasCode(error, "held", "wait-timeout")) slot.refused();
    if (!signal?.aborted && hasCode(error, "unavailable")) slot.stall(0);
    // The reason of a signal can be any error, so it proves nothing about this request.
    const isRefused = error !== signal?.reason && isRefusal(error);
    if (isRefused || !state.mayBeApplied) finish(isRefused);
    else {
      // Rule 6: the request may be in the queue, granted, or still on its way.
      slot.stall(MIN_STALL);
      const onEnd = () => finish(true);
      const cancel = { method: "POST", path, body: { ...body, cancel: true }, cancels: true, ...PERSISTENT } as const;
      session.send(cancel).then(onEnd, onEnd);
    }
    throw error;
  }
  // Rule 3: a grant that is lost on arrival is released.
  if (guard.state === "lost") guard.release().catch(() => {});
  guard.check();
  return guard;
}

/** @internal Tells whether an error proves that the request neither waits nor has been granted. */
export function isRefusal(error: unknown): boolean {
  if (hasCode(error, "held", "wait-timeout")) return true;
  return error instanceof WardlockError && (error.problem?.status ?? 500) < 500 && error.code !== "request-too-old";
}
