// The graph of who waits for whom.

import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { href } from "../lib/routes.js";
import { LOCKS, list } from "../lib/scan.js";
import { hasCycle, waitTrees } from "../lib/wait-graph.js";
import { footnote, heading, loaded, scrollable, sheet } from "../parts/layout.js";
import { emptyList, listParams, nameFilter, searchLimit } from "../parts/lists.js";
import { client, link, quiet, since, status } from "../parts/text.js";

/** @typedef {import("../lib/wait-graph.js").Vertex} Vertex */

/** Maximum number of locks that are read. */
const MAX_LOCKS = 500;
/** Maximum number of trees that are drawn. */
const TREES = 30;
/** Maximum number of waiters of one lock that are drawn although nobody waits for them. */
const LEAVES = 3;

export function waitsPage() {
  const locks = list(LOCKS, { held: "false", ...listParams(), limit: MAX_LOCKS });
  const summary = quiet("Each client waits for the lock before it, and holds the locks after it.");
  return [heading("Wait graph", summary, nameFilter()), sheet(loaded(locks, graph))];
}

/** @param {Rows<Api.Lock>} page */
function graph(page) {
  const { rows: locks, next } = page;
  if (locks.length === 0) return searchLimit(page, "contended lock") || emptyList("contended locks");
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
    next !== null &&
      footnote(`The graph has only the first ${count(locks.length, "lock")} with waiters. Filter to see others.`),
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
    lock && hidden > 0 && h("a", { class: "more", href: href("locks", lock.lockName) }, count(hidden, "more waiter"));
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
