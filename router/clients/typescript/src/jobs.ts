/**
 * The calls that start and finish a run of a scheduled job.
 *
 * @module
 */

import { hasCode, ignore } from "./errors.js";
import { route } from "./paths.js";
import { duration } from "./time.js";
import { GIVE_UP, type Transport } from "./transport.js";

export const MIN_LEASE = 100;

/** The options of {@link Locks.once}, in milliseconds. */
export interface OnceOptions {
  /** The minimum time since the start of the last run. Choose it a little shorter than the job's period. */
  atLeast: number;
  /** The lock is lost after this time, so that a run that hangs does not stop all later ones. */
  atMost?: number;
}

/** How a run has ended. */
export type RunOutcome = "succeeded" | "failed" | "timed-out" | "lost";

/** @internal The holder of a job's lock. */
export interface Runner {
  readonly transport: Transport;
  readonly name: string;
  readonly lockId: string;
  readonly clientId: string;
  readonly ttl: number;
}

/** @internal Fails with `skipped` or `held` if no run is due. */
export async function startRun(runner: Runner, atLeast: number): Promise<void> {
  const { transport, name, lockId } = runner;
  try {
    await transport.change("POST", route`/jobs/${name}/start`, { lockId, atLeast: duration(atLeast) });
  } catch (error) {
    if (!hasCode(error, "unknown-path")) throw error;
    await startByLockDelay(runner, atLeast);
  }
}

/** @internal Never fails: without the report, the run counts as lost. */
export async function finishRun({ transport, name, lockId }: Runner, outcome: RunOutcome): Promise<void> {
  await transport
    .change("POST", route`/jobs/${name}/finish`, { lockId, outcome }, { timeout: GIVE_UP })
    .catch(() => {});
}

/**
 * For gateways up to 0.4.0: takes a lock that expires at once and leaves a lock delay. Its session is left to expire,
 * because closing it could count as a release.
 */
async function startByLockDelay({ transport, name, clientId, ttl }: Runner, atLeast: number): Promise<void> {
  const { sessionId } = await transport.change<{ sessionId: string }>("POST", "/sessions", {
    clientId,
    ttl: duration(ttl),
  });
  const body = { sessionId, timeout: duration(MIN_LEASE), lockDelay: duration(atLeast) };
  // The retry of a granted request finds it expired.
  await transport.change("POST", route`/locks/${`${name}:once`}/acquire`, body).catch(ignore("expired"));
}
