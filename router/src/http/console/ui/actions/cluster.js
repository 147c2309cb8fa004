// Drains and activates a node, and transfers the leadership of a shard.

import { post, readCurrent } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, numbered } from "../lib/format.js";
import { confirmChange } from "../parts/dialog.js";
import { status } from "../parts/text.js";

const MEMBERS_CHANGED = "The state of the nodes has changed.";

/** @param {number} id */
export function drainNode(id) {
  confirmChange({
    changed: MEMBERS_CHANGED,
    async ask() {
      const { node, others, state } = await readNodes(id);
      if (node?.state !== "active") return { title: `Node ${id} is not active`, body: null, state };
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
      /** @type {Api.Shards | null} */
      const all = await readCurrent("/cluster/shards");
      const leader = [all?.placement, ...(all?.shards ?? [])].find((shard) => shard?.id === id)?.leader ?? null;
      const state = String(leader);
      if (leader === null) return { title: `Shard ${id} has no leader`, body: null, state };
      if (leader === to) return { title: `Node ${to} leads shard ${id}`, body: null, state };
      return {
        title: `Let node ${to} lead shard ${id}?`,
        body: [
          h("p", {}, `Node ${leader} hands it over. The shard's calls wait for a moment, and its locks stay held.`),
          h("p", {}, "The cluster moves leaderships by itself later if they are uneven."),
        ],
        state,
        answer: {
          label: `Transfer to node ${to}`,
          run: () => post(`/cluster/shards/${id}/transfer`, { to }),
          done: `Asked node ${leader} to transfer shard ${id} to node ${to}.`,
        },
      };
    },
  });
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
