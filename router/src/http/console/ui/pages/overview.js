// The overview: what is wrong and what to do, the load, and the locks and sessions that most need a look.

import { may, mayListSessions } from "../lib/access.js";
import { pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { duration, number, numbered, portion } from "../lib/format.js";
import { loadHistory, total } from "../lib/load.js";
import { href } from "../lib/routes.js";
import { LOCKS, scan } from "../lib/scan.js";
import { leaderless, pollShards } from "../lib/shards.js";
import { poll } from "../lib/store.js";
import { chart } from "../parts/chart.js";
import { findingsPanel } from "../parts/findings.js";
import { columns, empty, footnote, heading, loaded, panel, sheet, table } from "../parts/layout.js";
import { bar, link, name, none, quiet, status } from "../parts/text.js";
import { jobsTable } from "./jobs.js";
import { heldFor, holderOf } from "./locks.js";

const ROWS = 6;
/** A session that has been silent for this share of its TTL is close to expiry, as in `wardlock doctor`. */
const CLOSE_TO_EXPIRY = 0.75;

export function overviewPage() {
  const panels = [
    may("read", "lock") && contendedLocks(),
    mayListSessions() && sessionsNearExpiry(),
    may("administer", "cluster") && busiestClients(),
  ];
  /** @type {Resource<Api.Page & {jobs: Api.Job[]}> | false} */
  const jobs = may("read", "lock") && poll("/jobs?unhealthy=true", { everyMs: 5000 });
  const areJobsWell = !jobs || (jobs.data?.jobs.length === 0 && !jobs.error);
  const readsCluster = may("read", "cluster");
  return [
    heading("Overview"),
    readsCluster && findingsPanel(isUp() && areJobsWell),
    jobs && unhealthyJobs(jobs),
    readsCluster && [totals(), charts()],
    readsCluster || panels.some(Boolean) ? columns(panels) : sheet(empty("Choose a section from the menu.")),
  ];
}

function members() {
  return { nodes: /** @type {Resource<Api.Nodes>} */ (poll("/cluster/nodes")), shards: pollShards() };
}

/** Whether it is known that all nodes are reachable, and that all shards have a leader. */
function isUp() {
  const { nodes, shards } = members();
  if (!nodes.data || !shards.data || nodes.error || shards.error) return false;
  return nodes.data.nodes.every((node) => node.reachable) && leaderless(shards.data).length === 0;
}

/** @param {Resource<Api.Page & {jobs: Api.Job[]}>} resource */
function unhealthyJobs(resource) {
  const { jobs = [], next = null } = resource.data ?? {};
  if (jobs.length === 0) return null;
  const shown = jobs.slice(0, ROWS);
  const all = h(
    "a",
    { href: href("jobs", null, { show: "unhealthy" }) },
    portion(shown.length, jobs.length, "job", !!next),
  );
  return panel(
    "Failing or overdue jobs",
    loaded(resource, () => jobsTable(shown)),
    all,
  );
}

function totals() {
  const [nodes, all] = [members().nodes.data?.nodes, members().shards.data];
  const ledShards = all && [
    fraction(all.shards, (shard) => shard.leader !== null, "bad"),
    all.placement?.leader === null && h("div", {}, status("bad", "Shard 0 has none")),
  ];
  const sample = loadHistory().data?.at(-1);
  /** @param {Parameters<typeof total>[1]} field */
  const counted = (field) => {
    if (!sample?.load.shards.length) return null;
    const isPartial = sample.load.shards.length < sample.load.shardCount;
    return [h("strong", {}, number(total(sample, field))), isPartial && quiet(" or more")];
  };
  return h(
    "div",
    { class: "totals", "data-key": "totals" },
    tile("Nodes up", href("nodes"), nodes && fraction(nodes, (node) => node.reachable, "warn")),
    tile("Shards with a leader", href("shards"), ledShards),
    tile("Locks and leaderships", href("locks"), counted("grants")),
    tile("Waiters and candidates", href("waits"), counted("waiters")),
    tile("Sessions", href("sessions"), counted("sessions")),
  );
}

/**
 * @param {string} label
 * @param {string} target
 * @param {Child} value
 */
function tile(label, target, value) {
  return h("a", { class: "panel", href: target }, quiet(label), h("div", {}, value ?? h("strong", {}, none())));
}

/**
 * `2 of 3`.
 * @template T
 * @param {T[]} all
 * @param {(item: T) => boolean} isWell
 * @param {Tone} tone The tone if some are not.
 */
function fraction(all, isWell, tone) {
  const well = all.filter(isWell).length;
  const value = [h("strong", {}, well), quiet(` of ${all.length}`)];
  return well === all.length ? value : status(tone, value);
}

function charts() {
  const samples = loadHistory().data ?? [];
  /** @param {(sample: import("../lib/load.js").Sample) => number | null | undefined} value */
  const series = (value) => samples.map((sample) => ({ at: sample.at, value: value(sample) }));
  return h(
    "div",
    { class: "charts", "data-key": "charts" },
    chart(
      "Write rate",
      "per second",
      series((sample) => sample.total?.writes),
    ),
    chart(
      "Mean commit latency",
      "ms",
      series((sample) => sample.total?.commitMs),
    ),
    chart(
      "Waiters",
      "queued",
      series((sample) => (sample.load.shards.length > 0 ? total(sample, "waiters") : null)),
    ),
  );
}

function contendedLocks() {
  const content = loaded(mostContended(), (locks) => {
    if (locks.length === 0) return empty("Nobody is waiting for a lock.");
    const most = Math.max(...locks.map((row) => row.waiters));
    return table("Most contended locks", locks, (row) => row.lockName, [
      { title: "Lock", cell: (row) => link("locks", row.lockName) },
      { title: "Held by", cell: ({ lock }) => (lock ? holderOf(lock) : none()) },
      { title: "Held for", kind: "number minor", cell: ({ lock }) => (lock ? heldFor(lock) : none()) },
      { title: "Waiters", kind: "number", cell: (row) => [number(row.waiters), bar(row.waiters / most)] },
    ]);
  });
  return panel("Most contended locks", content, h("a", { href: href("waits") }, "Wait graph"));
}

/** @returns {Resource<{lockName: string, waiters: number, lock: Api.Lock | undefined}[]>} */
function mostContended() {
  /** @type {Resource<Api.HotLocks>} */
  const top = poll(`/locks:top?by=waiters&limit=${ROWS}`);
  if (top.error?.status !== 503) {
    const waitedFor = top.data?.locks.filter((hot) => hot.waiters > 0);
    /** @type {(lockName: string) => Resource<Api.Lock>} */
    const details = (lockName) => poll(pathOf("locks", lockName));
    return { ...top, data: waitedFor?.map((hot) => ({ ...hot, lock: details(hot.lockName).data })) };
  }
  // Only leaders rank their locks, but any replica can list those with a queue.
  const list = scan(LOCKS, { contended: "true" });
  const rows = list.data?.rows.map((lock) => ({ lockName: lock.lockName, waiters: lock.queueLength, lock }));
  return { ...list, data: rows?.sort((a, b) => b.waiters - a.waiters).slice(0, ROWS) };
}

function busiestClients() {
  /** @type {Resource<Api.Clients>} */
  const list = poll("/console/clients", { everyMs: 5000 });
  const content = loaded(list, ({ clients }) => {
    const most = clients[0]?.requestsPerSecond;
    if (!most) return empty("No client has sent a request lately.");
    return table("Busiest clients", clients.slice(0, ROWS), (row) => row.client, [
      { title: "Client", cell: (row) => name(row.client) },
      { title: "Acquires/s", kind: "number", cell: (row) => number(Math.ceil(row.acquiresPerSecond)) },
      {
        title: "Requests/s",
        kind: "number",
        cell: (row) => [number(Math.ceil(row.requestsPerSecond)), bar(row.requestsPerSecond / most)],
      },
    ]);
  });
  const missing = list.data?.missingNodes ?? [];
  const gap =
    missing.length > 0 && footnote(status("warn", `The requests at ${numbered("node", missing)} are missing.`));
  return panel("Busiest clients", [content, gap]);
}

function sessionsNearExpiry() {
  /** @type {Resource<Api.Sessions>} */
  const list = poll(`/sessions?tightest&limit=${ROWS}`, { everyMs: 2000 });
  const content = loaded(list, ({ sessions }) => {
    if (sessions.length === 0) return empty("There are no sessions.");
    return table("Sessions closest to expiry", sessions, (session) => session.sessionId, [
      { title: "Client", cell: (session) => link("sessions", session.sessionId, session.clientId) },
      { title: "TTL", kind: "number", cell: (session) => duration(session.ttl) },
      { title: "Longest silence", kind: "number", cell: silence },
    ]);
  });
  return panel("Sessions closest to expiry", content, h("a", { href: href("sessions") }, "All sessions"));
}

/** @param {Api.Session} session */
function silence({ longestSilence, ttl }) {
  if (longestSilence === null) return none();
  const share = longestSilence / ttl;
  const text = duration(longestSilence);
  return share >= CLOSE_TO_EXPIRY ? [status("warn", text), bar(share, "warn")] : [text, bar(share, "quiet")];
}
