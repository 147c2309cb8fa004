/**
 * Decides when an acquire goes to the cluster, and in which session (rule 7).
 *
 * A session can hold or wait for a name only once. So each acquire reserves its names in a session that does not use
 * them, and two tasks of one process meet in the cluster's queue like any two clients. An explicit session is a pool
 * of one that is never replaced.
 *
 * 1. A name has at most 16 unanswered acquires. If all of them may wait, one try goes beside them. So does a
 *    wait whose priority is higher than all of theirs.
 * 2. Only the cluster knows whether a permit is free, so a wait that runs out in the local queue becomes a try.
 * 3. No code of the user runs inside the pool, except when it closes.
 *
 * @module
 */

import { onAbort } from "./abort.js";
import { BusyMap } from "./busy-map.js";
import type { Ending } from "./ending.js";
import { WardlockError } from "./errors.js";
import { Queue } from "./queue.js";
import { LiveSession, type SessionSpec } from "./session.js";
import { Sessions } from "./sessions.js";
import { afterReading, now } from "./time.js";
import type { Transport } from "./transport.js";

const MAX_UNANSWERED = 16;
/** The cluster's limit of locks, waits and instances of a session in one shard. */
const MAX_EXPLICIT_NAMES = 10_000;

/** What an acquire asks for. */
export interface Demand {
  /** The names that it uses in its session, each with its kind. */
  readonly names: readonly string[];
  /**
   * The root of its hierarchy. The locks of one session do not wait for each other there, so a lane takes only one for
   * each root. A root has no queue, or the waiters of one name would hold up those of all others.
   */
  readonly root?: string;
  /** Tries with equal terms get the same answer at the same moment. */
  readonly terms?: string;
  readonly priority?: number;
}

/** Names that are reserved in a session. */
export interface Slot {
  readonly session: LiveSession;
  /** Notes an answer of the cluster, and makes way for the next acquire of these names. */
  answered(): void;
  /** Has the names count as stalled after `delay`, unless the cluster answers an acquire of them. */
  stall(delay: number): void;
  /** Passes the refusal of a try on to the equal ones that were already queued when it got its slot. */
  refused(): void;
  /** Frees the names. Call it once, when the cluster has no grant and no wait for them. */
  free(isAnswered?: boolean): void;
}

interface Waiter {
  readonly demand: Demand;
  readonly resolve: (slot: Slot | undefined) => void;
  readonly reject: (error: unknown) => void;
  isTry: boolean;
  /** Tells whether the waiter became a try before or after another one got its slot. */
  tryNumber: number;
  leaveQueue?: () => void;
}

/** The acquires of one name. */
class Usage {
  /** The lanes in which a session uses the name. */
  readonly lanes = new Set<number>();
  readonly freedLanes: number[] = [];
  readonly waits = new Queue<Waiter>();
  readonly tries = new Queue<Waiter>();
  /** The priority of each acquire that has no answer yet. */
  readonly unanswered: number[] = [];
  unansweredTries = 0;
  /** From this time on, the queue waits for the cluster, and not for a holder. */
  stalledAt = Number.POSITIVE_INFINITY;
}

export class Pool {
  readonly transport: Transport;
  readonly clientId: string;
  /** The only session, if the pool is an explicit one. */
  readonly explicit: LiveSession | undefined;
  readonly #sessions: Sessions;
  readonly #usages = new BusyMap<string, Usage>();
  /** Has those that wait because the explicit session is full. */
  readonly #full = new Usage();
  #tries = 0;
  readonly #closing = new AbortController();

