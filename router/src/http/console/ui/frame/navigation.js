// The menu and the top bar.

import { caller } from "../lib/access.js";
import { h, svg } from "../lib/dom.js";
import { href } from "../lib/routes.js";
import { freshness } from "../lib/store.js";
import { name, status } from "../parts/text.js";
import { identityButton } from "./identity.js";
import { showShortcuts } from "./keyboard.js";
import { SECTIONS } from "./sections.js";
import { switchTheme } from "./theme.js";

const THEME_ICON = "M13.5 9.5A5.8 5.8 0 0 1 6.5 2.5a5.8 5.8 0 1 0 7 7z";
const KEYS_ICON = "M1.5 4h13v8h-13zM5 9.5h6M4.5 6.5h.1M8 6.5h.1M11.5 6.5h.1";

/** @type {Record<ReturnType<typeof freshness>, [Tone, string]>} */
const FRESHNESS = { live: ["good", "Live"], stale: ["warn", "Stale"], offline: ["bad", "Offline"] };

/** @type {Element | null} */
let revealed = null;

/**
 * @param {Route} route
 * @param {Api.Cluster | undefined} cluster
 */
export function sidebar(route, cluster) {
  const links = SECTIONS.filter((section) => section.isAllowed()).map(({ id, title, icon: path }) =>
    h("a", { href: href(id), "aria-current": id === route.section && "page", "data-key": id }, icon(path), title),
  );
  const version = caller().data?.version;
  return h(
    "aside",
    { class: "sidebar" },
    h(
      "button",
      { type: "button", class: "skip", onclick: () => document.querySelector("h1")?.focus() },
      "Skip to the page",
    ),
    h(
      "div",
      { class: "brand" },
      h("img", { src: import.meta.resolve("../icon.svg"), alt: "" }),
      h("div", {}, h("strong", {}, "Wardlock"), h("span", { class: "quiet" }, cluster && name(cluster.cluster, 20))),
    ),
    h("nav", { "aria-label": "Sections" }, links),
    h("p", { class: "version quiet" }, version && `Version ${version}`),
  );
}

/** On a phone the menu is one row that scrolls, and the current section may be outside it. */
export function revealCurrentSection() {
  const link = document.querySelector(".sidebar [aria-current]");
  if (link === revealed) return;
  revealed = link;
  link?.scrollIntoView({ block: "nearest", inline: "center" });
}

/** @param {Route} route */
export function topBar(route) {
  const label = "Search locks, jobs, sessions, paths and services";
  const value = route.section === "search" ? (route.params.get("q") ?? "") : "";
  const search = h("input", {
    type: "search",
    id: "search",
    value,
    placeholder: label,
    "aria-label": label,
    spellcheck: "false",
  });
  return h(
    "header",
    { class: "top-bar" },
    h("form", { role: "search", onsubmit: openSearch }, search, h("kbd", { "aria-hidden": "true" }, "/")),
    status(...FRESHNESS[freshness()]),
    caller().data?.readOnly && h("span", { class: "tag", "data-key": "read-only" }, "Read-only"),
    identityButton(),
    iconButton("Keyboard shortcuts", KEYS_ICON, showShortcuts),
    iconButton("Switch between light and dark", THEME_ICON, switchTheme),
  );
}

/** @param {SubmitEvent & {target: HTMLFormElement}} event */
function openSearch(event) {
  event.preventDefault();
  const field = event.target.querySelector("input");
  if (!field?.value.trim()) return;
  location.hash = href("search", null, { q: field.value.trim() });
  field.blur();
}

/**
 * @param {string} label
 * @param {string} path
 * @param {() => void} onclick
 */
function iconButton(label, path, onclick) {
  return h(
    "button",
    { type: "button", class: "plain", "aria-label": label, title: label, "data-key": label, onclick },
    icon(path),
  );
}

/** @param {string} path */
function icon(path) {
  return svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: path }));
}
