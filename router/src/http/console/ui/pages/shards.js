// The map and the list of shards, and one shard with its replicas.

import { transferLeadership } from "../actions/cluster.js";
import { may } from "../lib/access.js";
import { h } from "../lib/dom.js";
import { count, duration, number } from "../lib/format.js";
import { loadHistory } from "../lib/load.js";
import { href } from "../lib/routes.js";
import { groupsOf, leaderless, pollShards } from "../lib/shards.js";
import { chart } from "../parts/chart.js";
import { action, empty, facts, footnote, heading, loaded, panel, scrollable, sheet, table } from "../parts/layout.js";
import { movesPanel, shardLink } from "../parts/moves.js";
import { bar, none, quiet, status, tally } from "../parts/text.js";

/** The number of shards in one row of the map. */
const MAP_WIDTH = 32;
/** A busy shard always has some entries in flight, so a replica counts as behind only beyond this many. */
const MAX_LAG = 1000;

/** @satisfies {Record<string, {sign: string, tone: Tone, words: string}>} */
const ROLES = {
  leader: { sign: "L", tone: "good", words: "Leads" },
  follower: { sign: "·", tone: "quiet", words: "Follows" },
  behind: { sign: "~", tone: "warn", words: "Behind" },
  leaderless: { sign: "?", tone: "warn", words: "Has no leader" },
  unreachable: { sign: "×", tone: "bad", words: "Unreachable" },
};

export function shardsPage() {
  const all = pollShards();
  const legend = Object.values(ROLES).map((role) => h("span", {}, mark(role), ` ${role.words}`));
  return [
    heading("Shards", all.data && summary(all.data)),
    panel(
      "Replicas by node",
      loaded(all, (data) => [map(groupsOf(data)), footnote(h("span", { class: "pairs" }, legend))]),
      "Shard 0 stores the shard map",
    ),
    movesPanel({ hideIfEmpty: true }),
    all.data && panel("Load", loadTable(all.data.shards)),
  ];
}

/** @param {string} id */
export function shardPage(id) {
  const all = pollShards();
  const shard = all.data && groupsOf(all.data).find((group) => String(group.id) === id);
  if (!shard) return [heading("Shard"), sheet(loaded(all, () => empty("The cluster has no such shard.")))];
  const leader = shard.leader === null ? status("bad", "No leader") : status("good", `Led by node ${shard.leader}`);
  return [
    heading(`Shard ${shard.id}`, [leader, shard.term !== null && quiet(` in term ${shard.term}`)]),
    shard.id === all.data?.placement?.id
      ? sheet(empty("This shard stores the shard map and the access policy, not locks."))
      : shardLoad(shard.id),
    panel("Replicas", replicasTable(shard)),
  ];
}

/** @param {Api.Shards} groups */
function summary({ placement, shards }) {
  const unled = leaderless({ placement: null, shards }).length;
  const isDegraded = (/** @type {Api.Shard} */ shard) => shard.replicas.some((replica) => !replica.reachable);
  const degraded = shards.filter(isDegraded).length;
  const all = count(shards.length, "shard");
  if (unled > 0) return status("bad", `${unled} of ${all} without a leader`);
  if (placement?.leader === null) return status("bad", "Shard 0 has no leader");
  if (degraded === 0 && placement && isDegraded(placement)) return status("warn", "Shard 0 is short of a replica");
  return degraded > 0
    ? status("warn", `${degraded} of ${all} short of a replica`)
    : status("good", `${all}, all replicas reachable`);
}

/**
 * @param {Api.Shard} shard
 * @param {Api.Replica} replica
 */
function roleOf({ leader }, { node, reachable, lag }) {
  if (!reachable) return ROLES.unreachable;
  if (leader === null) return ROLES.leaderless;
  if (leader === node) return ROLES.leader;
  return (lag ?? 0) > MAX_LAG ? ROLES.behind : ROLES.follower;
}

/** @param {ReturnType<typeof roleOf>} role */
function mark({ sign, tone, words }) {
  return h("span", { class: `mark ${tone}`, role: "img", "aria-label": words, title: words }, sign);
}

