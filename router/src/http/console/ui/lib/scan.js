// Reads lists beyond their first page, to search and to count. The cluster can look names up by their start only, so the
// rest is done here. The gateway shares the pages, whatever text is searched for.

import { pathOf } from "./api.js";
import { query } from "./routes.js";
import { poll, REFRESH_MS, readJson } from "./store.js";

/** The number of rows on a page of the console. */
export const ROWS = 100;
const PAGE_SIZE = 1000;
const MAX_PAGES = 20;
/** The refresh interval of a scan that takes more than one page. */
const SLOW_REFRESH_MS = 10_000;

/**
 * @template Row
 * @typedef {object} Collection
 * @property {string} path
 * @property {string} field The field of a page that has the rows.
 * @property {(row: Row) => string} key The name by which the list is sorted.
 */

/** @typedef {import("./routes.js").Params} Params */

/** @type {Collection<Api.Lock>} */
export const LOCKS = { path: "/locks", field: "locks", key: (row) => row.lockName };
/** @type {Collection<Api.Session>} */
export const SESSIONS = { path: "/sessions", field: "sessions", key: (row) => row.sessionId };
/** @type {Collection<Api.ListedElection>} */
export const ELECTIONS = { path: "/leader", field: "elections", key: (row) => row.electionName };
/** @type {Collection<Api.Job>} */
export const JOBS = { path: "/jobs", field: "jobs", key: (row) => row.jobName };
/** @type {Collection<Api.Configs["configs"][number]>} */
export const CONFIGS = { path: "/config", field: "configs", key: (row) => row.path };
/** @type {Collection<Api.Service>} */
export const SERVICES = { path: "/services", field: "services", key: (row) => row.service };

/**
 * @param {string} service
 * @returns {Collection<Api.Instance>}
 */
export function instancesOf(service) {
  return { path: pathOf("services", service), field: "instances", key: (row) => row.instanceId };
}

/**
 * Whether a name has the text anywhere, in any letter case.
 * @param {string} name
 * @param {string} text
 */
export function contains(name, text) {
  return name.normalize().toLowerCase().includes(text.normalize().toLowerCase());
}

/**
 * The filter for what was typed: `^orders/` is a prefix, and anything else a part of a name.
 * @param {string} text
 */
export function parseFilter(text) {
  return text.startsWith("^") ? { prefix: text.slice(1), q: null } : { prefix: null, q: text };
}

/**
 * One page of a list. `q` selects the names that contain it, and the server gets the other parameters.
 * @template Row
 * @param {Collection<Row>} collection
 * @param {Params & {q?: string | null, limit?: number}} params
 * @returns {Resource<Rows<Row>>}
 */
export function list(collection, { q, ...params }) {
  if (!q) return onePage(collection, params);
  const { key } = collection;
  const found = scan(collection, params, {
    text: q,
    matches: (row) => contains(key(row), q),
    limit: params.limit ?? ROWS,
  });
  if (!found.data?.gaveUpAfter || params.after || params.prefix) return found;
  // A name that starts with the text is found in a list of any length.
  const byPrefix = onePage(collection, { ...params, prefix: q });
  if (!byPrefix.data) return byPrefix;
  const rows = new Map([...found.data.rows, ...byPrefix.data.rows].map((row) => [key(row), row]));
  return { ...found, data: { ...found.data, rows: [...rows.values()] } };
}

/**
 * @template Row
 * @param {Collection<Row>} collection
 * @param {Params} params
 * @returns {Resource<Rows<Row>>}
 */
function onePage({ path, field }, params) {
  /** @type {Resource<Api.Page>} */
  const page = poll(`${path}${query(params)}`);
  return { ...page, data: page.data && { rows: Reflect.get(page.data, field), next: page.data.next } };
}

/**
 * @template Row
 * @typedef {{text?: string, matches?: (row: Row) => boolean, limit?: number}} Search `text` identifies `matches`.
 */

/**
 * Like `readRows`, kept up to date.
 * @template Row
 * @param {Collection<Row>} collection
 * @param {Params} params
 * @param {Search<Row>} [search]
 * @returns {Resource<Rows<Row>>}
 */
export function scan(collection, params, search = {}) {
  return poll(`scan ${collection.path}${query({ ...params, text: search.text, rows: search.limit })}`, {
    async load(_key, { signal }) {
      let [pages, stale] = [0, false];
      /** @param {string} path */
      const readPage = async (path) => {
        signal.throwIfAborted();
        /** @type {{data: Api.Page, stale: boolean}} */
        const page = await readJson(path, { maxAgeMs: pages++ === 0 ? REFRESH_MS : SLOW_REFRESH_MS });
        stale ||= page.stale;
        return page.data;
      };
      const data = await readRows(collection, params, readPage, search);
      return { data, stale, everyMs: pages > 1 ? SLOW_REFRESH_MS : REFRESH_MS };
    },
  });
}

/**
 * The matching rows of a list, by default all. It gives up after `MAX_PAGES`.
 * @template Row
 * @param {Collection<Row>} collection
 * @param {Params} params
 * @param {(path: string) => Promise<Api.Page | null>} readPage
 * @param {Search<Row>} [search]
 * @returns {Promise<Rows<Row>>}
 */
export async function readRows(
  { path, field, key },
  params,
  readPage,
  { matches = () => true, limit = Infinity } = {},
) {
  /** @type {Row[]} */
  const rows = [];
  let [after, seen] = [params.after, 0];
  for (let pages = 0; pages < MAX_PAGES; pages++) {
    const page = await readPage(`${path}${query({ ...params, after, limit: PAGE_SIZE })}`);
    /** @type {Row[]} */
    const all = page ? Reflect.get(page, field) : [];
    rows.push(...all.filter(matches));
    const last = rows[limit - 1];
    if (last && rows.length > limit) return { rows: rows.slice(0, limit), next: key(last) };
    if (!page?.next) return { rows, next: null };
    [after, seen] = [page.next, seen + all.length];
  }
  return { rows, next: String(after), gaveUpAfter: seen };
}
