// The replicas that are moving between nodes.

import { h } from "../lib/dom.js";
import { capitalize, duration, numbered } from "../lib/format.js";
import { href } from "../lib/routes.js";
import { poll } from "../lib/store.js";
import { empty, footnote, loaded, panel, table } from "./layout.js";
import { none, prose, status } from "./text.js";

export function movesPanel({ hideIfEmpty = false } = {}) {
  /** @type {Resource<Api.Moves>} */
  const progress = poll("/cluster/moves");
  if (hideIfEmpty && !progress.data?.moves.length && !progress.data?.blocked.length) return null;
  const nodes = (/** @type {number[]} */ ids) => (ids.length > 0 ? numbered("node", ids) : none());
  const content = loaded(progress, ({ moves, blocked }) => [
    moves.length + blocked.length === 0 && empty("No replica is moving."),
    moves.length > 0 &&
      table("Moves", moves, (move) => move.shard, [
        { title: "Shard", cell: (move) => shardLink(move.shard) },
        { title: "From", cell: (move) => nodes(move.from) },
        { title: "To", cell: (move) => nodes(move.to) },
        { title: "Waits for", kind: "wide", cell: (move) => prose(move.waitsFor) },
        { title: "Running for", kind: "number", cell: (move) => duration(move.age) },
      ]),
    blocked.map(({ shards, why }) =>
      footnote(status("warn", `${capitalize(numbered("shard", shards))} cannot move: `, prose(why))),
    ),
  ]);
  return panel("Moves", content);
}

/** @param {number} id */
export function shardLink(id) {
  return h("a", { href: href("shards", id) }, `Shard ${id}`);
}