  constructor(transport: Transport, spec: SessionSpec, kind: "shared" | "explicit") {
    this.transport = transport;
    this.clientId = spec.clientId;
    this.#sessions = new Sessions(transport, spec);
    this.explicit = kind === "explicit" ? new LiveSession(transport, spec) : undefined;
    onAbort(this.explicit?.signal, (reason) => this.#refuse(reason));
  }

  /** Aborts when the pool is closed, or when its explicit session is lost. */
  get signal(): AbortSignal {
    return this.#closing.signal;
  }

  /**
   * Reserves names in a session, which may still be opening. Returns nothing if they are known to be held after `wait`,
   * and fails after `timeout`.
   */
  reserve(demand: Demand, wait: number, timeout: number, signal?: AbortSignal): Slot | Promise<Slot | undefined> {
    // After a blocked event loop, the session may be past its deadline before its timer has run.
    this.explicit?.state();
    this.signal.throwIfAborted();
    signal?.throwIfAborted();
    const isTry = wait <= 0;
    if (!this.#obstacle(demand, isTry)) return this.#take(demand, isTry);

    return new Promise((resolve, reject) => {
      const end = now() + timeout;
      const timeOut = () => waiter.reject(this.transport.timeoutError());
      const stopWaiting = () => {
        waiter.isTry = true;
        waiter.tryNumber = ++this.#tries;
        stopTimer = afterReading(end - now(), timeOut);
        this.#place(waiter);
      };
      let stopTimer = isTry ? afterReading(timeout, timeOut) : afterReading(wait, stopWaiting);
      const unsubscribe = onAbort(signal, (reason) => waiter.reject(reason));
      const leave =
        <T>(settle: (outcome: T) => void) =>
        (outcome: T) => {
          waiter.leaveQueue?.();
          stopTimer();
          unsubscribe();
          settle(outcome);
        };
      const tryNumber = ++this.#tries;
      const waiter: Waiter = { demand, tryNumber, isTry, resolve: leave(resolve), reject: leave(reject) };
      this.#place(waiter);
    });
  }

  /** Whether an acquire of these names queues for want of the cluster's service, rather than behind a holder. */
  isStalled({ names }: Demand): boolean {
    const stalledAt = (name: string) => this.#usages.get(name)?.stalledAt ?? Number.POSITIVE_INFINITY;
    return !this.transport.isConnected || names.some((name) => now() >= stalledAt(name));
  }

  /** Marks all guards as lost, and returns the endings of the sessions (rule 9). */
  close(reason: WardlockError): Ending[] {
    this.#refuse(reason);
    return (this.explicit ?? this.#sessions).close(reason);
  }

  #refuse(reason: unknown): void {
    this.#closing.abort(reason);
    for (const { waits, tries } of [...this.#usages.values(), this.#full]) {
      for (const waiter of [...waits, ...tries]) waiter.reject(reason);
    }
  }

  /** Returns the place at which an acquire must queue, if any. */
  #obstacle({ names, priority = 0 }: Demand, isTry: boolean): Usage | undefined {
    for (const name of names) {
      const usage = this.#usages.get(name);
      if (!usage) continue;
      if (this.explicit ? usage.lanes.size > 0 : isBusy(usage, priority, isTry)) return usage;
    }
    return this.explicit && this.explicit.nameCount + names.length > MAX_EXPLICIT_NAMES ? this.#full : undefined;
  }

  /** Gives a waiter its slot, or moves it to the queue in which it belongs. */
  #place(waiter: Waiter): void {
    const { demand, isTry } = waiter;
    const obstacle = this.#obstacle(demand, isTry);
    if (!obstacle) waiter.resolve(this.#take(demand, isTry));
    else if (isTry && this.explicit) {
      if (obstacle === this.#full)
        waiter.reject(new WardlockError("unavailable", "the session has too many names in use"));
      else if (this.isStalled(demand)) waiter.reject(this.transport.timeoutError());
      else waiter.resolve(undefined);
    } else {
      waiter.leaveQueue?.();
      waiter.leaveQueue = isTry ? obstacle.tries.add(waiter) : obstacle.waits.add(waiter, demand.priority);
    }
  }

  #serve(usage: Usage): void {
    if (!usage.waits.first && !usage.tries.first) return;
    for (const queue of [usage.waits, usage.tries]) {
      while (queue.first && this.#obstacle(queue.first.demand, queue.first.isTry) !== usage) this.#place(queue.first);
    }
  }

  #take({ names: own, root, terms, priority = 0 }: Demand, isTry: boolean): Slot {
    const names = root === undefined || this.explicit ? own : [root, ...own];
    const usages = names.map((name) => {
      const usage = this.#usages.get(name) ?? new Usage();
      this.#usages.set(name, usage);
      return usage;
    });
    const lane = freeLane(usages);
    const session = this.explicit ?? this.#sessions.take(lane);
    const lastTry = this.#tries;
    session.nameCount += names.length;
    for (const usage of usages) {
      usage.lanes.add(lane);
      usage.unanswered.push(priority);
      if (isTry) usage.unansweredTries++;
    }

    let hasTurn = true;
    const endTurn = () => {
      for (const usage of hasTurn ? usages : []) {
        usage.unanswered.splice(usage.unanswered.indexOf(priority), 1);
        if (isTry) usage.unansweredTries--;
      }
      hasTurn = false;
      for (const usage of usages) this.#serve(usage);
    };
    const answered = () => {
      for (const usage of usages) usage.stalledAt = Number.POSITIVE_INFINITY;
      endTurn();
    };
    const stall = (delay: number) => {
      for (const usage of usages) usage.stalledAt = Math.min(usage.stalledAt, now() + delay);
    };
    const refused = () => {
      for (const { tries } of isTry ? usages : []) {
        for (const waiter of tries) {
          if (waiter.tryNumber <= lastTry && waiter.demand.terms === terms) waiter.resolve(undefined);
        }
      }
    };
    const free = (isAnswered = false) => {
      session.nameCount -= names.length;
      this.#sessions.giveBack(lane, session);
      for (const usage of usages) usage.lanes.delete(lane);
      usages[0]?.freedLanes.push(lane);
      if (isAnswered) answered();
      else endTurn();
      if (this.explicit) this.#serve(this.#full);
      for (const name of names) if (this.#usages.get(name)?.lanes.size === 0) this.#usages.delete(name);
    };
    return { session, answered, stall, refused, free };
  }
}

function isBusy({ unanswered, unansweredTries }: Usage, priority: number, isTry: boolean): boolean {
  if (unanswered.length < MAX_UNANSWERED) return false;
  return isTry ? unansweredTries > 0 : unanswered.some((other) => other >= priority);
}

/** Returns a lane that has none of these names. The first guess is wrong only where sets are involved. */
function freeLane(usages: Usage[]): number {
  const isUsed = (lane: number) => usages.some((usage) => usage.lanes.has(lane));
  let lane = usages[0]?.freedLanes.pop() ?? usages[0]?.lanes.size ?? 0;
  for (let next = 0; isUsed(lane); next++) lane = next;
  return lane;
}
