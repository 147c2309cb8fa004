// The list of locks, and one lock with its holders, its queue and its history.

import { breakLock, endLockDelay } from "../actions/locks.js";
import { may } from "../lib/access.js";
import { pathOf } from "../lib/api.js";
import { count, duration, portion } from "../lib/format.js";
import { blockersOf, obstacleOf } from "../lib/locks.js";
import { LOCKS, list } from "../lib/scan.js";
import { poll } from "../lib/store.js";
import { describeEnd, historyView, queueTable } from "../parts/holders.js";
import { action, empty, facts, footnote, heading, loaded, panel, pending, sheet, table } from "../parts/layout.js";
import { choice, listParams, listSheet, nameFilter } from "../parts/lists.js";
import { metadata } from "../parts/secrets.js";
import { client, expected, link, name, none, quiet, relative, since, status, tally } from "../parts/text.js";
import { describeOutcome, jobState } from "./jobs.js";

/** Maximum number of holders that are listed. */
const HOLDER_ROWS = 100;
/** Few locks belong to a job, so a lock's page looks for a job's record less often. */
const JOB_REFRESH_MS = 5000;

/** @param {Route} route */
export function locksPage({ params }) {
  const onlyContended = params.get("show") === "contended";
  const locks = list(LOCKS, { ...listParams(), contended: onlyContended ? "true" : null });
  const tools = [
    choice("show", [
      ["", "All"],
      ["contended", "With waiters"],
    ]),
    nameFilter(),
  ];
  return [
    heading("Locks", null, tools),
    onlyContended
      ? listSheet(locks, locksTable, "contended lock")
      : listSheet(locks, locksTable, "lock", "wardlock lock run orders/42 -- sleep 60"),
  ];
}

/** @param {Api.Lock[]} locks */
export function locksTable(locks) {
  /** @type {(cell: (holder: Api.Holder) => Child) => (lock: Api.Lock) => Child} */
  const ofHolder = (cell) => (lock) => (lock.holders[0] ? cell(lock.holders[0]) : none());
  return table("Locks", locks, (lock) => lock.lockName, [
    { title: "Lock", cell: (lock) => link("locks", lock.lockName) },
    { title: "Held by", cell: holderOf },
    { title: "Mode", kind: "minor", cell: ofHolder((holder) => quiet(mode(holder))) },
    { title: "Held for", kind: "number minor", cell: heldFor },
    { title: "Expires", kind: "number minor", cell: ofHolder(expiry) },
    { title: "Waiters", kind: "number", cell: (lock) => tally(lock.queueLength) },
  ]);
}

/**
 * The first holder, and the number of the others. In a hierarchy it can be the holder of a lock above or below.
 * @param {Api.Lock} lock
 */
export function holderOf(lock) {
  const [first] = blockersOf(lock);
  if (!first) return lock.lockDelayUntil ? quiet("lock delay") : none();
  if (first.lockName !== lock.lockName) return [client(first), quiet(" through "), link("locks", first.lockName)];
  return [client(first), lock.holderCount > 1 && quiet(` and ${count(lock.holderCount - 1, "other")}`)];
}

/** @param {Api.Lock} lock */
export function heldFor(lock) {
  const [first] = blockersOf(lock);
  return first ? since(first.acquiredAt) : none();
}

/** @param {string} lockName */
export function lockPage(lockName) {
  const path = pathOf("locks", lockName);
  /** @type {Resource<Api.Lock>} */
  const lock = poll(path);
  /** @type {Resource<Api.History>} */
  const history = poll(`${path}?history`);
  const title = name(lockName, Infinity);
  /** @type {Resource<Api.Job>} */
  const { data: job } = poll(pathOf("jobs", lockName), { everyMs: JOB_REFRESH_MS });
  const historyPanel = () => [
    job && panel("Scheduled job", lastRun(job)),
    panel(
      "History",
      loaded(history, (data) => historyView(data, job && describeRuns(job, data))),
      "Newest first",
    ),
  ];
  if (lock.error?.code === "lock-free") {
    return [heading(title, status("quiet", "Free: nobody holds it or waits for it")), historyPanel()];
  }
  if (!lock.data) return [heading(title), sheet(pending(lock))];

  const { holders, holderCount, queue, queueLength, intents, lockDelayUntil } = lock.data;
  const obstacle = obstacleOf(lock.data);
  const only = holderCount === 1 ? holders[0] : undefined;
  const mayBreak = may("break", "lock", lockName);
  return [
    heading(
      title,
      summary(lock.data),
      mayBreak && [
        only && action("Break the lock", () => breakLock(lockName, only.lockId), "b"),
        lockDelayUntil &&
          action("End the lock delay", () => endLockDelay(lockName, lockDelayUntil), only ? undefined : "b"),
      ],
    ),
    loaded(lock, (data) => only && sheet(holderFacts(only, data))),
    obstacle && panel("In the way of its waiters", obstacleFacts(obstacle)),
    holderCount > 1 && panel("Holders", holdersTable(lock.data, mayBreak), count(holderCount, "holder")),
    intents &&
      panel(
        "Held below it",
        intentsTable(intents),
        portion(intents.first?.length ?? 0, intents.shared + intents.exclusive, "lock"),
      ),
    panel("Queue", queueTable(queue, queueLength), queueLength > 0 && count(queueLength, "waiter")),
    historyPanel(),
  ];
}

