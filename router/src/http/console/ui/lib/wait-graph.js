// Arranges waits as trees. The children of a session are the contended locks that it blocks, and the children of a lock
// are its waiters. So a root is what everything below it waits for.
//
// The trees only draw the first holders and waiters of each lock. The gateway finds the deadlocks.

import { blockersOf } from "./locks.js";

/**
 * @typedef {object} Vertex
 * @property {Api.Lock} [lock] Set for a lock.
 * @property {Api.Blocker | Api.Waiter} [party] Set for a session: its wait for the parent, or a grant if it is a root.
 * @property {Vertex[]} children
 * @property {boolean} isRepeat It is drawn elsewhere with its children.
 * @property {number} waits The number of waits below it.
 */

/**
 * @param {Api.Lock[]} locks The locks that have waiters.
 * @returns {Vertex[]} The trees with the most waits come first.
 */
export function waitTrees(locks) {
  const grants = locks.flatMap((lock) => blockersOf(lock).map((holder) => ({ lock, holder })));
  const grantsBySession = Map.groupBy(grants, (grant) => grant.holder.sessionId);
  const waiting = new Set(locks.flatMap((lock) => lock.queue.map((waiter) => waiter.sessionId)));
  /** @type {Set<Api.Lock | string>} */
  const drawn = new Set();

  /**
   * @param {Api.Lock | string} id
   * @param {Pick<Vertex, "lock" | "party">} subject
   * @param {() => Vertex[]} children
   */
  function visit(id, subject, children) {
    /** @type {Vertex} */
    const vertex = { ...subject, children: [], isRepeat: drawn.has(id), waits: 0 };
    if (vertex.isRepeat) return vertex;
    drawn.add(id);
    vertex.children = children();
    vertex.waits = vertex.children.reduce((sum, child) => sum + child.waits, subject.lock?.queueLength ?? 0);
    return vertex;
  }

  /** @type {(lock: Api.Lock) => Vertex} */
  const visitLock = (lock) => visit(lock, { lock }, () => lock.queue.map(visitSession));

  /** @type {(party: Api.Blocker | Api.Waiter) => Vertex} */
  const visitSession = (party) => {
    const blocked = [...new Set(grantsBySession.get(party.sessionId)?.map((grant) => grant.lock))];
    const vertex = visit(party.sessionId, { party }, () => blocked.map(visitLock));
    // A session that blocks nobody is complete wherever it appears.
    vertex.isRepeat &&= blocked.length > 0;
    return vertex;
  };

  const holders = [...grantsBySession.values()].flatMap((own) => own.slice(0, 1).map((grant) => grant.holder));
  const roots = [
    ...holders.filter((holder) => !waiting.has(holder.sessionId)).map(visitSession),
    ...locks.filter((lock) => blockersOf(lock).length === 0).map(visitLock),
  ];
  // The holders that no root has reached are in a loop, or wait for one. A tree is complete if it starts in the loop.
  for (const holder of holders) {
    if (!drawn.has(holder.sessionId)) roots.push(visitSession(upstream(holder, locks)));
  }
  return roots.sort((a, b) => b.waits - a.waits);
}

/**
 * Follows the waits of a session until they come back to a session on the way.
 * @param {Api.Blocker} start
 * @param {Api.Lock[]} locks
 */
function upstream(start, locks) {
  const seen = new Set();
  let holder = start;
  while (!seen.has(holder.sessionId)) {
    const { sessionId } = holder;
    seen.add(sessionId);
    const awaited = locks.find((lock) => lock.queue.some((waiter) => waiter.sessionId === sessionId));
    holder = (awaited && blockersOf(awaited)[0]) ?? holder;
  }
  return holder;
}
