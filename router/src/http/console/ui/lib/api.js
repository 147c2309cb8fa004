// Calls to the gateway. A path is that of the API below `/api/v1`, and travels as the query of `read` or `call`.

import { credentialHeaders } from "./credentials.js";

const READ_TIMEOUT_MS = 8000;
const CALL_TIMEOUT_MS = 20_000;
/** The reads that any replica can answer. */
const CAN_BE_STALE = /^\/(locks|leader|sessions|config|services)(?!\?tightest)([/?]|$)/;

/** How far the gateway's clock is ahead of the browser's. */
let clockOffsetMs = 0;
let respondedAt = Date.now();

/** A failed call. The status is 0 if there was no response. */
export class Problem extends Error {
  /**
   * @param {number} status
   * @param {string} code
   * @param {string} detail
   */
  constructor(status, code, detail) {
    super(detail);
    this.status = status;
    this.code = code;
  }

  /** Whether the same call can succeed later, so that older data is still worth showing. */
  get isTemporary() {
    return this.status === 0 || this.status === 429 || this.status >= 500;
  }

  /** Whether a change may have been made although its call has failed. */
  get isUncertain() {
    return this.status === 0 || (this.status >= 500 && this.status !== 503);
  }

  /**
   * `fetch` and its bodies throw their own errors when the connection fails.
   * @param {unknown} error
   */
  static from(error) {
    return error instanceof Problem ? error : new Problem(0, "no-response", "the gateway does not respond");
  }
}

/** The time by the gateway's clock, so that ages are right on a machine whose own clock is not. */
export function now() {
  return Date.now() + clockOffsetMs;
}

/** The time of the gateway's last response. */
export function lastResponseAt() {
  return respondedAt + clockOffsetMs;
}

/**
 * The path of one thing in a collection.
 * @param {string} collection
 * @param {string} name
 */
export function pathOf(collection, name) {
  return `/${collection}/${encodeURIComponent(name)}`;
}

/**
 * Reads a response that the gateway shares with other consoles, and that is up to `maxAgeMs` old. If a shard has no
 * leader, any replica answers instead, and the result is marked as stale.
 * @param {string} path
 * @param {{maxAgeMs?: number, timeoutMs?: number}} [options]
 * @returns {Promise<{response: Response, stale: boolean}>}
 */
export async function read(path, { maxAgeMs = 1000, timeoutMs = READ_TIMEOUT_MS } = {}) {
  const headers = { "cache-control": `max-age=${maxAgeMs / 1000}` };
  const attempt = (suffix = "") => send(`read?${path}${suffix}`, { headers, signal: AbortSignal.timeout(timeoutMs) });
  try {
    return { response: await attempt(), stale: false };
  } catch (error) {
    if (Problem.from(error).status !== 503 || !CAN_BE_STALE.test(path)) throw error;
    return { response: await attempt(`${path.includes("?") ? "&" : "?"}consistency=stale`), stale: true };
  }
}

/**
 * Makes a call that is neither shared nor stale.
 * @param {string} path
 * @param {RequestInit} [options]
 */
export function call(path, options) {
  return send(`call?${path}`, { signal: AbortSignal.timeout(CALL_TIMEOUT_MS), ...options });
}

/**
 * Reads the current document, for a decision. Returns null if the thing does not exist.
 * @template T
 * @param {string} path
 * @returns {Promise<T | null>}
 */
export async function readCurrent(path) {
  try {
    return await (await call(path)).json();
  } catch (error) {
    if ([404, 410].includes(Problem.from(error).status)) return null;
    throw error;
  }
}

/**
 * @param {string} path
 * @param {object} [fields]
 */
export function post(path, fields = {}) {
  return call(path, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(fields) });
}

/**
 * Lets the gateway compare two texts, in which each line is a number.
 * @param {{before: number[], after: number[]}} texts
 * @returns {Promise<Api.LineChange[]>}
 */
export async function diff(texts) {
  const signal = AbortSignal.timeout(CALL_TIMEOUT_MS);
  return (await send("diff", { method: "POST", body: JSON.stringify(texts), signal })).json();
}

/**
 * @param {string} url
 * @param {RequestInit} options
 */
async function send(url, options) {
  const headers = { ...options.headers, ...credentialHeaders() };
  const sentAt = Date.now();
  const response = await fetch(url, { ...options, headers }).catch((error) => {
    // A gateway that answers other calls is slow, not down.
    const isSlow = error.name === "TimeoutError" && respondedAt > sentAt;
    throw isSlow ? new Problem(504, "timeout", "there was no response in time") : error;
  });
  const type = response.headers.get("content-type") ?? "";
  const isProblem = type.startsWith("application/problem+json");
  // A proxy answers for a gateway that is down.
  if ([502, 503, 504].includes(response.status) && !isProblem) throw Problem.from(response);
  respondedAt = Date.now();
  // The header has whole seconds, so a small difference means nothing.
  const offsetMs = Date.parse(response.headers.get("date") ?? "") + 500 - Date.now();
  clockOffsetMs = Math.abs(offsetMs) > 3000 ? offsetMs : 0;
  if (response.ok) return response;
  if (!isProblem) throw new Problem(response.status, `HTTP ${response.status}`, response.statusText);
  const { code, detail } = await response.json();
  throw new Problem(response.status, code, detail);
}