/** @param {Api.Shard[]} groups */
function map(groups) {
  const nodes = [...new Set(groups.flatMap((shard) => shard.replicas.map((replica) => replica.node)))].sort(
    (a, b) => a - b,
  );
  const parts = Map.groupBy(groups, (shard) => Math.floor(Math.max(shard.id - 1, 0) / MAP_WIDTH));
  const tables = [...parts.values()].map((shards) => {
    const titles = shards.map(({ id }) => h("th", { scope: "col" }, h("a", { href: href("shards", id) }, id)));
    const rows = nodes.map((node) => {
      const cells = shards.map((shard) => {
        const replica = shard.replicas.find((candidate) => candidate.node === node);
        return h("td", {}, replica && mark(roleOf(shard, replica)));
      });
      return h("tr", {}, h("th", { scope: "row" }, `Node ${node}`), cells);
    });
    const head = h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Shard"), titles));
    return h("table", { class: "map" }, head, h("tbody", {}, rows));
  });
  return scrollable("Replicas by node", tables);
}

/** @param {Api.Shard[]} shards */
function loadTable(shards) {
  const sample = loadHistory().data?.at(-1);
  const rows = shards.map((shard) => ({
    ...shard,
    load: sample?.load.shards.find(({ id }) => id === shard.id),
    rates: sample?.shards.get(shard.id),
  }));
  const busiest = Math.max(1, ...rows.map(({ rates }) => rates?.writes ?? 0));
  return table("Load", rows, (row) => row.id, [
    { title: "Shard", cell: (row) => shardLink(row.id) },
    { title: "Leader", cell: ({ leader }) => (leader === null ? status("bad", "None") : `Node ${leader}`) },
    { title: "Term", kind: "number minor", cell: (row) => row.term ?? none() },
    { title: "Locks", kind: "number", cell: ({ load }) => (load ? tally(load.grants) : none()) },
    { title: "Waiters", kind: "number minor", cell: ({ load }) => (load ? tally(load.waiters) : none()) },
    { title: "Sessions", kind: "number minor", cell: ({ load }) => (load ? tally(load.sessions) : none()) },
    {
      title: "Commit latency",
      kind: "number minor",
      cell: ({ rates }) => (rates?.commitMs ? duration(rates.commitMs / 1000) : none()),
    },
    {
      title: "Writes/s",
      kind: "number",
      cell: ({ rates }) => (rates ? [tally(rates.writes), bar(rates.writes / busiest)] : none()),
    },
  ]);
}

/** @param {number} id */
function shardLoad(id) {
  const samples = (loadHistory().data ?? []).map(({ at, load, shards }) => ({
    at,
    load: load.shards.find((shard) => shard.id === id),
    rates: shards.get(id),
  }));
  const load = samples.at(-1)?.load;
  return [
    sheet(
      facts([
        ["Locks and leaderships", load ? number(load.grants) : none()],
        ["Sessions", load ? number(load.sessions) : none()],
        ["Same leader for", load ? duration(Math.floor(load.ledMs / 1000)) : none()],
      ]),
    ),
    h(
      "div",
      { class: "charts", "data-key": "charts" },
      chart(
        "Write rate",
        "per second",
        samples.map(({ at, rates }) => ({ at, value: rates?.writes })),
      ),
      chart(
        "Mean commit latency",
        "ms",
        samples.map(({ at, rates }) => ({ at, value: rates?.commitMs })),
      ),
      chart(
        "Waiters",
        "queued",
        samples.map(({ at, load }) => ({ at, value: load?.waiters })),
      ),
    ),
  ];
}

/** @param {Api.Shard} shard */
function replicasTable(shard) {
  /** @param {Api.Replica} replica */
  const transfer = (replica) =>
    roleOf(shard, replica) === ROLES.follower &&
    action("Make it the leader", () => transferLeadership(shard, replica.node));
  return table(
    "Replicas",
    shard.replicas.toSorted((a, b) => a.node - b.node),
    (replica) => replica.node,
    [
      { title: "Node", cell: (replica) => `Node ${replica.node}` },
      { title: "Role", cell: (replica) => status(roleOf(shard, replica).tone, roleOf(shard, replica).words) },
      {
        title: "Applied index",
        kind: "number minor",
        cell: ({ applied }) => (applied === null ? none() : number(applied)),
      },
      { title: "Entries behind", kind: "number minor", cell: ({ lag }) => (lag === null ? none() : tally(lag)) },
      may("administer", "cluster") && { title: "Action", kind: "action", cell: transfer },
    ],
  );
}
