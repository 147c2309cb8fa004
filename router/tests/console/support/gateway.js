// Calls the HTTP API as an application does.

import { randomUUID } from "node:crypto";
import { request } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

/** How long a test waits for anything. */
export const TIMEOUT_MS = 60_000;

/**
 * Waits until a condition holds.
 * @param {() => Promise<boolean> | boolean} condition
 */
export async function until(condition) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (!(await condition())) {
    if (Date.now() > deadline) throw new Error(`still false: ${condition}`);
    await sleep(100);
  }
}

export class Gateway {
  /**
   * @param {string} origin
   * @param {string} [token]
   */
  constructor(origin, token) {
    this.origin = origin;
    this.token = token;
  }

  /**
   * The address of a page of the console.
   * @param {string} [route]
   */
  page(route = "") {
    return `${this.origin}/ui/#/${route}`;
  }

  /**
   * Sends a request, and retries while the cluster is unavailable, as it can be on a busy test machine.
   * @param {string} method
   * @param {string} path
   * @param {string | Uint8Array} [body]
   * @param {Record<string, string>} [headers]
   */
  async send(method, path, body, headers = {}) {
    const keyed = { ...headers, "idempotency-key": randomUUID() };
    const deadline = Date.now() + TIMEOUT_MS;
    for (;;) {
      const response = await this.#sendOnce(method, path, body, keyed);
      if (response.status < 503 || Date.now() > deadline) return response;
      await sleep(100);
    }
  }

  /**
   * Sends the path as it is. `fetch` would resolve a name `..` in it.
   * @param {string} method
   * @param {string} path
   * @param {string | Uint8Array | undefined} body
   * @param {Record<string, string>} headers
   */
  async #sendOnce(method, path, body, headers) {
    const credential = this.token ? { authorization: `Bearer ${this.token}` } : {};
    /** @type {import("node:http").IncomingMessage} */
    const response = await new Promise((resolve, reject) => {
      request(this.origin, { method, path, headers: { ...credential, ...headers } }, resolve)
        .on("error", reject)
        .on("upgrade", (_, socket) => {
          socket.destroy();
          reject(new Error(`${path} has switched protocols`));
        })
        .end(body);
    });
    return { status: response.statusCode ?? 0, headers: response.headers, body: await text(response) };
  }

  /**
   * Makes a call that must succeed, and returns its document.
   * @param {string} method
   * @param {string} path
   * @param {object} [fields]
   */
  async call(method, path, fields) {
    return JSON.parse(await this.#succeed(method, path, fields && JSON.stringify(fields)));
  }

  /**
   * @param {string} method
   * @param {string} path
   * @param {string | Uint8Array} [body]
   * @param {Record<string, string>} [headers]
   */
  async #succeed(method, path, body, headers) {
    const response = await this.send(method, `/api/v1${path}`, body, headers);
    if (response.status >= 300) throw new Error(`${method} ${path}: ${response.body}`);
    return response.body;
  }

  /** @param {string} path */
  get(path) {
    return this.call("GET", path);
  }

  /**
   * @param {string} clientId
   * @param {object} [fields]
   * @returns {Promise<string>}
   */
  async openSession(clientId, fields = {}) {
    return (await this.call("POST", "/sessions", { clientId, ttl: 600, ...fields })).sessionId;
  }

  /**
   * @param {string} sessionId
   * @param {string} lock
   * @param {object} [fields]
   * @returns {Promise<string>} The id of the grant.
   */
  async acquire(sessionId, lock, fields = {}) {
    return (await this.call("POST", `/locks/${encodeURIComponent(lock)}/acquire`, { sessionId, ...fields })).lockId;
  }

  /**
   * Returns when the session is in the queue of the lock.
   * @param {string} sessionId
   * @param {string} lock
   * @param {object} [fields]
   */
  async enqueue(sessionId, lock, fields = {}) {
    // The wait fails when the test ends its session or the cluster.
    this.acquire(sessionId, lock, { wait: 600, ...fields }).catch(() => {});
    await until(async () => {
      // In a hierarchy, the lock itself can be free until the request arrives.
      const known = await this.lock(lock).catch(() => null);
      return known?.queue.some((waiter) => waiter.sessionId === sessionId) ?? false;
    });
  }

  /**
   * Returns when a holder waits to get its lock exclusively.
   * @param {string} lock
   * @param {string} lockId
   */
  async upgrade(lock, lockId) {
    const path = `/locks/${encodeURIComponent(lock)}/convert`;
    this.call("POST", path, { lockId, mode: "exclusive", wait: 600 }).catch(() => {});
    await until(async () => (await this.lock(lock)).queue.some((waiter) => lockId.startsWith(waiter.sessionId)));
  }

  /**
   * @param {string} lock
   * @param {string} lockId
   */
  release(lock, lockId) {
    return this.call("POST", `/locks/${encodeURIComponent(lock)}/release`, { lockId });
  }

  /**
   * Takes a scheduled job through one run.
   * @param {string} sessionId
   * @param {string} job
   * @param {{outcome: string, detail?: string}} end
   */
  async runJob(sessionId, job, end, atLeast = 3300) {
    const path = `/jobs/${encodeURIComponent(job)}`;
    const { lockId } = await this.call("POST", `${path}/acquire`, { sessionId, atLeast });
    await this.call("POST", `${path}/start`, { lockId, atLeast });
    await this.call("POST", `${path}/finish`, { lockId, ...end });
    await this.release(job, lockId);
  }

  /**
   * @param {string} name
   * @returns {Promise<Api.Lock>}
   */
  lock(name) {
    return this.get(`/locks/${encodeURIComponent(name)}`);
  }

  /**
   * @param {string} path
   * @param {string | Uint8Array} value
   */
  async put(path, value, type = "text/plain") {
    await this.#succeed("PUT", `/config/${encodeURIComponent(path)}?raw`, value, { "content-type": type });
  }

  /** @param {string} path */
  value(path) {
    return this.#succeed("GET", `/config/${encodeURIComponent(path)}?raw`);
  }
}
