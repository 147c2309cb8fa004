import { abortable } from "./abort.js";
import { hasCode, WardlockError } from "./errors.js";
import { type Guard, PERSISTENT } from "./guard.js";
import type { Pool, Slot } from "./pool.js";
import { checkDuration, duration, now } from "./time.js";
import { GIVE_UP, type Reply } from "./transport.js";

/** @internal The longest wait of one request. It is below the limits of the API and of `setTimeout`. */
export const MAX_WAIT = 24 * 24 * 3600 * 1000;

/** The limits of a wait for a lock or a leadership. */
export interface WaitOptions {
  /** Ends the wait at once, and leaves the queue. It has no effect on what has been granted. */
  signal?: AbortSignal;
  /**
   * The maximum wait in milliseconds, after which the call fails with `wait-timeout`. With 0 it fails with `held`
   * instead of waiting. By default there is no limit.
   */
  wait?: number;
}

/** @internal A request for a lock, a set or a leadership. */
export interface Claim<Grant, G extends Guard> {
  /** The names that it uses in its session, each with its kind. */
  names: readonly string[];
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
  const end = now() + wait;
  // A wait that is used up still asks once, and its refusal is a timeout.
  const left = () => (wait === 0 ? 0 : Math.max(Math.min(end - now(), MAX_WAIT), 1));
  for (;;) {
    const outlastsRequest = end - now() > MAX_WAIT;
    const slot = await pool.reserve(claim.names, left(), signal);
    if (!slot && outlastsRequest) continue;
    if (!slot) throw notGranted(wait, `other tasks of this process hold or wait for ${claim.names.join(", ")}`);
    await opened(slot, signal);
    try {
      return await request(slot, claim, left(), signal);
    } catch (error) {
      // The client undoes whatever an aborted request has done, so its outcome is not unknown.
      signal?.throwIfAborted();
      if (hasCode(error, "closed")) throw error;
      const sessionLost = slot.session.signal.aborted && !pool.explicit;
      if (!sessionLost && !(outlastsRequest && hasCode(error, "wait-timeout"))) throw error;
    }
  }
}

/** @internal Waits until the slot's session is open, and frees the slot if that fails. */
export async function opened({ session, free }: Slot, signal: AbortSignal | undefined): Promise<void> {
  try {
    if (!session.id) await abortable(session.opened, signal);
  } catch (error) {
    free();
    throw error;
  }
}

/** Sends one request. The slot passes to the guard, or is freed when the cluster has nothing left of the request. */
async function request<Grant, G extends Guard>(
  slot: Slot,
  claim: Claim<Grant, G>,
  wait: number,
  signal: AbortSignal | undefined,
): Promise<G> {
  const { session } = slot;
  const { path } = claim;
  const body = { ...claim.body, sessionId: session.id, wait: duration(wait), ...session.number() };
  const finish = () => {
    session.forget(body.seq);
    slot.free();
  };
  let guard: G;
  try {
    const timeout = wait + 2 * GIVE_UP;
    const reply = await session.send<Grant>({ method: "POST", path, body, signal, timeout, waits: wait > 0 });
    guard = claim.guard(slot, reply, wait);
    session.forget(body.seq);
  } catch (error) {
    // Rule 6: the request may be in the queue, granted, or still on its way.
    if (isRefusal(error)) finish();
    else session.send({ method: "POST", path, body: { ...body, cancel: true }, ...PERSISTENT }).then(finish, finish);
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
