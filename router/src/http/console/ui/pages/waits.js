// The graph of who waits for whom.

import { h } from "../lib/dom.js";
import { count, number } from "../lib/format.js";
import { href, query } from "../lib/routes.js";
import { poll } from "../lib/store.js";
import { hasCycle, waitTrees } from "../lib/wait-graph.js";
import { empty, footnote, heading, loaded, scrollable, sheet } from "../parts/layout.js";
import { filter } from "../parts/lists.js";
import { client, link, quiet, since, status } from "../parts/text.js";

/** @typedef {import("../lib/wait-graph.js").Vertex} Vertex */

/** Maximum number of locks that are read. */
const LOCKS = 500;
/** Maximum number of trees that are drawn. */
const TREES = 30;
/** Maximum number of waiters of one lock that are drawn although nobody waits for them. */
const LEAVES = 3;

/** @param {Route} route */
export function waitsPage({ params }) {
  /** @type {Resource<Api.Locks>} */
  const list = poll(`/locks${query({ held: "false", prefix: params.get("prefix"), limit: LOCKS })}`);
  const summary = quiet("Each client waits for the lock before it, and holds the locks after it.");
  return [heading("Wait graph", summary, filter("prefix", "Filter locks by prefix")), sheet(loaded(list, graph))];
}

/** @param {Api.Locks} page */
function graph({ locks, next }) {
  if (locks.length === 0) return empty("Nobody is waiting for a lock.");
  const trees = waitTrees(locks);
  const cycle = "Possible deadlock: these clients wait for each other until one of them releases or gives up.";
  const drawings = trees
    .slice(0, TREES)
    .map((tree) =>
      h(
        "div",
        { class: "wait-tree", "data-key": keyOf(tree) },
        hasCycle(tree) && h("p", {}, status("bad", cycle)),
        h("ul", {}, branch(tree)),
      ),
    );
  return [
    scrollable("Wait graph", drawings),
    trees.length > TREES && footnote(`${count(trees.length - TREES, "smaller tree")} not shown. Filter to see more.`),
    next !== null && footnote(`The graph has only the first ${LOCKS} locks with waiters. Filter to see others.`),
  ];
}

/**
 * @param {Vertex} vertex
 * @returns {Child}
 */
function branch(vertex) {
  const { lock, children, isRepeat, inCycle } = vertex;
  const shown = children.filter(
    (child, index) => !lock || index < LEAVES || child.isRepeat || child.children.length > 0,
  );
  const hidden = lock && !isRepeat ? lock.queueLength - shown.length : 0;
  const more =
    lock && hidden > 0 && h("a", { class: "more", href: href("locks", lock.lockName) }, `${number(hidden)} more`);
  const kinds = ["vertex", lock ? "lock" : "session", isRepeat && "repeat", inCycle && "cycle"];
  return h(
    "li",
    { "data-key": keyOf(vertex) },
    h("div", { class: kinds.filter(Boolean).join(" ") }, label(vertex)),
    shown.length > 0 && h("ul", {}, shown.map(branch), more && h("li", {}, more)),
  );
}

/** @param {Vertex} vertex */
function label({ lock, party, isRepeat, inCycle, waits }) {
  const repeat = isRepeat && (inCycle ? "closes the cycle" : "also drawn elsewhere");
  if (lock) {
    const [holder] = lock.holders;
    return [
      link("locks", lock.lockName),
      quiet(repeat || (holder ? ["held for ", since(holder.acquiredAt)] : "not held")),
    ];
  }
  if (!party) return null;
  const state =
    "waitingSince" in party
      ? ["waiting for ", since(party.waitingSince)]
      : waits > 0
        ? `blocks ${count(waits, "request")}`
        : "shares it";
  return [client(party), quiet(repeat || state)];
}

/** @param {Vertex} vertex */
function keyOf({ lock, party }) {
  return lock?.lockName ?? party?.sessionId;
}
