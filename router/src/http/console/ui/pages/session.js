// One session, with everything that it holds and waits for.

import { endSession } from "../actions/sessions.js";
import { may, mayEndSession } from "../lib/access.js";
import { pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { duration, portion } from "../lib/format.js";
import { byRelation } from "../lib/locks.js";
import { ELECTIONS, LOCKS, list, ROWS, scan } from "../lib/scan.js";
import { poll } from "../lib/store.js";
import { action, empty, facts, heading, loaded, panel, pending, sheet } from "../parts/layout.js";
import { pager } from "../parts/lists.js";
import { metadata } from "../parts/secrets.js";
import { name, none, relative, status } from "../parts/text.js";
import { electionsTable } from "./elections.js";
import { locksTable } from "./locks.js";

const RELATIONS = /** @type {const} */ ([
  ["awaited", "Waits for"],
  ["held", "Holds"],
  ["unclear", "May hold"],
]);

/**
 * @param {string} sessionId
 * @param {Route} route
 */
export function sessionPage(sessionId, { params }) {
  /** @type {Resource<Api.Session>} */
  const session = poll(pathOf("sessions", sessionId));
  if (["session-ended", "unknown-session"].includes(session.error?.code ?? "")) {
    const words =
      session.error?.code === "session-ended" ? "has ended" : "has ended long ago, or is not visible to you";
    return [heading("Session"), sheet(empty(["The session ", name(sessionId), ` ${words}.`]))];
  }
  if (!session.data) return [heading("Session"), sheet(pending(session))];

  const readable = { locks: may("read", "lock"), elections: may("read", "election") };
  const isOpen = session.data.state === "open";
  const end =
    isOpen && mayEndSession(session.data) && action("End the session", () => endSession(sessionId, readable), "x");
  return [
    heading(name(session.data.clientId, Infinity), isOpen ? status("good", "Open") : status("warn", "Closing"), end),
    sheet(loaded(session, sessionFacts)),
    readable.locks && lockPanels(sessionId, params.get("after")),
    readable.elections && electionPanel(sessionId),
  ];
}

/** @param {Api.Session} session */
function sessionFacts({ sessionId, createdAt, lastHeartbeat, longestSilence, ttl, metadata: entries }) {
  return facts([
    ["Session id", h("code", { class: "id" }, sessionId)],
    ["Opened", relative(createdAt)],
    ["TTL", duration(ttl)],
    ["Last keep-alive", lastHeartbeat ? relative(lastHeartbeat) : none()],
    ["Longest silence", longestSilence === null ? none() : duration(longestSilence)],
    Object.keys(entries).length > 0 && ["Details", metadata(entries, 256)],
  ]);
}

/**
 * @param {string} session
 * @param {string | null} after
 */
function lockPanels(session, after) {
  const [page, all] = [list(LOCKS, { session, after }), scan(LOCKS, { session })];
  if (!page.data || !all.data) return panel("Locks", pending(page.data ? all : page));
  // A long scan is older than the page, which must not contradict its totals.
  const whole = after === null && page.data.next === null ? page.data : all.data;
  if (whole.rows.length === 0) return panel("Locks", empty("It neither holds nor waits for a lock."));
  const [onPage, totals] = [byRelation(page.data.rows, session), byRelation(whole.rows, session)];
  const panels = RELATIONS.map(([relation, title]) => {
    const total = totals[relation];
    // One wait must not get lost behind pages of held locks.
    const shown = onPage[relation].length > 0 ? onPage[relation] : total.slice(0, ROWS);
    const amount = portion(shown.length, Math.max(shown.length, total.length), "lock", whole.next !== null);
    return shown.length > 0 && panel(title, locksTable(shown), amount);
  });
  return loaded(page, (data) => [panels, pager(data)]);
}

/** @param {string} session */
function electionPanel(session) {
  const { rows = [], next = null } = scan(ELECTIONS, { session }).data ?? {};
  const shown = rows.slice(0, ROWS);
  const amount = portion(shown.length, rows.length, "election", next !== null);
  return rows.length > 0 && panel("Elections", electionsTable(shown), amount);
}
