/**
 * The steps of a run of a scheduled job, which RULES.md describes.
 *
 * @module
 */

import { pause, within } from "./abort.js";
import { hasCode, messageOf } from "./errors.js";
import { captureContext } from "./events.js";
import type { Lock } from "./locks.js";
import { route } from "./paths.js";
import type { Pool } from "./pool.js";
import { Queue } from "./queue.js";
import { backoff, duration, now } from "./time.js";
import { GIVE_UP, type Transport } from "./transport.js";
import { eagerly, runGuarded } from "./work.js";

/**
 * The limit for the jobs between their claims and their callbacks. So a burst queues in the process, where it cannot time
 * out, and a process that is killed takes few jobs with it.
 */
const MAX_STARTS = 64;
/** The longest pause between two attempts to claim a job that another host is starting. */
const MAX_CLAIM_PAUSE = 1000;
/** The limit for the retries of the report of a run's end. Without the report, the run counts as lost. */
const REPORT_TIMEOUT = 60_000;

/** The options of {@link Locks.once}, in milliseconds. */
export interface OnceOptions {
  /** The minimum time since the start of the last run. Choose it a little shorter than the job's period. */
  atLeast: number;
  /** The lock is lost after this time, so that a run that hangs does not stop all later ones. */
  atMost?: number;
}

/** How a run has ended. */
export type RunOutcome = "succeeded" | "failed" | "timed-out" | "lost";

/** The holder of a job's lock. */
interface Runner {
  readonly transport: Transport;
  readonly name: string;
  readonly lockId: string;
}

/** @internal Runs the jobs of one pool. */
export class Jobs {
  readonly #pool: Pool;
  readonly #waitingStarts = new Queue<() => void>();
  #starts = 0;

  constructor(pool: Pool) {
    this.#pool = pool;
  }

  /** Tells whether the job ran here. `claim` tries to take the job and its lock. */
  async run(
    name: string,
    { atLeast, atMost }: OnceOptions,
    claim: () => Promise<Lock>,
    callback: (lock: Lock) => unknown,
  ): Promise<boolean> {
    const { transport } = this.#pool;
    let ran: { outcome: RunOutcome; duration: number } | undefined;
    try {
      const { lock, claimedAt, endTurn } = await this.#claim(claim);
      const runner = { transport, name, lockId: lock.id };
      // All of this is guarded work, so `close` waits for the report.
      await runGuarded(lock, async () => {
        try {
          await startRun(runner, atLeast).finally(endTurn);
          this.#pool.signal.throwIfAborted();
          lock.check();
        } catch (error) {
          if (!hasCode(error, "skipped")) await finishRun(runner, "not-started");
          throw error;
        }
        tell(runner, "confirm").catch(() => {});
        let succeeded = false;
        try {
          await eagerly(callback(lock));
          succeeded = true;
        } finally {
          const took = now() - claimedAt;
          ran = { outcome: outcomeOf(lock, succeeded, took, atMost), duration: took };
          await finishRun(runner, ran.outcome);
        }
      }).finally(endTurn);
      return true;
    } catch (error) {
      if (ran || !hasCode(error, "held", "skipped")) throw error;
      transport.report?.({ kind: "skipped", name, reason: messageOf(error) }, captureContext());
      return false;
    } finally {
      if (ran) transport.report?.({ kind: "ran", name, ...ran }, captureContext());
    }
  }

  /** Waits while another host is starting the job. The caller must end the turn of a claim that is granted. */
  async #claim(claim: () => Promise<Lock>): Promise<{ lock: Lock; claimedAt: number; endTurn: () => void }> {
    for (let refusals = 0; ; refusals++) {
      const endTurn = await this.#takeTurn();
      try {
        return { claimedAt: now(), lock: await claim(), endTurn };
      } catch (error) {
        endTurn();
        if (!hasCode(error, "starting")) throw error;
      }
      await pause(backoff(refusals, MAX_CLAIM_PAUSE), this.#pool.signal);
    }
  }

  /** Returns a function that ends the turn. Calling it again does nothing. */
  async #takeTurn(): Promise<() => void> {
    if (this.#starts++ >= MAX_STARTS) {
      await new Promise<void>((resolve) => {
        const leave = this.#waitingStarts.add(() => {
          leave();
          resolve();
        });
      });
    }
    let hasEnded = false;
    return () => {
      if (hasEnded) return;
      hasEnded = true;
      this.#starts--;
      this.#waitingStarts.first?.();
    };
  }
}

/** Has the cluster record the run. Fails with `skipped` if no run is due. */
function startRun({ transport, name, lockId }: Runner, atLeast: number): Promise<unknown> {
  return transport.change("POST", route`/jobs/${name}/start`, { body: { lockId, atLeast: duration(atLeast) } });
}

function outcomeOf(lock: Lock, succeeded: boolean, took: number, atMost: number | undefined): RunOutcome {
  if (lock.state !== "lost" || !lock.interrupted) return succeeded ? "succeeded" : "failed";
  // A guard gives up 1 % of its lease.
  if (atMost && took >= 0.98 * atMost) return "timed-out";
  // `close` keeps the lock until the callback has settled.
  return succeeded && lock.lostByClose ? "succeeded" : "lost";
}

/** Never fails. Without a prompt answer, the report goes on in the background. */
async function finishRun(runner: Runner, outcome: RunOutcome | "not-started"): Promise<void> {
  const report = tell(runner, "finish", outcome);
  await within(report, { timeout: GIVE_UP }, () => undefined).catch(() => {});
}

/** Sends an idempotent call about the run, also while the client closes. */
function tell({ transport, name, lockId }: Runner, step: "confirm" | "finish", outcome?: string): Promise<unknown> {
  const options = { retry: "persistent", timeout: REPORT_TIMEOUT, ending: true, background: true } as const;
  return transport.send({ method: "POST", path: route`/jobs/${name}/${step}`, body: { lockId, outcome }, ...options });
}
