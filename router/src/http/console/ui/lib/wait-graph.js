// Arranges waits as trees. The children of a session are the contended locks that it holds, and the children of a lock
// are its waiters. So a root is what everything below it waits for.

/**
 * @typedef {object} Vertex
 * @property {Api.Lock} [lock] Set for a lock.
 * @property {Api.Holder | Api.Waiter} [party] Set for a session: its wait for the parent, or a grant if it is a root.
 * @property {Vertex[]} children
 * @property {boolean} isRepeat It is drawn elsewhere with its children.
 * @property {boolean} inCycle
 * @property {number} waits The number of waits below it.
 */

/**
 * @param {Api.Lock[]} locks The locks that have waiters.
 * @returns {Vertex[]} Cycles come first, then the trees with the most waits.
 */
export function waitTrees(locks) {
  const grants = locks.flatMap((lock) => lock.holders.map((holder) => ({ lock, holder })));
  const grantsBySession = Map.groupBy(grants, (grant) => grant.holder.sessionId);
  const waiting = new Set(locks.flatMap((lock) => lock.queue.map((waiter) => waiter.sessionId)));
  /** @type {Set<Api.Lock | string>} */
  const drawn = new Set();
  /** @type {{id: Api.Lock | string, vertex: Vertex}[]} */
  const path = [];

  /**
   * @param {Api.Lock | string} id
   * @param {Pick<Vertex, "lock" | "party">} subject
   * @param {() => Vertex[]} children
   */
  function visit(id, subject, children) {
    /** @type {Vertex} */
    const vertex = { ...subject, children: [], isRepeat: drawn.has(id), inCycle: false, waits: 0 };
    const start = path.findIndex((step) => step.id === id);
    // A session that holds a lock and waits for the same one is converting it, which is no cycle.
    if (start >= 0 && path.length - start > 2) {
      for (const member of [vertex, ...path.slice(start).map((step) => step.vertex)]) member.inCycle = true;
    }
    if (vertex.isRepeat) return vertex;
    drawn.add(id);
    path.push({ id, vertex });
    vertex.children = children();
    path.pop();
    vertex.waits = vertex.children.reduce((sum, child) => sum + child.waits, subject.lock?.queueLength ?? 0);
    return vertex;
  }

  /** @type {(lock: Api.Lock) => Vertex} */
  const visitLock = (lock) => visit(lock, { lock }, () => lock.queue.map(visitSession));

  /** @type {(party: Api.Holder | Api.Waiter) => Vertex} */
  const visitSession = (party) => {
    const held = grantsBySession.get(party.sessionId) ?? [];
    const vertex = visit(party.sessionId, { party }, () => held.map((grant) => visitLock(grant.lock)));
    // A session that blocks nobody is complete wherever it appears.
    vertex.isRepeat &&= held.length > 0;
    return vertex;
  };

  const holders = [...grantsBySession.values()].flatMap((own) => own.slice(0, 1).map((grant) => grant.holder));
  const roots = [
    ...holders.filter((holder) => !waiting.has(holder.sessionId)).map(visitSession),
    ...locks.filter((lock) => lock.holders.length === 0).map(visitLock),
  ];
  // The holders that no root has reached are in a cycle, or wait for one. A tree is complete if it starts in the cycle.
  for (const holder of holders) {
    if (!drawn.has(holder.sessionId)) roots.push(visitSession(upstream(holder, locks)));
  }
  return roots.sort((a, b) => Number(hasCycle(b)) - Number(hasCycle(a)) || b.waits - a.waits);
}

/**
 * @param {Vertex} vertex
 * @returns {boolean}
 */
export function hasCycle(vertex) {
  return vertex.inCycle || vertex.children.some(hasCycle);
}

/**
 * Follows the waits of a session until they come back to a session on the way.
 * @param {Api.Holder} start
 * @param {Api.Lock[]} locks
 */
function upstream(start, locks) {
  const seen = new Set();
  let holder = start;
  while (!seen.has(holder.sessionId)) {
    const { sessionId } = holder;
    seen.add(sessionId);
    holder = locks.find((lock) => lock.queue.some((waiter) => waiter.sessionId === sessionId))?.holders[0] ?? holder;
  }
  return holder;
}
