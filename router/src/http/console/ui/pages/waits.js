// The graph of who waits for whom.

import { mayReadAllLocks } from "../lib/access.js";
import { h } from "../lib/dom.js";
import { count, portion } from "../lib/format.js";
import { blockersOf, pollWaits } from "../lib/locks.js";
import { href } from "../lib/routes.js";
import { LOCKS, list } from "../lib/scan.js";
import { waitTrees } from "../lib/wait-graph.js";
import { footnote, heading, loaded, panel, scrollable } from "../parts/layout.js";
import { emptyList, listParams, nameFilter, searchLimit } from "../parts/lists.js";
import { client, link, name, prose, quiet, since, status } from "../parts/text.js";

/** @typedef {import("../lib/wait-graph.js").Vertex} Vertex */

/** Maximum number of locks that are read. */
const MAX_LOCKS = 500;
/** Maximum number of trees that are drawn. */
const TREES = 30;
/** Maximum number of waiters of one lock that are drawn although nobody waits for them. */
const LEAVES = 3;

export function waitsPage() {
  const locks = list(LOCKS, { contended: "true", ...listParams(), limit: MAX_LOCKS });
  const summary = quiet("Each client waits for the lock before it, and holds the locks after it.");
  return [
    heading("Wait graph", summary, nameFilter()),
    panel("Deadlocks", loaded(pollWaits(), deadlocks)),
    panel("Waits", loaded(locks, graph)),
  ];
}

/** @param {Api.Waits} waits */
function deadlocks({ cycles, incomplete }) {
  const nothing = mayReadAllLocks() ? "None was found." : "None was found among the locks that you may read.";
  return [
    cycles.length > 0 && scrollable("Deadlocks", cycles.slice(0, TREES).map(cycleView)),
    cycles.length > TREES && footnote(`Showing ${portion(TREES, cycles.length, "deadlock")}.`),
    incomplete !== null && footnote(status("warn", "The search was incomplete: ", prose(incomplete), ".")),
    cycles.length === 0 && incomplete === null && footnote(nothing),
  ];
}

/**
 * Draws a cycle as a chain that ends with the client with which it starts.
 * @param {Api.Cycle} cycle
 */
function cycleView({ steps, length }) {
  const [first] = steps;
  if (!first) return null;
  const isWhole = steps.length === length;
  /** @type {(kind: string, label: Child, next: Child) => Child} */
  const vertex = (kind, label, next) =>
    h("ul", {}, h("li", {}, h("div", { class: `vertex cycle ${kind}` }, label), next));
  /** @type {(step: Api.Cycle["steps"][number]) => Child} */
  const party = (step) => [client(step), quiet(isWhole && step === first ? "closes the cycle" : "waiting")];
  const chain = steps.reduce(
    (/** @type {Child} */ next, step) =>
      vertex("lock", [link("locks", step.waitsFor), quiet("awaited")], vertex("session", party(step), next)),
    null,
  );
  const words = "Possible deadlock: these clients wait for each other until one of them releases or gives up.";
  return h(
    "div",
    { class: "wait-tree", "data-key": first.sessionId },
    h("p", {}, status("bad", words, !isWhole && ` Showing ${portion(steps.length, length, "client")}.`)),
    isWhole ? vertex("session", [client(first), quiet("waiting")], chain) : chain,
  );
}

/** @param {Rows<Api.Lock>} page */
function graph(page) {
  const { rows: locks, next } = page;
  if (locks.length === 0) return searchLimit(page, "contended lock") || emptyList("contended locks");
  const trees = waitTrees(locks);
  const drawings = trees
    .slice(0, TREES)
    .map((tree) => h("div", { class: "wait-tree", "data-key": keyOf(tree) }, h("ul", {}, branch(tree))));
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
  const { lock, children, isRepeat } = vertex;
  const shown = children.filter(
    (child, index) => !lock || index < LEAVES || child.isRepeat || child.children.length > 0,
  );
  const hidden = lock && !isRepeat ? lock.queueLength - shown.length : 0;
  const more =
    lock && hidden > 0 && h("a", { class: "more", href: href("locks", lock.lockName) }, count(hidden, "more waiter"));
  const kinds = ["vertex", lock ? "lock" : "session", isRepeat && "repeat"];
  return h(
    "li",
    { "data-key": keyOf(vertex) },
    h("div", { class: kinds.filter(Boolean).join(" ") }, label(vertex)),
    shown.length > 0 && h("ul", {}, shown.map(branch), more && h("li", {}, more)),
  );
}

/** @param {Vertex} vertex */
function label({ lock, party, isRepeat, waits }) {
  const repeat = isRepeat && "also drawn elsewhere";
  if (lock) return [link("locks", lock.lockName), quiet(repeat || lockState(lock))];
  if (!party) return null;
  const state =
    "waitingSince" in party
      ? ["waiting for ", since(party.waitingSince)]
      : waits > 0
        ? `blocks ${count(waits, "request")}`
        : "shares it";
  return [client(party), quiet(repeat || state)];
}

/** @param {Api.Lock} lock */
function lockState(lock) {
  const [first] = blockersOf(lock);
  if (!first) return lock.lockDelayUntil ? "in its lock delay" : "not held";
  return first.lockName === lock.lockName
    ? ["held for ", since(first.acquiredAt)]
    : ["blocked by ", name(first.lockName)];
}

/** @param {Vertex} vertex */
function keyOf({ lock, party }) {
  return lock?.lockName ?? party?.sessionId;
}
