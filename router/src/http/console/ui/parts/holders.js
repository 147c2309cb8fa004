// The queue and the history, which locks and elections share.

import { now } from "../lib/api.js";
import { h, svg } from "../lib/dom.js";
import { clock, duration, portion } from "../lib/format.js";
import { empty, footnote, table } from "./layout.js";
import { metadata } from "./secrets.js";
import { client, expected, name, none, quiet, since, status, timeOfDay } from "./text.js";

/** Maximum number of waiters that are listed. */
const QUEUE_ROWS = 100;
/** Maximum number of clients in a timeline. */
const LANES = 12;

/** @type {Record<string, [Tone, string]>} */
const ENDINGS = {
  released: ["quiet", "Released"],
  converted: ["quiet", "Converted"],
  "session-closed": ["quiet", "Session closed"],
  "lease-expired": ["warn", "Lease expired"],
  "session-expired": ["warn", "Session expired"],
  unfetched: ["warn", "Never fetched"],
  broken: ["bad", "Broken"],
};

/**
 * @param {Api.Waiter[]} waiters
 * @param {number} length The length of the whole queue.
 */
export function queueTable(waiters, length) {
  if (length === 0) return empty("Nobody is waiting.");
  const shown = waiters.slice(0, QUEUE_ROWS);
  return [
    table("Queue", shown, (waiter) => waiter.sessionId, [
      { title: "#", kind: "number narrow", cell: (_, index) => quiet(index + 1) },
      { title: "Client", cell: client },
      shown.some(({ mode }) => mode !== "exclusive") && { title: "Mode", cell: (waiter) => waiter.mode },
      { title: "Details", kind: "minor", cell: (waiter) => metadata(waiter.metadata) },
      shown.some(({ priority }) => priority !== 0) && { title: "Priority", kind: "number", cell: (it) => it.priority },
      { title: "Waiting for", kind: "number", cell: (waiter) => since(waiter.waitingSince) },
      shown.some(({ expectedAt }) => expectedAt) && {
        title: "Expected turn",
        kind: "number minor",
        cell: ({ expectedAt }) => (expectedAt ? expected(expectedAt) : none()),
      },
    ]),
    length > shown.length && footnote(`Showing ${portion(shown.length, length, "waiter")}.`),
  ];
}

/**
 * The timeline and the table of earlier holders.
 * @param {Api.History} history
 * @param {(past: Api.PastHolder) => [Tone, string]} [describe]
 */
export function historyView({ holders, history }, describe = describeEnd) {
  if (history.length === 0) return empty("No earlier holder is known.");
  return [
    timeline(holders, history, describe),
    table("History", history, (past) => past.lockId, [
      { title: "Client", cell: client },
      { title: "Ended by", cell: (past) => ending(past, describe(past)) },
      { title: "Waited", kind: "number minor", cell: (past) => duration(past.waitedMs / 1000) },
      { title: "Held for", kind: "number", cell: (past) => duration(past.heldFor) },
      { title: "Fencing token", kind: "number minor", cell: (past) => past.fencingToken },
      { title: "Ended", kind: "number", cell: (past) => timeOfDay(past.endedAt) },
    ]),
  ];
}

/**
 * @param {{reason: string}} past
 * @returns {[Tone, string]}
 */
export function describeEnd({ reason }) {
  return ENDINGS[reason] ?? ["quiet", reason];
}

/** @param {{reason: string, breakReason?: string}} past */
export function ending({ reason, breakReason }, [tone, words] = describeEnd({ reason })) {
  if (tone === "quiet") return quiet(words);
  return status(tone, words, breakReason !== undefined && [": “", name(breakReason, 120), "”"]);
}

/**
 * One lane for each client, with a bar for each of its grants.
 * @param {Api.Holder[]} holders
 * @param {Api.PastHolder[]} history
 * @param {(past: Api.PastHolder) => [Tone, string]} describe
 */
function timeline(holders, history, describe) {
  const time = now();
  const grants = [
    ...holders.map((holder) => ({ ...holder, to: time, tone: "good", words: "Holds it now" })),
    ...history.map((past) => {
      const [tone, words] = describe(past);
      return { ...past, to: Date.parse(past.endedAt), tone, words };
    }),
  ].map((grant) => ({ ...grant, from: Date.parse(grant.acquiredAt) }));
  const start = Math.min(...grants.map((grant) => grant.from));
  const end = Math.max(start + 1, ...grants.map((grant) => grant.to));
  const percent = (/** @type {number} */ ms) => (ms / (end - start)) * 100;

  const byClient = [...Map.groupBy(grants, (grant) => grant.candidateId ?? grant.holder)];
  const lanes = byClient
    .slice(0, LANES)
    .sort(([a], [b]) => a.localeCompare(b, "en", { numeric: true }))
    .map(([holder, own]) => {
      const bars = own.map(({ from, to, tone, words }) => {
        const box = { x: `${percent(from - start)}%`, width: `${Math.max(percent(to - from), 0.3)}%`, height: "100%" };
        const tooltip = svg("title", {}, `${clock(from)}, for ${duration((to - from) / 1000)}. ${words}.`);
        return svg("rect", { ...box, rx: 2, class: tone }, tooltip);
      });
      return [name(holder, 24), svg("svg", {}, bars)];
    });
  const axis = h("div", { class: "x-axis" }, h("span", {}, clock(start)), h("span", {}, clock(end)));
  const omitted =
    byClient.length > LANES && h("p", { class: "x-axis" }, `Showing ${portion(LANES, byClient.length, "client")}.`);
  return h(
    "div",
    { class: "timeline", role: "img", "aria-label": "Timeline of the holders below" },
    lanes,
    axis,
    omitted,
  );
}
