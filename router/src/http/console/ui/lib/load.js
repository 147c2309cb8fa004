// The cluster's load over the last minutes. Leaders report counters, and the rates are computed here, so the history
// starts when the page is opened.

import { now } from "./api.js";
import { poll, readJson } from "./store.js";

/** The longest history. */
export const HISTORY_MS = 300_000;
/** A longer time between two samples is a gap in the history. */
export const GAP_MS = 6000;

/**
 * @typedef {object} Rates
 * @property {number} writes Per second.
 * @property {number | null} commitMs The mean time of a commit; null if there was none.
 */

/**
 * @typedef {object} Sample
 * @property {number} at
 * @property {Api.Load} load
 * @property {Map<number, Rates>} shards The rates of the shards whose leader has not changed since the last sample.
 * @property {Rates | null} total
 */

/** @type {Sample[]} */
let samples = [];

/** @returns {Resource<Sample[]>} The oldest sample comes first. */
export function loadHistory() {
  return poll("/console/load", { load: takeSample });
}

/**
 * The sum of one number over all shards that have answered.
 * @param {Sample} sample
 * @param {"grants" | "waiters" | "sessions"} field
 */
export function total(sample, field) {
  return sum(sample.load.shards, (shard) => shard[field]);
}

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => number} value
 */
export function sum(items, value) {
  return items.reduce((result, item) => result + value(item), 0);
}

/** @param {string} path */
async function takeSample(path) {
  /** @type {{data: Api.Load}} */
  const { data: load } = await readJson(path);
  const at = now();
  const last = samples.at(-1);
  // The gateway has sent its shared response again.
  if (last && load.shards.length > 0 && JSON.stringify(last.load) === JSON.stringify(load)) return { data: samples };

  const earlier = last && at - last.at < GAP_MS ? last.load.shards : [];
  const changes = load.shards.flatMap((shard) => {
    const before = earlier.find(({ id, term, ledMs }) => id === shard.id && term === shard.term && ledMs < shard.ledMs);
    return before ? [difference(shard, before)] : [];
  });
  const shards = new Map(changes.map((change) => [change.id, ratesOf([change])]));
  const sample = { at, load, shards, total: changes.length > 0 ? ratesOf(changes) : null };
  samples = [...samples.filter((kept) => at - kept.at < HISTORY_MS), sample];
  return { data: samples };
}

/**
 * @param {Api.ShardLoad} shard
 * @param {Api.ShardLoad} before
 */
function difference(shard, before) {
  return {
    id: shard.id,
    writes: ((shard.writes - before.writes) * 1000) / (shard.ledMs - before.ledMs),
    commits: shard.commits - before.commits,
    commitMs: shard.commitMs - before.commitMs,
  };
}

/**
 * @param {ReturnType<typeof difference>[]} changes
 * @returns {Rates}
 */
function ratesOf(changes) {
  const commits = sum(changes, (change) => change.commits);
  return {
    writes: sum(changes, (change) => change.writes),
    commitMs: commits > 0 ? sum(changes, (change) => change.commitMs) / commits : null,
  };
}
