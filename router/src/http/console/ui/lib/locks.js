// Finds the holders of a lock, its waiters, and the sessions that block them.
//
// A document names only the first holders and waiters of a lock. So for a crowded lock, an answer can be null: unknown.

import { poll } from "./store.js";

/**
 * @param {Api.Lock} lock
 * @param {string} sessionId
 */
function holds({ holders, holderCount }, sessionId) {
  return has(holders, holderCount, sessionId);
}

/**
 * A session that upgrades a lock both holds it and waits for it.
 * @param {Api.Lock} lock
 * @param {string} sessionId
 */
function awaits({ queue, queueLength }, sessionId) {
  return has(queue, queueLength, sessionId);
}

/**
 * Sorts the locks that the cluster lists for a session, each of which it holds or waits for.
 * @param {Api.Lock[]} locks
 * @param {string} sessionId
 */
export function byRelation(locks, sessionId) {
  const isHeld = (/** @type {Api.Lock} */ lock) =>
    holds(lock, sessionId) ?? (awaits(lock, sessionId) === false || null);
  return {
    held: locks.filter((lock) => isHeld(lock) === true),
    awaited: locks.filter((lock) => awaits(lock, sessionId) === true || isHeld(lock) === false),
    unclear: locks.filter((lock) => isHeld(lock) === null),
  };
}

/**
 * The gateway's search through all waits.
 * @returns {Resource<Api.Waits>}
 */
export function pollWaits() {
  return poll("/console/waits", { everyMs: 2000 });
}

/**
 * The holders of a lock, followed by the grant above or below it that blocks its waiters, if there is one.
 * @param {Api.Lock} lock
 * @returns {Api.Blocker[]}
 */
export function blockersOf(lock) {
  const obstacle = obstacleOf(lock);
  return [...lock.holders.map((holder) => ({ ...holder, lockName: lock.lockName })), ...(obstacle ? [obstacle] : [])];
}

/** @param {Api.Lock} lock */
export function obstacleOf({ lockName, queue }) {
  return queue[0]?.hierarchy ? pollWaits().data?.obstacles.find(({ awaited }) => awaited === lockName) : undefined;
}

/**
 * @param {Api.Party[]} named
 * @param {number} total
 * @param {string} sessionId
 */
function has(named, total, sessionId) {
  return named.some((party) => party.sessionId === sessionId) || (named.length < total ? null : false);
}
