// The newest events, and the gaps between them.

import { now, Problem } from "./api.js";
import { readStream } from "./event-stream.js";
import { contains } from "./scan.js";
import { live, redraw, refresh, sleep } from "./store.js";

/** Maximum number of entries in a feed. */
export const ENTRIES = 200;
/** Nobody can read more events in a second, and the nodes should not send them for nothing. */
export const MAX_RATE = 200;
/** Maximum number of feeds that keep their entries while another page is shown. */
const KEPT_FEEDS = 5;
const RETRY_MS = 1000;
/** A busy stream is drawn at most this often. */
const DRAW_MS = 250;

/** @typedef {{gap: "compacted" | "restored" | "paused" | "flooded", noticedAt: number}} Gap */

/**
 * @typedef {object} Feed
 * @property {(Api.Event | Gap)[]} entries The newest comes first.
 * @property {"running" | "paused" | "flooded"} state
 * @property {boolean} isConnected
 * @property {number} [startedAt] The time of its first connection.
 * @property {string} [lastId]
 */

/** @type {Map<string, Feed>} The one that was shown last comes last. */
const feeds = new Map();

/**
 * A feed that is kept up to date. One that was shown before continues with the next event.
 * @param {string} path
 * @param {string} text A part of the names to keep. The server filters by prefix only.
 * @returns {Resource<Feed>}
 */
export function liveFeed(path, text) {
  const key = `${path} ${text}`;
  const feed = feeds.get(key) ?? { entries: [], state: "running", isConnected: false };
  feeds.delete(key);
  feeds.set(key, feed);
  for (const old of [...feeds.keys()].slice(0, -KEPT_FEEDS)) feeds.delete(old);
  const { error } = live(key, (resource, signal) => follow(feed, path, text, resource, signal));
  const isShown = feed.startedAt !== undefined && (error?.isTemporary ?? true);
  return { data: isShown ? feed : undefined, error };
}

/**
 * A feed that runs again starts with the events of that moment.
 * @param {Feed} feed
 * @param {Feed["state"]} state
 */
export function setState(feed, state) {
  Object.assign(feed, { state, lastId: undefined });
  if (state !== "running") addGap(feed, state);
  refresh();
}

/**
 * @param {Feed} feed
 * @param {string} path
 * @param {string} text
 * @param {Resource<unknown>} resource
 * @param {AbortSignal} signal
 */
async function follow(feed, path, text, resource, signal) {
  // Events are counted by their own time, so that catching up after a pause of the tab is no flood.
  let second = { at: "", events: 0 };

  /** @param {import("./event-stream.js").Message} message */
  function receive({ id, event, data }) {
    // A gateway that cannot serve the stream now only says when to try again.
    if (id !== undefined) {
      Object.assign(feed, { lastId: id, isConnected: true, startedAt: feed.startedAt ?? now() });
      resource.error = undefined;
    }
    if (event === "compacted" || event === "restored") addGap(feed, event);
    /** @type {Api.Event | null} */
    const happened = data ? JSON.parse(data) : null;
    if (happened?.kind) {
      if (contains(happened.name, text)) add(feed, happened);
      const at = happened.at.slice(0, "2026-01-01T10:00:00".length);
      second = { at, events: at === second.at ? second.events + 1 : 1 };
      if (second.events > MAX_RATE) setState(feed, "flooded");
    }
    redraw(DRAW_MS);
  }

  signal.onabort = () => Object.assign(feed, { isConnected: false });
  while (!signal.aborted && feed.state === "running") {
    const error = await readStream(path, feed.lastId, signal, receive).then(() => undefined, Problem.from);
    if (signal.aborted) return;
    feed.isConnected = false;
    resource.error = error;
    redraw();
    await sleep(RETRY_MS);
  }
}

/**
 * Each shard reports a gap by itself, and each connection again, so equal gaps in a row are one.
 * @param {Feed} feed
 * @param {Gap["gap"]} gap
 */
function addGap(feed, gap) {
  const [newest] = feed.entries;
  if (newest && "gap" in newest && newest.gap === gap) feed.entries.shift();
  add(feed, { gap, noticedAt: now() });
}

/**
 * @param {Feed} feed
 * @param {Api.Event | Gap} entry
 */
function add(feed, entry) {
  feed.entries = [entry, ...feed.entries.slice(0, ENTRIES - 1)];
}
