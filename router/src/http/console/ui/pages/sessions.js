// The list of sessions, and those with the most locks.

import { may } from "../lib/access.js";
import { h } from "../lib/dom.js";
import { count, duration, number } from "../lib/format.js";
import { contains, LOCKS, list, parseFilter, ROWS, SESSIONS, scan } from "../lib/scan.js";
import { footnote, heading, loaded, sheet, table } from "../parts/layout.js";
import { choice, emptyList, filter, listSheet } from "../parts/lists.js";
import { metadata } from "../parts/secrets.js";
import { bar, client, link, name, quiet, since, status } from "../parts/text.js";

/** A shorter text matches only the start of a session id, because it is somewhere in many ids by chance. */
const MIN_ID_PART = 6;
/** The cluster lists sessions by their ids, so only a list that is read whole can be sorted by client. */
const MAX_SORTED = 1000;
const COLLATOR = new Intl.Collator("en", { numeric: true });

/** @param {Route} route */
export function sessionsPage({ params }) {
  const text = params.get("client") ?? "";
  const readsLocks = may("read", "lock");
  const shown = choice("show", [
    ["", "All"],
    ["holders", "Most locks"],
  ]);
  const tools = [readsLocks && shown, filter("Filter by client or session id", text, (client) => ({ client }))];
  const showsHolders = readsLocks && params.get("show") === "holders";
  return [
    heading("Sessions", null, tools),
    showsHolders ? holdersSheet(text) : sessionsSheet(text, params.get("after")),
  ];
}

/**
 * @param {string} text
 * @param {string | null} after The id and the client of the last session on the previous page, with a space between.
 */
function sessionsSheet(text, after) {
  const command = "wardlock lock run orders/42 -- sleep 60";
  const [, sessionId = "", clientId = ""] = /^(\S*) ?(.*)$/s.exec(after ?? "") ?? [];
  const all = searchSessions(text, null, MAX_SORTED);
  if (all.data?.next) {
    const page = text ? searchSessions(text, sessionId) : list(SESSIONS, { after: sessionId });
    const order = `There are too many sessions to sort by client, so they are in the order of their ids. Filter to sort them.`;
    return [h("p", { class: "quiet" }, order), listSheet(page, sessionsTable, "session")];
  }
  const rest = all.data?.rows.filter((session) => byClient(session, { clientId, sessionId }) > 0).sort(byClient);
  const last = rest && rest.length > ROWS && rest[ROWS - 1];
  const data = rest && { rows: rest.slice(0, ROWS), next: last ? `${last.sessionId} ${last.clientId}` : null };
  return listSheet({ ...all, data }, sessionsTable, "session", command);
}

/** @type {(a: Pick<Api.Session, "clientId" | "sessionId">, b: Pick<Api.Session, "clientId" | "sessionId">) => number} */
function byClient(a, b) {
  return COLLATOR.compare(a.clientId, b.clientId) || a.sessionId.localeCompare(b.sessionId);
}

/**
 * The sessions that hold the most locks.
 * @param {string} text
 */
function holdersSheet(text) {
  const content = loaded(scan(LOCKS, { held: "true" }), ({ rows: locks, gaveUpAfter }) => {
    const grants = locks.flatMap((lock) => lock.holders).filter((it) => isMatch(text, it.holder, it.sessionId));
    const bySession = [...Map.groupBy(grants, (grant) => grant.sessionId).values()];
    const rows = bySession.flatMap((own) => own.slice(0, 1).map((grant) => ({ ...grant, locks: own.length })));
    const [top] = rows.sort((a, b) => b.locks - a.locks);
    const crowded = locks.filter((lock) => lock.holders.length < lock.holderCount).length;
    return [
      !!gaveUpAfter && footnote(status("warn", `Counted only the first ${count(gaveUpAfter, "lock")}, by name.`)),
      top
        ? table("Sessions with the most locks", rows.slice(0, ROWS), (row) => row.sessionId, [
            { title: "Client", cell: client },
            { title: "Session id", kind: "minor", cell: shortId },
            { title: "Locks", kind: "number", cell: (row) => [number(row.locks), bar(row.locks / top.locks)] },
          ])
        : emptyList("sessions with locks"),
      crowded > 0 && footnote(`Only the first holders of ${count(crowded, "crowded lock")} are counted.`),
    ];
  });
  return sheet(content);
}

/**
 * The sessions whose client id or own id matches the text.
 * @param {string} text
 * @param {string | null} after
 */
export function searchSessions(text, after, limit = ROWS) {
  const matches = (/** @type {Api.Session} */ session) => isMatch(text, session.clientId, session.sessionId);
  return scan(SESSIONS, { after }, { text, matches, limit });
}

/**
 * @param {string} text
 * @param {string} clientId
 * @param {string} sessionId
 */
function isMatch(text, clientId, sessionId) {
  const { prefix } = parseFilter(text);
  if (prefix !== null) return clientId.startsWith(prefix) || sessionId.startsWith(prefix);
  const idPart = text.length < MIN_ID_PART ? sessionId.slice(0, text.length) : sessionId;
  return contains(clientId, text) || contains(idPart, text);
}

/** @param {{sessionId: string}} session */
function shortId({ sessionId }) {
  return h("code", { class: "id" }, name(sessionId, 16));
}

/** @param {Api.Session[]} sessions */
export function sessionsTable(sessions) {
  return table("Sessions", sessions, (session) => session.sessionId, [
    {
      title: "Client",
      cell: ({ sessionId, clientId, state }) => [
        link("sessions", sessionId, clientId),
        state !== "open" && quiet(" closing"),
      ],
    },
    { title: "Details", kind: "minor", cell: (session) => metadata(session.metadata) },
    { title: "Session id", kind: "minor", cell: shortId },
    { title: "TTL", kind: "number", cell: (session) => duration(session.ttl) },
    { title: "Age", kind: "number", cell: (session) => since(session.createdAt) },
  ]);
}
