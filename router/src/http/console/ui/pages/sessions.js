// The list of sessions, and one session with everything that it holds and waits for.

import { endSession } from "../actions/locks.js";
import { may, mayEndSession } from "../lib/access.js";
import { pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { duration, portion } from "../lib/format.js";
import { contains, ELECTIONS, LOCKS, list, parseFilter, ROWS, SESSIONS, scan } from "../lib/scan.js";
import { poll } from "../lib/store.js";
import { action, empty, facts, heading, loaded, panel, pending, sheet, table } from "../parts/layout.js";
import { filter, listSheet, pager } from "../parts/lists.js";
import { metadata } from "../parts/secrets.js";
import { link, name, none, quiet, relative, since, status } from "../parts/text.js";
import { electionsTable } from "./elections.js";
import { locksTable } from "./locks.js";

/** A shorter text matches only the start of a session id, because it is somewhere in many ids by chance. */
const MIN_ID_PART = 6;

/** @param {Route} route */
export function sessionsPage({ params }) {
  const [text, after] = [params.get("client"), params.get("after")];
  const sessions = text ? searchSessions(text, after) : list(SESSIONS, { after });
  return [
    heading(
      "Sessions",
      null,
      filter("Filter by client or session id", text ?? "", (client) => ({ client })),
    ),
    listSheet(sessions, sessionsTable, "session", "wardlock lock run orders/42 -- sleep 60"),
  ];
}

/**
 * The sessions whose client id or own id matches the text.
 * @param {string} text
 * @param {string | null} after
 */
export function searchSessions(text, after) {
  const { prefix } = parseFilter(text);
  /** @param {Api.Session} session */
  const matches = ({ clientId, sessionId }) => {
    if (prefix !== null) return clientId.startsWith(prefix) || sessionId.startsWith(prefix);
    return (
      contains(clientId, text) ||
      contains(text.length < MIN_ID_PART ? sessionId.slice(0, text.length) : sessionId, text)
    );
  };
  return scan(SESSIONS, { after }, { text, matches, limit: ROWS });
}

/** @param {Api.Session[]} sessions */
export function sessionsTable(sessions) {
  const sorted = sessions.toSorted((a, b) => a.clientId.localeCompare(b.clientId, "en", { numeric: true }));
  return table("Sessions", sorted, (session) => session.sessionId, [
    {
      title: "Client",
      cell: ({ sessionId, clientId, state }) => [
        link("sessions", sessionId, clientId),
        state !== "open" && quiet(" closing"),
      ],
    },
    { title: "Details", kind: "minor", cell: (session) => metadata(session.metadata) },
    { title: "Session id", kind: "minor", cell: (session) => h("code", { class: "id" }, name(session.sessionId, 16)) },
    { title: "TTL", kind: "number", cell: (session) => duration(session.ttl) },
    { title: "Age", kind: "number", cell: (session) => since(session.createdAt) },
  ]);
}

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
  const byRelation = (/** @type {Api.Lock[]} */ locks) => Map.groupBy(locks, (lock) => relation(lock, session));
  const [onPage, totals] = [byRelation(page.data.rows), byRelation(whole.rows)];
  const panels = ["Waits for", "Holds", "Holds or waits for"].map((title) => {
    const total = totals.get(title) ?? [];
    // One wait must not get lost behind pages of held locks.
    const shown = onPage.get(title) ?? total.slice(0, ROWS);
    const amount = portion(shown.length, Math.max(shown.length, total.length), "lock", whole.next !== null);
    return shown.length > 0 && panel(title, locksTable(shown), amount);
  });
  return loaded(page, (data) => [panels, pager(data)]);
}

/**
 * A list names only the first holders and waiters of a lock, so a crowded one may not tell.
 * @param {Api.Lock} lock
 * @param {string} session
 * @returns {string}
 */
function relation({ holders, holderCount, queue, queueLength }, session) {
  const isOwn = (/** @type {Api.Party} */ party) => party.sessionId === session;
  if (holders.some(isOwn)) return "Holds";
  if (queue.some(isOwn) || holders.length === holderCount) return "Waits for";
  return queue.length === queueLength ? "Holds" : "Holds or waits for";
}

/** @param {string} session */
function electionPanel(session) {
  const { rows = [], next = null } = scan(ELECTIONS, { session }).data ?? {};
  const shown = rows.slice(0, ROWS);
  const amount = portion(shown.length, rows.length, "election", next !== null);
  return rows.length > 0 && panel("Elections", electionsTable(shown), amount);
}
