// Drains and activates a node, and transfers the leadership of a shard.

import { post, readCurrent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { capitalize, count, numbered } from "../lib/format.js";
import { groupsOf } from "../lib/shards.js";
import { readJson, sleep } from "../lib/store.js";
import { confirmChange } from "../parts/confirm.js";
import { toast } from "../parts/dialog.js";
import { prose, status } from "../parts/text.js";

const MEMBERS_CHANGED = "The state of the nodes has changed.";
/** How often, and at which interval, the result of a transfer is read. */
const [TRANSFER_READS, TRANSFER_INTERVAL_MS] = [20, 500];

/** @param {number} id */
export function drainNode(id) {
  confirmChange({
    changed: MEMBERS_CHANGED,
    async ask() {
      const [{ node, others, state }, obstacle] = await Promise.all([readNodes(id), whyNotDrain(id)]);
      if (node?.state !== "active") return { title: `Node ${id} is not active`, body: null, state };
      if (obstacle) return { title: `Node ${id} cannot be drained`, body: h("p", {}, prose(obstacle)), state };
      const down = others.filter((other) => !other.reachable).map((other) => other.id);
      const moving = `${count(node.leads ?? 0, "leadership")} and ${count(node.replicas, "replica")}`;
      return {
        title: `Drain node ${id}?`,
        body: [
          h("p", {}, `Its ${moving} move to other nodes. It stays a member, and you can activate it again.`),
          down.length > 0 && h("p", {}, status("warn", `Unreachable now: ${numbered("node", down)}.`)),
        ],
        state,
        answer: {
          label: `Drain node ${id}`,
          run: () => post(`/cluster/nodes/${id}/drain`),
          wasDone: async () => (await readNodes(id)).node?.state === "draining",
          done: `Node ${id} is draining.`,
        },
      };
    },
  });
}

/** @param {number} id */
export function activateNode(id) {
  confirmChange({
    changed: MEMBERS_CHANGED,
    isDestructive: false,
    async ask() {
      const { node, state } = await readNodes(id);
      if (node?.state !== "draining") return { title: `Node ${id} is not draining`, body: null, state };
      return {
        title: `Activate node ${id}?`,
        body: h("p", {}, "Replicas and leaderships move to it until the nodes are even."),
        state,
        answer: {
          label: `Activate node ${id}`,
          run: () => post(`/cluster/nodes/${id}/activate`),
          wasDone: async () => (await readNodes(id)).node?.state === "active",
          done: `Node ${id} is active.`,
        },
      };
    },
  });
}

/**
 * @param {Api.Shard} seen The shard as the page showed it.
 * @param {number} to
 */
export function transferLeadership({ id, leader: seenLeader }, to) {
  confirmChange({
    expected: String(seenLeader),
    changed: "The shard's leader has changed.",
    isDestructive: false,
    async ask() {
      const { all, shard } = await readShard(id);
      const leader = shard?.leader ?? null;
      const state = String(leader);
      if (!all || !shard || leader === null) return { title: `Shard ${id} has no leader`, body: null, state };
      if (leader === to) return { title: `Node ${to} leads shard ${id}`, body: null, state };
      const undone =
        `Node ${to} would lead too many shards, so the cluster will move this one or another off it within seconds. ` +
        `To keep leaders off node ${leader}, give it the setting \`avoid_leadership\`.`;
      return {
        title: `Let node ${to} lead shard ${id}?`,
        body: [
          h("p", {}, `Node ${leader} hands it over. The shard's calls wait for a moment, and its locks stay held.`),
          unbalances(all, shard, to) && h("p", {}, status("warn", prose(undone))),
        ],
        state,
        answer: {
          label: `Transfer to node ${to}`,
          run: () => post(`/cluster/shards/${id}/transfer`, { to }),
          wasDone: async () => (await readShard(id)).shard?.term !== shard.term,
          done: `Asked node ${leader} to transfer shard ${id} to node ${to}.`,
          afterwards: () => reportTransfer(shard, to),
        },
      };
    },
  });
}

/**
 * Whether a transfer lets a node lead two shards more than another replica's node. Shard 0 does not count.
 * @param {Api.Shards} all
 * @param {Api.Shard} shard
 * @param {number} to
 */
function unbalances({ shards }, shard, to) {
  const leaders = shards.map((other) => (other === shard ? to : other.leader));
  const leads = (/** @type {number} */ node) => leaders.filter((leader) => leader === node).length;
  return (
    shards.includes(shard) && shard.replicas.some(({ node, reachable }) => reachable && leads(to) > leads(node) + 1)
  );
}

/**
 * Says what has come of a transfer, which the cluster can undo at once.
 * @param {Api.Shard} before
 * @param {number} to
 */
async function reportTransfer({ id, term }, to) {
  let hasLed = false;
  for (let reads = 0; reads < TRANSFER_READS; reads++) {
    await sleep(TRANSFER_INTERVAL_MS);
    const shard = (await readShard(id).catch(() => null))?.shard;
    if (!shard || shard.leader === null || shard.term === term) continue;
    if (shard.leader !== to) {
      const why = "The cluster keeps its leaders balanced, and off nodes that are slow or avoid leadership.";
      return toast("warn", `The transfer did not last: node ${shard.leader} leads shard ${id} now. ${why}`);
    }
    if (!hasLed) toast("good", `Node ${to} leads shard ${id}.`);
    hasLed = true;
  }
  if (!hasLed) toast("warn", `Node ${to} has not taken over shard ${id} so far.`);
}

/** @param {number} id */
async function readShard(id) {
  /** @type {Api.Shards | null} */
  const all = await readCurrent("/cluster/shards");
  return { all, shard: all && groupsOf(all).find((shard) => shard.id === id) };
}

/**
 * The reason why the cluster would decline to drain a node, if there is one.
 * @param {number} id
 */
async function whyNotDrain(id) {
  /** @type {{data: Api.Drains}} */
  const { data } = await readJson("/console/drains");
  const why = data.declined.find((node) => node.id === id)?.why;
  return why && `${capitalize(why)}.`;
}

/** @param {number} id */
async function readNodes(id) {
  /** @type {Api.Nodes | null} */
  const list = await readCurrent("/cluster/nodes");
  const nodes = list?.nodes ?? [];
  return {
    node: nodes.find((node) => node.id === id),
    others: nodes.filter((node) => node.id !== id),
    state: JSON.stringify(nodes.map((node) => [node.id, node.state, node.reachable])),
  };
}
