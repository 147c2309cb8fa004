// Keeps the data of the page up to date.
//
// A page is a function from resources to elements. It names the resources that it needs while it is drawn; they are
// loaded in the background, and each response draws the page again. So a slow shard delays only the part that depends
// on it. A resource stops when a drawing does not use it, and all stop while the tab is hidden.

import { Problem, read } from "./api.js";

export const REFRESH_MS = 1000;
/** Responses that arrive within this time are drawn together. */
const REDRAW_MS = 50;

/**
 * @typedef {object} Entry
 * @property {Resource<unknown>} resource
 * @property {(signal: AbortSignal) => unknown} run
 * @property {AbortController | null} running
 * @property {boolean} used
 */

/** @type {Map<string, Entry>} */
const entries = new Map();
let render = () => {};
let isScheduled = false;

/**
 * Starts drawing.
 * @param {() => void} renderPage
 */
export function start(renderPage) {
  render = renderPage;
  document.addEventListener("visibilitychange", refresh);
  draw();
}

/** Draws the page now. */
export function draw() {
  for (const entry of entries.values()) entry.used = false;
  render();
  for (const [key, entry] of entries) {
    if (!entry.used) {
      entry.running?.abort();
      entries.delete(key);
    } else if (!entry.running && !document.hidden) {
      entry.running = new AbortController();
      entry.run(entry.running.signal);
    }
  }
}

/**
 * Draws the page soon.
 * @param {number} [withinMs]
 */
export function redraw(withinMs = REDRAW_MS) {
  if (isScheduled) return;
  isScheduled = true;
  setTimeout(() => {
    isScheduled = false;
    draw();
  }, withinMs);
}

/** Loads all resources again. They keep their data meanwhile. */
export function refresh() {
  for (const entry of entries.values()) {
    entry.running?.abort();
    entry.running = null;
  }
  draw();
}

/**
 * A resource that `run` updates until its signal is aborted.
 * @template T
 * @param {string} key
 * @param {(resource: Resource<T>, signal: AbortSignal) => unknown} run
 * @returns {Resource<T>}
 */
export function live(key, run) {
  /** @type {Resource<T>} */
  const resource = {};
  const entry = entries.get(key) ?? { resource, run: (signal) => run(resource, signal), running: null, used: true };
  entry.used = true;
  entries.set(key, entry);
  return /** @type {Resource<T>} */ (entry.resource);
}

/**
 * @template T
 * @callback Load
 * @param {string} path
 * @param {{maxAgeMs: number, signal: AbortSignal}} options
 * @returns {Promise<Resource<T> & {everyMs?: number}>} A load that was costly can ask for a longer interval.
 */

/**
 * A resource that is read at intervals. By default it is the JSON document at `path`.
 * @template T
 * @param {string} path
 * @param {{everyMs?: number, load?: Load<T>}} [options]
 *   The gateway shares a response for `everyMs`, too. With `Infinity`, the resource is read until that succeeds.
 * @returns {Resource<T>}
 */
export function poll(path, { everyMs = REFRESH_MS, load = readJson } = {}) {
  return live(path, async (/** @type {Resource<T>} */ resource, signal) => {
    while (!signal.aborted) {
      /** @type {Awaited<ReturnType<Load<T>>>} */
      const result = await load(path, { maxAgeMs: everyMs, signal }).catch((cause) => {
        const error = Problem.from(cause);
        return error.isTemporary ? { error } : { error, data: undefined, stale: false };
      });
      if (signal.aborted) return;
      Object.assign(resource, { error: undefined }, result);
      redraw();
      if (everyMs === Infinity && !resource.error) return;
      await sleep(resource.error?.isTemporary || everyMs === Infinity ? REFRESH_MS : (result.everyMs ?? everyMs));
    }
  });
}

/**
 * @template T
 * @param {string} path
 * @param {Parameters<typeof read>[1]} [options]
 * @returns {Promise<{data: T, stale: boolean}>}
 */
export async function readJson(path, options) {
  const { response, stale } = await read(path, options);
  return { data: await response.json(), stale };
}

/** @param {number} ms */
export function sleep(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Whether the nodes have rejected the caller's credential in any read of the page. */
export function isRejected() {
  return [...entries.values()].some((entry) => entry.resource.error?.status === 401);
}

/**
 * How far the data on the page can be trusted.
 * @returns {"live" | "stale" | "offline"}
 */
export function freshness() {
  const resources = [...entries.values()].filter((entry) => entry.used).map((entry) => entry.resource);
  if (resources.some((resource) => resource.error?.status === 0)) return "offline";
  return resources.some((resource) => resource.stale) ? "stale" : "live";
}