/** @param {Api.Blocker} obstacle */
function obstacleFacts(obstacle) {
  return facts([
    ["Lock", link("locks", obstacle.lockName)],
    ["Held by", client(obstacle)],
    ["Held for", since(obstacle.acquiredAt)],
  ]);
}

/** @param {Api.Job} job */
function lastRun(job) {
  return facts([
    ["Job", link("jobs", job.jobName)],
    ["Last run", jobState(job)],
  ]);
}

/**
 * Describes the ends of the grants of a job's lock. A run that fails releases its lock, too, so "Released" would pass
 * for a success. The cluster keeps only the outcome of the last run.
 * @param {Api.Job} job
 * @param {Api.History} history
 * @returns {(past: Api.PastHolder) => [Tone, string]}
 */
function describeRuns(job, { history }) {
  const [started, ended] = [Date.parse(job.startedAt), Date.parse(job.endedAt ?? "")];
  const last = history.find(
    (past) => past.holder === job.host && Date.parse(past.acquiredAt) <= ended && Date.parse(past.endedAt) >= started,
  );
  return (past) => {
    if (past.reason !== "released") return describeEnd(past);
    return past === last ? describeOutcome(job) : ["quiet", "Outcome not kept"];
  };
}

/** @param {Api.Lock} lock */
function summary({ holders: [first], holderCount, lockDelayUntil }) {
  if (first && holderCount === 1) return status("good", "Held by ", client(first), " for ", since(first.acquiredAt));
  if (first) return status("good", `Held by ${count(holderCount, "session")}`);
  if (lockDelayUntil) return status("warn", "Its holder lost it. The lock delay expires ", relative(lockDelayUntil));
  return status("quiet", "Nobody holds this lock itself");
}

/**
 * @param {Api.Holder} holder
 * @param {Api.Lock} lock
 */
function holderFacts(holder, { expectedFreeAt, expectedFreeBy }) {
  return facts([
    ["Mode", mode(holder)],
    ["Fencing token", holder.fencingToken],
    [
      "Expires",
      holder.expiresAt ? relative(holder.expiresAt) : `with its session (TTL ${duration(holder.sessionTtl)})`,
    ],
    !!expectedFreeAt &&
      !!expectedFreeBy && [
        "Expected release",
        [expected(expectedFreeAt), quiet(" (90th percentile: ", expected(expectedFreeBy), ")")],
      ],
    Object.keys(holder.metadata).length > 0 && ["Details", metadata(holder.metadata, 256)],
  ]);
}

/**
 * @param {Api.Lock} lock
 * @param {boolean} mayBreak
 */
function holdersTable({ lockName, holders, holderCount }, mayBreak) {
  const shown = holders.slice(0, HOLDER_ROWS);
  return [
    table("Holders", shown, (holder) => holder.lockId, [
      { title: "Client", cell: client },
      { title: "Mode", kind: "minor", cell: mode },
      { title: "Details", kind: "minor", cell: (holder) => metadata(holder.metadata) },
      { title: "Held for", kind: "number", cell: (holder) => since(holder.acquiredAt) },
      { title: "Expires", kind: "number minor", cell: expiry },
      { title: "Fencing token", kind: "number minor", cell: (holder) => holder.fencingToken },
      mayBreak && {
        title: "Action",
        kind: "action",
        cell: (it) => action("Break", () => breakLock(lockName, it.lockId)),
      },
    ]),
    holderCount > shown.length && footnote(`Showing ${portion(shown.length, holderCount, "holder")}.`),
  ];
}

/** @param {NonNullable<Api.Lock["intents"]>} intents */
function intentsTable({ first = [] }) {
  if (first.length === 0) return empty("None of them can be shown.");
  return table("Locks below", first, (below) => below.lockName, [
    { title: "Lock", cell: (below) => link("locks", below.lockName) },
    { title: "Held by", cell: (below) => name(below.holder) },
    { title: "Mode", cell: (below) => below.mode },
  ]);
}

/** @param {Api.Holder} holder */
function mode({ mode, permits }) {
  return permits === undefined ? mode : `${mode}, ${count(permits, "permit")}`;
}

/** @param {Api.Holder} holder */
function expiry({ expiresAt }) {
  return expiresAt ? relative(expiresAt) : quiet("with session");
}
