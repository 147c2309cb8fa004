/**
 * Finds a request that would wait for a lock of its own caller (rule 7).
 *
 * Only a guard with a callback has an owner: the asynchronous context of that callback. Any other guard may have been
 * handed to another task, which will release it.
 *
 * @module
 */

import { WardlockError } from "./errors.js";
import type { LockMode } from "./locks.js";
import type { Pool } from "./pool.js";
import { guardsOfCaller } from "./work.js";

/** @internal One name that a guard holds, or that a request asks for. */
export interface Hold {
  readonly kind: "lock" | "election";
  readonly name: string;
  readonly mode: LockMode;
  readonly permits?: number;
  readonly hierarchy?: boolean;
}

const COMPATIBLE: Record<LockMode, readonly LockMode[]> = {
  "intent-shared": ["intent-shared", "intent-exclusive", "shared", "shared-intent-exclusive"],
  "intent-exclusive": ["intent-shared", "intent-exclusive"],
  shared: ["intent-shared", "shared"],
  "shared-intent-exclusive": ["intent-shared"],
  exclusive: [],
  semaphore: ["semaphore"],
};

/** @internal Throws `already-held` if the cluster could grant the request only after its caller has returned. */
export function checkNotHeld(pool: Pool, request: readonly Hold[]): void {
  const guards = guardsOfCaller().filter((guard) => guard.transport === pool.transport && guard.state !== "lost");
  if (guards.length === 0) return;
  const inSameSession = guards.filter((guard) => guard.isIn(pool.explicit)).flatMap(({ holds }) => holds);
  const elsewhere = guards.filter((guard) => !guard.isIn(pool.explicit)).flatMap(({ holds }) => holds);
  for (const wanted of request) {
    // A session uses a name only once, and its other locks never make it wait.
    const held = inSameSession.find((own) => isSameName(own, wanted)) ?? findObstacle(elsewhere, wanted);
    if (!held) continue;
    const [asked, own] = [wanted.name, held.name].map((name) => JSON.stringify(name));
    throw new WardlockError(
      "already-held",
      `the request for ${asked} would wait for its own caller, which holds ${own}`,
    );
  }
}

function findObstacle(holds: Hold[], wanted: Hold): Hold | undefined {
  const permits = holds.filter((held) => isSameName(held, wanted) && held.mode === "semaphore");
  const isFull = [wanted, ...permits].some((hold) => permits.length >= (hold.permits ?? Number.POSITIVE_INFINITY));
  return holds.find((held) => conflicts(held, wanted)) ?? (isFull ? permits[0] : undefined);
}

function conflicts(held: Hold, wanted: Hold): boolean {
  if (isSameName(held, wanted)) return !COMPATIBLE[held.mode].includes(wanted.mode);
  if (isAbove(held, wanted)) return !COMPATIBLE[held.mode].includes(intentOf(wanted));
  return isAbove(wanted, held) && !COMPATIBLE[intentOf(held)].includes(wanted.mode);
}

function isSameName(a: Hold, b: Hold): boolean {
  return a.kind === b.kind && a.name === b.name;
}

function isAbove(upper: Hold, lower: Hold): boolean {
  return Boolean(upper.hierarchy && lower.hierarchy) && lower.name.startsWith(`${upper.name}/`);
}

/** Returns the mode in which a lock of a hierarchy holds the names above it. */
function intentOf({ mode }: Hold): LockMode {
  return mode === "shared" || mode === "intent-shared" ? "intent-shared" : "intent-exclusive";
}
