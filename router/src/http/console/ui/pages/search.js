// Searches every section at once.

import { may, mayListSessions } from "../lib/access.js";
import { h } from "../lib/dom.js";
import { href, query } from "../lib/routes.js";
import { poll } from "../lib/store.js";
import { empty, heading, loaded, panel, placeholder, sheet } from "../parts/layout.js";
import { link, name, quiet } from "../parts/text.js";
import { configsTable } from "./config.js";
import { electionsTable } from "./elections.js";
import { locksTable } from "./locks.js";
import { servicesTable } from "./services.js";
import { searchSessions, sessionsTable } from "./sessions.js";

const ROWS = 10;

/** @param {Route} route */
export function searchPage({ params }) {
  const text = params.get("q") ?? "";
  /** @type {<T>(collection: string) => Resource<T>} */
  const list = (collection) => poll(`/${collection}${query({ prefix: text, limit: ROWS })}`, { everyMs: 5000 });
  const all = (/** @type {string} */ section) => href(section, null, { prefix: text });
  const groups = [
    may("read", "lock") &&
      group("Locks", all("locks"), list("locks"), (/** @type {Api.Locks} */ page) => page.locks, locksTable),
    mayListSessions() &&
      group(
        "Sessions",
        href("sessions", null, { client: text }),
        searchSessions(text, null),
        (page) => page.sessions,
        sessionsTable,
      ),
    may("read", "election") &&
      group(
        "Elections",
        all("elections"),
        list("leader"),
        (/** @type {Api.Elections} */ page) => page.elections,
        electionsTable,
      ),
    may("read", "config") &&
      group(
        "Configuration",
        all("config"),
        list("config"),
        (/** @type {Api.Configs} */ page) => page.configs,
        configsTable,
      ),
    may("read", "service") &&
      group(
        "Services",
        all("services"),
        list("services"),
        (/** @type {Api.Services} */ page) => page.services,
        servicesTable,
      ),
  ].filter((found) => found !== false);

  const panels = groups.map((found) => found.panel).filter(Boolean);
  const lockHint = may("read", "lock", text) && [" A lock that is free now may have a history: ", link("locks", text)];
  const nothing = groups.some((found) => found.isLoading) ? placeholder() : empty(["Nothing matches.", lockHint]);
  return [
    heading(["Search for “", name(text), "”"], quiet("Names match by their start, and clients by any part.")),
    panels.length > 0 ? panels : sheet(nothing),
  ];
}

/**
 * The results of one section. It has no panel if nothing matches.
 * @template {Api.Page} Page, Row
 * @param {string} title
 * @param {string} listHref
 * @param {Resource<Page>} resource
 * @param {(page: Page) => Row[]} rowsOf
 * @param {(rows: Row[]) => Child} tableOf
 */
function group(title, listHref, resource, rowsOf, tableOf) {
  const { data, error } = resource;
  const rows = data ? rowsOf(data) : [];
  const hasMore = rows.length > ROWS || data?.next != null;
  // A caller may have rules for other names of this kind only.
  const isShown = rows.length > 0 || hasMore || (error !== undefined && error.status !== 403);
  const content = () => loaded(resource, () => tableOf(rows.slice(0, ROWS)));
  return {
    isLoading: !data && !error,
    panel: isShown && panel(title, content(), hasMore && h("a", { href: listHref }, "More")),
  };
}
