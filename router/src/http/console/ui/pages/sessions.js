// The list of sessions, and one session with everything that it holds and waits for.

import { endSession } from "../actions/locks.js";
import { may, mayEndSession } from "../lib/access.js";
import { pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { duration, number } from "../lib/format.js";
import { query } from "../lib/routes.js";
import { poll, readJson } from "../lib/store.js";
import { action, empty, facts, heading, loaded, panel, pending, sheet, table } from "../parts/layout.js";
import { emptyList, filter, pager } from "../parts/lists.js";
import { link, metadata, name, none, quiet, relative, since, status } from "../parts/text.js";
import { electionsTable } from "./elections.js";
import { locksTable } from "./locks.js";

const ROWS = 100;
/** No index has the sessions by client, so a search reads pages of this size, and at most this many at a time. */
const SEARCH = { pageSize: 1000, pages: 20 };

/** @param {Route} route */
export function sessionsPage({ params }) {
  const [text, after] = [params.get("client"), params.get("after")];
  /** @type {Resource<Api.Sessions>} */
  const list = text ? searchSessions(text, after) : poll(`/sessions${query({ after })}`);
  /** @param {Api.Sessions} page */
  const nothing = ({ next }) => {
    if (!text) return emptyList("sessions", "wardlock lock run orders/42 -- sleep 60");
    return empty(
      next ? `None of these ${number(SEARCH.pageSize * SEARCH.pages)} sessions matches.` : "No session matches.",
    );
  };
  return [
    heading("Sessions", null, filter("client", "Filter by client or session id")),
    sheet(
      loaded(list, (page) => [page.sessions.length > 0 ? sessionsTable(page.sessions) : nothing(page), pager(page)]),
    ),
  ];
}

/**
 * The sessions whose client id contains the text, or whose own id starts with it.
 * @param {string} text
 * @param {string | null} start
 * @returns {Resource<Api.Sessions>}
 */
export function searchSessions(text, start) {
  const wanted = text.toLowerCase();
  /** @param {Api.Session} session */
  const matches = ({ clientId, sessionId }) => clientId.toLowerCase().includes(wanted) || sessionId.startsWith(wanted);

  /**
   * @param {string} _key
   * @param {{maxAgeMs: number}} options
   */
  async function load(_key, options) {
    /** @type {Api.Session[]} */
    const found = [];
    let [next, stale] = [start, false];
    for (let pages = 0; pages < SEARCH.pages && found.length <= ROWS; pages++) {
      /** @type {{data: Api.Sessions, stale: boolean}} */
      const page = await readJson(`/sessions${query({ after: next, limit: SEARCH.pageSize })}`, options);
      found.push(...page.data.sessions.filter(matches));
      [next, stale] = [page.data.next, stale || page.stale];
      if (next === null) break;
    }
    const sessions = found.slice(0, ROWS);
    return { data: { sessions, next: found.length > ROWS ? (sessions.at(-1)?.sessionId ?? null) : next }, stale };
  }
  return poll(`search${query({ text, start })}`, { everyMs: 10_000, load });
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
  /** @type {Resource<Api.Locks>} */
  const list = poll(`/locks${query({ session, after })}`);
  if (!list.data?.locks.length)
    return panel(
      "Locks",
      loaded(list, () => empty("It neither holds nor waits for a lock.")),
    );
  const groups = Map.groupBy(list.data.locks, (lock) => relation(lock, session));
  const panels = ["Holds", "Waits for", "Holds or waits for"].map((title) => {
    const locks = groups.get(title);
    return locks && panel(title, locksTable(locks), number(locks.length));
  });
  return [panels, pager(list.data)];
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
  /** @type {Resource<Api.Elections>} */
  const list = poll(`/leader${query({ session })}`);
  return list.data?.elections.length ? panel("Elections", electionsTable(list.data.elections)) : null;
}
