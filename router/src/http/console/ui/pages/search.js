// Searches every section at once.

import { may, mayListSessions } from "../lib/access.js";
import { h } from "../lib/dom.js";
import { portion } from "../lib/format.js";
import { href } from "../lib/routes.js";
import { CONFIGS, ELECTIONS, JOBS, LOCKS, list, parseFilter, SERVICES } from "../lib/scan.js";
import { empty, heading, loaded, panel, placeholder, sheet } from "../parts/layout.js";
import { searchLimit } from "../parts/lists.js";
import { link, name, quiet } from "../parts/text.js";
import { configsTable } from "./config.js";
import { electionsTable } from "./elections.js";
import { jobsTable } from "./jobs.js";
import { locksTable } from "./locks.js";
import { servicesTable } from "./services.js";
import { searchSessions, sessionsTable } from "./sessions.js";

const ROWS = 10;

/** @param {Route} route */
export function searchPage({ params }) {
  const text = params.get("q") ?? "";
  const filter = parseFilter(text);
  const all = (/** @type {string} */ section) => href(section, null, filter);
  const groups = [
    may("read", "lock") && group("Locks", "lock", all("locks"), list(LOCKS, filter), locksTable),
    mayListSessions() &&
      group("Sessions", "session", href("sessions", null, { client: text }), searchSessions(text, null), sessionsTable),
    may("read", "election") &&
      group("Elections", "election", all("elections"), list(ELECTIONS, filter), electionsTable),
    may("read", "lock") && group("Jobs", "job", all("jobs"), list(JOBS, filter), jobsTable),
    may("read", "config") && group("Configuration", "path", all("config"), list(CONFIGS, filter), configsTable),
    may("read", "service") && group("Services", "service", all("services"), list(SERVICES, filter), servicesTable),
  ].filter((found) => found !== false);

  const panels = groups.map((found) => found.panel).filter(Boolean);
  const lock = filter.prefix ?? text;
  const lockHint = may("read", "lock", lock) && [" A lock that is free now may have a history: ", link("locks", lock)];
  const isLoading = groups.some((found) => found.isLoading);
  return [
    heading(["Search for “", name(text), "”"], quiet("Any part of a name matches. Start with ^ to match a prefix.")),
    panels,
    isLoading ? sheet(placeholder()) : panels.length === 0 && sheet(empty(["Nothing matches.", lockHint])),
  ];
}

/**
 * The results of one section. It has no panel if nothing matches.
 * @template Row
 * @param {string} title
 * @param {string} noun
 * @param {string} listHref
 * @param {Resource<Rows<Row>>} resource
 * @param {(rows: Row[]) => Child} tableOf
 */
function group(title, noun, listHref, resource, tableOf) {
  const { data, error } = resource;
  const { rows = [], next = null } = data ?? {};
  const shown = rows.slice(0, ROWS);
  const hasMore = rows.length > ROWS || next !== null;
  // A caller may have rules for other names of this kind only.
  const isShown = rows.length > 0 || hasMore || (error !== undefined && error.status !== 403);
  const content = () => loaded(resource, (page) => [rows.length > 0 && tableOf(shown), searchLimit(page, noun)]);
  const aside = [
    rows.length > 0 && portion(shown.length, rows.length, noun, next !== null),
    hasMore && h("a", { href: listHref }, "More"),
  ];
  return { isLoading: !data && !error, panel: isShown && panel(title, content(), aside) };
}
