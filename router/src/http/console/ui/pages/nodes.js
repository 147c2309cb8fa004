// The nodes, and the replicas that move between them.

import { activateNode, drainNode } from "../actions/cluster.js";
import { may } from "../lib/access.js";
import { h } from "../lib/dom.js";
import { capitalize, count, size } from "../lib/format.js";
import { poll } from "../lib/store.js";
import { action, footnote, heading, loaded, sheet, table } from "../parts/layout.js";
import { movesPanel } from "../parts/moves.js";
import { name, none, prose, quiet, relative, status } from "../parts/text.js";

export function nodesPage() {
  /** @type {Resource<Api.Nodes>} */
  const list = poll("/cluster/nodes");
  const content = loaded(list, ({ nodes }) => [
    nodesTable(nodes),
    nodes.map(({ id, error }) => error && footnote(`Node ${id}: `, prose(error))),
  ]);
  return [heading("Nodes", list.data && summary(list.data.nodes)), sheet(content), movesPanel()];
}

/** @param {Api.Node[]} nodes */
function summary(nodes) {
  const down = nodes.filter((node) => !node.reachable).length;
  const all = count(nodes.length, "node");
  return down > 0 ? status("warn", `${down} of ${all} unreachable`) : status("good", `${all}, all reachable`);
}

/** @param {Api.Node[]} nodes */
function nodesTable(nodes) {
  /** @type {Resource<Api.Vitals>} */
  const vitals = poll("/console/vitals", { everyMs: 5000 });
  const rows = nodes.map((node) => ({ ...vitals.data?.nodes.find(({ id }) => id === node.id), ...node }));
  return table("Nodes", rows, (node) => node.id, [
    { title: "Node", cell: (node) => h("strong", {}, `Node ${node.id}`) },
    { title: "State", cell: state },
    { title: "Address", kind: "minor", cell: (node) => name(node.quic) },
    nodes.some((node) => node.domain) && {
      title: "Failure domain",
      kind: "minor",
      cell: (node) => name(node.domain ?? ""),
    },
    { title: "Version", kind: "minor", cell: (node) => node.version ?? none() },
    { title: "Shards led", kind: "number", cell: (node) => node.leads ?? none() },
    { title: "Replicas", kind: "number minor", cell: (node) => node.replicas },
    { title: "Free disk", kind: "number minor", cell: freeDisk },
    {
      title: "Certificate expires",
      kind: "number minor",
      cell: ({ certificateExpires }) => (certificateExpires ? relative(certificateExpires * 1000) : none()),
    },
    may("administer", "cluster") && { title: "Action", kind: "action", cell: nodeAction },
  ]);
}

/** @param {Api.Node} node */
function state({ state, reachable, replicas }) {
  if (!reachable) return [status("bad", "Unreachable"), state !== "active" && quiet(`, ${state}`)];
  if (state === "draining" && replicas === 0) return status("quiet", "Drained");
  return status(state === "active" ? "good" : "warn", capitalize(state));
}

/** @param {Partial<Api.NodeVitals>} vitals */
function freeDisk({ diskFree, diskLow }) {
  if (diskFree == null) return none();
  return diskFree < (diskLow ?? 0) ? status("bad", `${size(diskFree)}, full`) : size(diskFree);
}

/** @param {Api.Node} node */
function nodeAction({ id, state }) {
  if (state === "active") return action("Drain", () => drainNode(id));
  return state === "draining" && action("Activate", () => activateNode(id));
}
