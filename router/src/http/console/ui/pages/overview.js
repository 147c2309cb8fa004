// The overview: what is wrong and what to do, the load, and the locks and sessions that most need a look.

import { may, mayListSessions } from "../lib/access.js";
import { pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { capitalize, count, duration, number } from "../lib/format.js";
import { loadHistory, total } from "../lib/load.js";
import { href } from "../lib/routes.js";
import { LOCKS, scan } from "../lib/scan.js";
import { freshness, poll, readJson } from "../lib/store.js";
import { chart } from "../parts/chart.js";
import { columns, empty, heading, loaded, panel, sheet, table } from "../parts/layout.js";
import { bar, link, name, none, prose, quiet, since, status } from "../parts/text.js";
import { holderOf } from "./locks.js";

const ROWS = 6;
/** The checks wait for unreachable nodes, and run twice if they find something. */
const DOCTOR_TIMEOUT_MS = 40_000;
/** A session that has been silent for this share of its TTL is close to expiry, as in `wardlock doctor`. */
const CLOSE_TO_EXPIRY = 0.75;

export function overviewPage() {
  const panels = [
    may("read", "lock") && contendedLocks(),
    mayListSessions() && sessionsNearExpiry(),
    may("administer", "cluster") && busiestClients(),
  ];
  const cluster = may("read", "cluster") && [findings(), totals(), charts()];
  const hasNothing = !cluster && !panels.some(Boolean);
  return [heading("Overview"), cluster, hasNothing ? sheet(empty("Choose a section from the menu.")) : columns(panels)];
}

function findings() {
  /** @type {Resource<Api.Report>} */
  const report = poll("/console/findings", {
    everyMs: 5000,
    load: (path, options) => readJson(path, { ...options, timeoutMs: DOCTOR_TIMEOUT_MS }),
  });
  // The report is older than the rest of the page, which it must not contradict.
  const { nodes = [], shards = [] } = members();
  const isUp = nodes.every((node) => node.reachable) && shards.every((shard) => shard.leader !== null);
  const isCurrent = isUp && !report.error && freshness() === "live";
  const content = loaded(report, ({ healthy, findings, notes, fine, unknown }) => [
    findings.map((finding) => findingView("bad", finding)),
    notes.map((note) => findingView("quiet", note)),
    h(
      "details",
      {},
      h(
        "summary",
        {},
        healthy && isCurrent ? status("good", h("strong", {}, "The cluster is healthy")) : null,
        quiet(
          `${count(fine.length, "check")} passed`,
          unknown.length > 0 && `, ${count(unknown.length, "check")} not possible`,
        ),
      ),
      h(
        "ul",
        {},
        unknown.map((check) => h("li", {}, status("warn", prose(capitalize(check))))),
        fine.map((check) => h("li", {}, status("good", prose(capitalize(check))))),
      ),
    ),
  ]);
  return h("section", { class: "panel findings", "aria-label": "Findings" }, content);
}

/**
 * @param {Tone} tone
 * @param {Api.Finding} finding
 */
function findingView(tone, finding) {
  // The statement of a finding may be followed by a cause that is too long for a heading.
  const [, what = "", cause] = /^(.*?)(?:: (.{60,}))?$/s.exec(finding.what) ?? [];
  return h(
    "article",
    {},
    h("h2", {}, status(tone, prose(capitalize(what)))),
    h(
      "dl",
      {},
      // A cause can begin with a user's name for something, whose case matters.
      cause && [h("dt", {}, "Details"), h("dd", {}, prose(cause))],
      [h("dt", {}, "Why it matters"), h("dd", {}, prose(capitalize(finding.why)))],
      [h("dt", {}, "What to do"), h("dd", {}, prose(capitalize(finding.do)))],
    ),
  );
}

function members() {
  const nodes = /** @type {Resource<Api.Nodes>} */ (poll("/cluster/nodes")).data?.nodes;
  const shards = /** @type {Resource<Api.Shards>} */ (poll("/cluster/shards")).data?.shards;
  return { nodes, shards };
}

function totals() {
  const { nodes, shards } = members();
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
    tile("Shards with a leader", href("shards"), shards && fraction(shards, (shard) => shard.leader !== null, "bad")),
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
      {
        title: "Held for",
        kind: "number minor",
        cell: ({ lock }) => (lock?.holders[0] ? since(lock.holders[0].acquiredAt) : none()),
      },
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
  const list = scan(LOCKS, { held: "false" });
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
  return panel("Busiest clients", content);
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
