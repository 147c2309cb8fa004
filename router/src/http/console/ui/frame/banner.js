// The band above every page that says when the gateway or the cluster is in trouble.

import { may } from "../lib/access.js";
import { lastResponseAt } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { capitalize, clock, numbered } from "../lib/format.js";
import { href } from "../lib/routes.js";
import { groupsOf, leaderless, pollShards } from "../lib/shards.js";
import { freshness } from "../lib/store.js";
import { status } from "../parts/text.js";

/** @param {Api.Cluster | undefined} cluster */
export function banner(cluster) {
  /** @type {Resource<Api.Shards>} */
  const shards = may("read", "cluster") ? pollShards() : {};
  const state = freshness();
  const notice = state === "offline" ? offline(cluster) : trouble(shards, state === "stale");
  return h("div", { class: "banner", role: "status", "data-key": "banner" }, notice);
}

/** @param {Api.Cluster | undefined} cluster */
function offline(cluster) {
  const others = (cluster?.nodes ?? []).flatMap(({ id, http }) => {
    const origin = http && gatewayOrigin(http);
    if (!origin || origin === location.origin) return [];
    return [h("a", { href: `${origin}/ui/${location.hash}` }, `Open on node ${id}`)];
  });
  const words = `The gateway does not respond. This page is as of ${clock(lastResponseAt())}, and keeps trying.`;
  return h("p", { class: "notice bad" }, status("bad", words), others);
}

/**
 * A gateway uses TLS unless it is on loopback.
 * @param {string} address
 */
function gatewayOrigin(address) {
  const scheme = /^(127\.|localhost:|\[::1\]:)/.test(address) ? "http" : "https";
  return URL.canParse(`${scheme}://${address}`) ? new URL(`${scheme}://${address}`).origin : null;
}

/**
 * @param {Resource<Api.Shards>} resource
 * @param {boolean} isStale
 */
function trouble({ data, error }, isStale) {
  const [shards, unled] = data ? [groupsOf(data), leaderless(data)] : [[], []];
  const replicas = Map.groupBy(
    shards.flatMap((shard) => shard.replicas),
    (replica) => replica.node,
  );
  const down = [...replicas].filter(([, own]) => !own.some((replica) => replica.reachable)).map(([node]) => node);
  const sentences = [
    down.length > 0 &&
      `${numbered(
        "node",
        down.sort((a, b) => a - b),
      )} ${down.length === 1 ? "is" : "are"} unreachable.`,
    unled.length > 0 && `${numbered("shard", unled)} ${unled.length === 1 ? "has" : "have"} no leader.`,
    isStale && "this page is read from replicas that may be behind, so nothing on it can be changed.",
    down.length > 0 &&
      unled.length === 0 &&
      !isStale &&
      !error &&
      shards.every(hasMajority) &&
      "every shard has a leader.",
  ].filter((sentence) => sentence !== false);
  if (sentences.length === 0) return null;
  const tone = unled.length > 0 ? "bad" : "warn";
  const links = shards.length > 0 && [
    h("a", { href: href("") }, "What to do"),
    h("a", { href: href("shards") }, "Shards"),
  ];
  return h("p", { class: `notice ${tone}` }, status(tone, sentences.map(capitalize).join(" ")), links);
}

/**
 * A leader that has lost its followers still reports itself for a while.
 * @param {Api.Shard} shard
 */
function hasMajority({ replicas }) {
  return 2 * replicas.filter((replica) => replica.reachable).length > replicas.length;
}
