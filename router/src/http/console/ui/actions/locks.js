// Breaks a lock, and ends its lock delay.

import { pathOf, post, readCurrent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { confirmChange } from "../parts/confirm.js";
import { name, since, timeOfDay } from "../parts/text.js";

const FENCING = "Only resources that check fencing tokens are safe from those writes.";

/**
 * Ends one grant. The call carries its `lockId`, so it cannot hit a later holder.
 * @param {string} lockName
 * @param {string} lockId
 */
export function breakLock(lockName, lockId) {
  const path = pathOf("locks", lockName);
  const { reason, ...inputs } = reasonField("Reason, kept in the history");
  confirmChange({
    expected: lockId,
    changed: "The lock has changed hands.",
    ...inputs,
    async ask() {
      /** @type {Api.Lock | null} */
      const lock = await readCurrent(path);
      const grant = lock?.holders.find((holder) => holder.lockId === lockId) ?? lock?.holders[0];
      if (!lock || !grant) return { title: [name(lockName), " is not held"], body: null, state: "free" };
      const holder = () => name(grant.holder);
      return {
        title: ["Take ", name(lockName), " from ", holder(), "?"],
        body: [
          h("p", {}, holder(), " has held it for ", since(grant.acquiredAt), " and may still be writing."),
          h("p", {}, FENCING),
          lock.holderCount > 1 ? h("p", {}, "The other holders keep it.") : nextInQueue(lock),
        ],
        state: grant.lockId,
        answer: {
          label: ["Take it from ", holder()],
          run: () => post(`${path}/break`, { lockId: grant.lockId, reason: reason() }),
          wasDone: () => wasBroken(path, grant.lockId, reason()),
          done: ["Took ", name(lockName), " from ", holder(), "."],
        },
      };
    },
  });
}

/**
 * Ends a lock delay. The call ends no grant, so it cannot hit a holder that has got the lock meanwhile.
 * @param {string} lockName
 * @param {string} seenUntil The end of the delay that the page showed.
 */
export function endLockDelay(lockName, seenUntil) {
  const path = pathOf("locks", lockName);
  const { reason, ...inputs } = reasonField("Reason, kept in the node's log");
  /** @type {() => Promise<Api.Lock | null>} */
  const readLock = () => readCurrent(path);
  confirmChange({
    expected: seenUntil,
    changed: "That lock delay is over.",
    ...inputs,
    async ask() {
      const lock = await readLock();
      const until = lock?.lockDelayUntil;
      if (!until) return { title: [name(lockName), " has no lock delay"], body: null, state: "none" };
      return {
        title: ["End the lock delay of ", name(lockName), "?"],
        body: [
          h("p", {}, "Its last holder may still be writing. The delay keeps others out until ", timeOfDay(until), "."),
          h("p", {}, FENCING),
          nextInQueue(lock),
        ],
        state: until,
        answer: {
          label: "End the delay now",
          run: () => post(`${path}/break`, { lockDelayOnly: true, reason: reason() }),
          wasDone: async () => (await readLock())?.lockDelayUntil !== until,
          done: ["The lock delay of ", name(lockName), " has ended."],
        },
      };
    },
  });
}

/**
 * Whether a grant was broken for this reason; null if the history no longer has it.
 * @param {string} path
 * @param {string} lockId
 * @param {string} reason
 */
async function wasBroken(path, lockId, reason) {
  /** @type {Api.History | null} */
  const known = await readCurrent(`${path}?history`);
  if (known?.holders.some((holder) => holder.lockId === lockId)) return false;
  const past = known?.history.find((grant) => grant.lockId === lockId);
  return past ? past.breakReason === reason : null;
}

/** @param {string} label */
function reasonField(label) {
  const input = h("input", { type: "text", maxlength: 256, autocomplete: "off" });
  const reason = () => input.value.trim();
  const check = () => (reason() === "" ? "Give a reason." : null);
  return { reason, fields: h("label", { class: "field" }, label, input), check };
}

/** @param {Api.Lock} lock */
function nextInQueue({ queue: [next] }) {
  return next && h("p", {}, h("strong", {}, name(next.holder)), " is next in the queue.");
}
