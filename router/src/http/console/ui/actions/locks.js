// Breaks a lock, and ends a session.

import { call, pathOf, post, readCurrent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { ELECTIONS, LOCKS, readRows } from "../lib/scan.js";
import { confirmChange } from "../parts/dialog.js";
import { name, since } from "../parts/text.js";

/** The number of locks and elections that a dialog names. */
const NAMED = 5;

/**
 * Ends one grant. The call carries its `lockId`, so it cannot hit a later holder.
 * @param {string} lockName
 * @param {string} lockId
 */
export function breakLock(lockName, lockId) {
  const path = pathOf("locks", lockName);
  const reason = h("input", { type: "text", maxlength: 256, autocomplete: "off" });
  confirmChange({
    expected: lockId,
    changed: "The lock has changed hands.",
    fields: h("label", { class: "field" }, "Reason, kept in the history", reason),
    check: () => (reason.value.trim() === "" ? "Give a reason." : null),
    async ask() {
      /** @type {Api.Lock | null} */
      const lock = await readCurrent(path);
      const grant = lock?.holders.find((holder) => holder.lockId === lockId) ?? lock?.holders[0];
      if (!lock || !grant) return { title: [name(lockName), " is not held"], body: null, state: "free" };
      const holder = () => name(grant.holder);
      const next = lock.holderCount === 1 && lock.queue[0];
      return {
        title: ["Take ", name(lockName), " from ", holder(), "?"],
        body: [
          h("p", {}, holder(), " has held it for ", since(grant.acquiredAt), " and may still be writing."),
          h("p", {}, "Only resources that check fencing tokens are safe from those writes."),
          next && h("p", {}, h("strong", {}, name(next.holder)), " is next in the queue."),
          lock.holderCount > 1 && h("p", {}, "The other holders keep it."),
        ],
        state: grant.lockId,
        answer: {
          label: ["Take it from ", holder()],
          run: () => post(`${path}/break`, { lockId: grant.lockId, reason: reason.value.trim() }),
          done: ["Took ", name(lockName), " from ", holder(), "."],
        },
      };
    },
  });
}

/**
 * Ends a session. Its id is never used again, so this cannot hit a later session of the same client.
 * @param {string} sessionId
 * @param {{locks: boolean, elections: boolean}} readable The lists that the caller may read.
 */
export function endSession(sessionId, readable) {
  const path = pathOf("sessions", sessionId);
  const own = { session: sessionId };
  confirmChange({
    expected: "open",
    changed: "The session has ended by itself.",
    async ask() {
      /** @type {[Api.Session | null, Rows<Api.Lock> | null, Rows<Api.ListedElection> | null]} */
      const [session, locks, elections] = await Promise.all([
        readCurrent(path),
        readable.locks ? readRows(LOCKS, own, readCurrent) : null,
        readable.elections ? readRows(ELECTIONS, own, readCurrent) : null,
      ]);
      if (session?.state !== "open") return { title: "The session has ended", body: null, state: "ended" };
      const clientId = () => name(session.clientId);
      const held = (locks?.rows ?? []).filter((lock) => !lock.queue.some((waiter) => waiter.sessionId === sessionId));
      const led = (elections?.rows ?? []).filter((election) => election.sessionId === sessionId);
      return {
        title: ["End the session of ", clientId(), "?"],
        body: [
          h("p", {}, "It loses its locks, leaderships, service instances and places in queues at once."),
          loss(
            "lock",
            held.map((lock) => lock.lockName),
            locks?.next != null,
          ),
          loss(
            "election",
            led.map((election) => election.electionName),
            elections?.next != null,
          ),
          h("p", {}, "The client may keep working until it notices."),
        ],
        state: "open",
        answer: {
          label: ["End the session of ", clientId()],
          run: () => call(path, { method: "DELETE" }),
          done: ["Ended the session of ", clientId(), "."],
        },
      };
    },
  });
}

/**
 * `2 locks: a, b`.
 * @param {string} noun
 * @param {string[]} names
 * @param {boolean} mayBeMore
 */
function loss(noun, names, mayBeMore) {
  if (names.length === 0) return null;
  const amount = `${mayBeMore ? "At least " : ""}${count(names.length, noun)}: `;
  const named = names.slice(0, NAMED).map((text, index) => [index > 0 && ", ", name(text)]);
  return h("p", {}, h("strong", {}, amount), named, names.length > NAMED && ", …");
}
