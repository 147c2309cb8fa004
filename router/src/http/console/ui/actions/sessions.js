// Ends a session.

import { call, pathOf, readCurrent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { byRelation } from "../lib/locks.js";
import { ELECTIONS, LOCKS, readRows } from "../lib/scan.js";
import { confirmChange } from "../parts/confirm.js";
import { name } from "../parts/text.js";

/** The number of locks and elections that the dialog names. */
const NAMED = 5;
/** Maximum number of crowded locks that are read one by one. */
const MAX_CROWDED = 20;

/**
 * A session's id is never used again, so this cannot hit a later session of the same client.
 * @param {string} sessionId
 * @param {{locks: boolean, elections: boolean}} readable The lists that the caller may read.
 */
export function endSession(sessionId, readable) {
  const path = pathOf("sessions", sessionId);
  /** @type {() => Promise<Api.Session | null>} */
  const readSession = () => readCurrent(path);
  confirmChange({
    expected: "open",
    changed: "The session has ended by itself.",
    async ask() {
      const [session, locks, elections] = await Promise.all([
        readSession(),
        readable.locks && lostLocks(sessionId),
        readable.elections && lostElections(sessionId),
      ]);
      if (session?.state !== "open") return { title: "The session has ended", body: null, state: "ended" };
      const clientId = () => name(session.clientId);
      return {
        title: ["End the session of ", clientId(), "?"],
        body: [
          h("p", {}, "It loses its locks, leaderships, service instances and places in queues at once."),
          locks,
          elections,
          h("p", {}, "The client may keep working until it notices."),
        ],
        state: "open",
        answer: {
          label: ["End the session of ", clientId()],
          run: () => call(path, { method: "DELETE" }),
          wasDone: async () => (await readSession())?.state !== "open",
          done: ["Ended the session of ", clientId(), "."],
        },
      };
    },
  });
}

/** @param {string} session */
async function lostLocks(session) {
  const { rows, next } = await readRows(LOCKS, { session }, readCurrent);
  // The document of a single lock names far more holders than a list does.
  const crowded = byRelation(rows, session).unclear.slice(0, MAX_CROWDED);
  /** @type {(lock: Api.Lock) => Promise<Api.Lock | null> | Api.Lock} */
  const inFull = (lock) => (crowded.includes(lock) ? readCurrent(pathOf("locks", lock.lockName)) : lock);
  const locks = (await Promise.all(rows.map(inFull))).filter((lock) => lock !== null);
  const { held, unclear } = byRelation(locks, session);
  const names = (/** @type {Api.Lock[]} */ some) => some.map((lock) => lock.lockName);
  return [loss(names(held), "lock", next ? "At least " : ""), loss(names(unclear), "crowded lock", "Perhaps ")];
}

/** @param {string} session */
async function lostElections(session) {
  const { rows, next } = await readRows(ELECTIONS, { session }, readCurrent);
  const led = rows.filter((election) => election.sessionId === session).map((election) => election.electionName);
  return loss(led, "election", next ? "At least " : "");
}

/**
 * `2 locks: a, b`.
 * @param {string[]} names
 * @param {string} noun
 * @param {string} qualifier
 */
function loss(names, noun, qualifier) {
  if (names.length === 0) return null;
  const named = names.slice(0, NAMED).map((text, index) => [index > 0 && ", ", name(text)]);
  return h(
    "p",
    {},
    h("strong", {}, `${qualifier}${count(names.length, noun)}: `),
    named,
    names.length > NAMED && ", …",
  );
}
