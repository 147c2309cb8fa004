// Facts about the shards, on which all pages must agree.

import { poll } from "./store.js";

/** @returns {Resource<Api.Shards>} */
export function pollShards() {
  return poll("/cluster/shards");
}

/**
 * All shards, starting with shard 0, which stores the shard map.
 * @param {Api.Shards} all
 */
export function groupsOf({ placement, shards }) {
  return placement ? [placement, ...shards] : shards;
}

/**
 * The numbers of the shards without a leader, shard 0 included.
 * @param {Api.Shards} all
 */
export function leaderless(all) {
  return groupsOf(all).flatMap(({ id, leader }) => (leader === null ? [id] : []));
}
