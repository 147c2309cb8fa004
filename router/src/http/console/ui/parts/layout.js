// The blocks of a page: its heading, panels, tables, and the states before and instead of data.

import { h } from "../lib/dom.js";
import { capitalize } from "../lib/format.js";
import { freshness, refresh } from "../lib/store.js";
import { prose, quiet, status } from "./text.js";

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row, index: number) => Child} cell
 * @property {string} [kind] `number` aligns it to the right, `minor` hides it on a phone, `action` hides its title.
 */

/**
 * @param {Child} title
 * @param {Child} [summary]
 * @param {Child} [tools]
 */
export function heading(title, summary, tools) {
  return h(
    "div",
    { class: "heading", "data-key": "heading" },
    h("div", {}, h("h1", { tabindex: -1 }, title), summary && h("p", {}, summary)),
    h("div", { class: "tools" }, tools),
  );
}

/**
 * @param {string} title
 * @param {Child} content
 * @param {Child} [aside]
 */
export function panel(title, content, aside) {
  const header = h("header", {}, h("h2", {}, title), aside && h("div", { class: "quiet" }, aside));
  return h("section", { class: "panel", "data-key": title }, header, content);
}

/**
 * A panel that needs no title, because it is the only one on its page.
 * @param {Child[]} content
 */
export function sheet(...content) {
  return h("div", { class: "panel" }, content);
}

/**
 * Panels side by side, as far as they fit.
 * @param {Child[]} panels
 */
export function columns(...panels) {
  return h("div", { class: "columns" }, panels);
}

/**
 * @template Row
 * @param {string} label
 * @param {(Row | Node)[]} rows A node stands between the other rows, across all columns.
 * @param {(row: Row) => string | number} key
 * @param {(Column<Row> | false)[]} optionalColumns
 */
export function table(label, rows, key, optionalColumns) {
  const shown = optionalColumns.filter((column) => column !== false);
  const titles = shown.map(({ title, kind }) => h("th", { scope: "col", class: kind }, h("span", {}, title)));
  const body = rows.map((row, index) => {
    if (row instanceof Node) return h("tr", {}, h("td", { class: "wide", colspan: shown.length }, row));
    const cells = shown.map(({ cell, kind }) => h("td", { class: kind }, cell(row, index)));
    return h("tr", { "data-key": key(row) }, cells);
  });
  return scrollable(label, h("table", {}, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, body)));
}

/**
 * Content that may be wider than the page. The keyboard can scroll it.
 * @param {string} label
 * @param {Child} content
 */
export function scrollable(label, content) {
  return h("div", { class: "scrollable", role: "group", "aria-label": label, tabindex: 0 }, content);
}

/**
 * Labeled values in a row.
 * @param {([string, Child] | false)[]} entries
 */
export function facts(entries) {
  const shown = entries.filter((entry) => entry !== false);
  return h(
    "dl",
    { class: "facts" },
    shown.map(([label, value]) => h("div", {}, h("dt", {}, label), h("dd", {}, value))),
  );
}

/**
 * Says what would be here, and how to make one.
 * @param {Child} message
 * @param {string} [command]
 */
export function empty(message, command) {
  return h("div", { class: "empty" }, h("p", {}, message), command && h("code", {}, command));
}

/**
 * A line below a table.
 * @param {Child[]} content
 */
export function footnote(...content) {
  return h("p", { class: "footnote" }, content);
}

/**
 * Draws the data of a resource, or says why there is none yet.
 * @template T
 * @param {Resource<T>} resource
 * @param {(data: T) => Child} content
 * @returns {Child}
 */
export function loaded({ data, error }, content) {
  if (data === undefined) return pending({ error });
  // The frame reports a gateway that is down once for the whole page.
  const isOutdated = error !== undefined && error.status !== 0;
  return [content(data), isOutdated && footnote(status("warn", "Not up to date: ", prose(error.message)))];
}

/**
 * Says why a resource has no data.
 * @param {Resource<unknown>} resource
 */
export function pending({ error }) {
  if (!error) return placeholder();
  return h(
    "div",
    { class: "empty", "data-key": "problem" },
    h(
      "p",
      {},
      status(error.isTemporary ? "warn" : "bad", prose(capitalize(error.message))),
      " ",
      quiet(`(${error.code})`),
    ),
    h("button", { type: "button", onclick: refresh }, "Try again"),
  );
}

export function placeholder() {
  const rows = [h("div"), h("div"), h("div")];
  return h("div", { class: "placeholder", role: "img", "aria-label": "Loading", "data-key": "placeholder" }, rows);
}

/**
 * A button that opens the dialog of a change. It is disabled while the page may be out of date.
 * @param {string} label
 * @param {() => unknown} open
 * @param {string} [shortcut]
 */
export function action(label, open, shortcut) {
  const disabled = freshness() !== "live";
  const title = disabled && "Not available while the page is out of date";
  return h("button", { type: "button", onclick: open, disabled, title, "aria-keyshortcuts": shortcut }, `${label}…`);
}
