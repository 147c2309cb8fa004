// The sections of the console, in the order of the menu. To add one, write its page and add it here and to `assets.rs`.

import { may, mayListSessions } from "../lib/access.js";
import { configPage, configsPage } from "../pages/config.js";
import { electionPage, electionsPage } from "../pages/elections.js";
import { eventsPage, watchableKinds } from "../pages/events.js";
import { jobPage, jobsPage } from "../pages/jobs.js";
import { lockPage, locksPage } from "../pages/locks.js";
import { nodesPage } from "../pages/nodes.js";
import { overviewPage } from "../pages/overview.js";
import { servicePage, servicesPage } from "../pages/services.js";
import { sessionPage } from "../pages/session.js";
import { sessionsPage } from "../pages/sessions.js";
import { shardPage, shardsPage } from "../pages/shards.js";
import { waitsPage } from "../pages/waits.js";

/**
 * @typedef {object} Section
 * @property {string} id The first part of its address.
 * @property {string} title
 * @property {string} key The key that opens it after `g`.
 * @property {string} icon A path in a box of 16 by 16.
 * @property {() => boolean} isAllowed
 * @property {(route: Route) => Child} list
 * @property {(name: string, route: Route) => Child} [detail] The page of one thing in it.
 */

/** @type {Section[]} */
export const SECTIONS = [
  {
    id: "",
    title: "Overview",
    key: "o",
    icon: "M1.5 8.5h3l2-5.5 3 10 2-4.5h3",
    isAllowed: () => true,
    list: overviewPage,
  },
  {
    id: "locks",
    title: "Locks",
    key: "l",
    icon: "M3 7h10v7H3zM5.5 7V4.5a2.5 2.5 0 0 1 5 0V7",
    isAllowed: () => may("read", "lock"),
    list: locksPage,
    detail: lockPage,
  },
  {
    id: "waits",
    title: "Wait graph",
    key: "w",
    icon: "M1.5 6h4v4h-4zM10.5 2h4v4h-4zM10.5 10h4v4h-4zM5.5 8H8M10.5 4H8v8h2.5",
    isAllowed: () => may("read", "lock"),
    list: waitsPage,
  },
  {
    id: "sessions",
    title: "Sessions",
    key: "s",
    icon: "M2 3h12v8H2zM8 11v3M5 14h6",
    isAllowed: mayListSessions,
    list: sessionsPage,
    detail: sessionPage,
  },
  {
    id: "elections",
    title: "Elections",
    key: "e",
    icon: "M3.5 14.5V2h9.5l-2 3.5L13 9H3.5",
    isAllowed: () => may("read", "election"),
    list: electionsPage,
    detail: electionPage,
  },
  {
    id: "jobs",
    title: "Jobs",
    key: "j",
    icon: "M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13zM8 4.5V8l2.5 1.5",
    isAllowed: () => may("read", "lock"),
    list: jobsPage,
    detail: jobPage,
  },
  {
    id: "config",
    title: "Configuration",
    key: "c",
    icon: "M2 4.5h12M2 11.5h12M5.5 2v5M10.5 9v5",
    isAllowed: () => may("read", "config"),
    list: configsPage,
    detail: configPage,
  },
  {
    id: "services",
    title: "Services",
    key: "v",
    icon: "M8 1.5l6 3.25v6.5l-6 3.25-6-3.25v-6.5zM2 4.75L8 8l6-3.25M8 8v6.5",
    isAllowed: () => may("read", "service"),
    list: servicesPage,
    detail: servicePage,
  },
  {
    id: "shards",
    title: "Shards",
    key: "h",
    icon: "M2 2h12v12H2zM8 2v12M2 8h12",
    isAllowed: () => may("read", "cluster"),
    list: shardsPage,
    detail: shardPage,
  },
  {
    id: "nodes",
    title: "Nodes",
    key: "n",
    icon: "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h1M4.5 11.25h1",
    isAllowed: () => may("read", "cluster"),
    list: nodesPage,
  },
  {
    id: "events",
    title: "Events",
    key: "t",
    icon: "M9 1.5L3 9h4.5L7 14.5 13 7H8.5z",
    isAllowed: () => watchableKinds().length > 0,
    list: eventsPage,
  },
];
