// Long lists and their controls, whose state is in the address.

import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { currentRoute, hrefWith } from "../lib/routes.js";
import { parseFilter } from "../lib/scan.js";
import { draw } from "../lib/store.js";
import { empty, footnote, loaded, sheet } from "./layout.js";
import { name, status } from "./text.js";

const TYPING_PAUSE_MS = 200;

let typing = 0;

/** The filter and the page that the address asks for. */
export function listParams() {
  const { params } = currentRoute();
  return { q: params.get("q"), prefix: params.get("prefix"), after: params.get("after") };
}

/** The text field for `listParams`. */
export function nameFilter() {
  const { q, prefix } = listParams();
  return filter("Filter by name, or ^prefix", prefix ? `^${prefix}` : (q ?? ""), parseFilter);
}

/**
 * A text field for parameters of the address.
 * @param {string} label
 * @param {string} text
 * @param {(text: string) => import("../lib/routes.js").Params} paramsOf
 */
export function filter(label, text, paramsOf) {
  /** @param {Event & {target: HTMLInputElement}} event */
  const oninput = ({ target }) => {
    clearTimeout(typing);
    const { value } = target;
    typing = setTimeout(() => {
      if (!target.isConnected) return;
      history.replaceState(null, "", hrefWith({ ...paramsOf(value), after: null }));
      draw();
    }, TYPING_PAUSE_MS);
  };
  return h("input", {
    type: "search",
    value: text,
    placeholder: label,
    "aria-label": label,
    spellcheck: "false",
    oninput,
  });
}

/**
 * Links that choose a value for a parameter of the address.
 * @param {string} param
 * @param {[value: string, label: string][]} options The empty value is the default.
 */
export function choice(param, options) {
  const current = currentRoute().params.get(param) ?? "";
  const links = options.map(([value, label]) =>
    h("a", { href: hrefWith({ [param]: value, after: null }), "aria-current": value === current && "true" }, label),
  );
  return h("div", { class: "choice" }, links);
}

/**
 * Links to the first and the next page, if there are any.
 * @param {Api.Page} page
 */
export function pager({ next }) {
  const isFirst = !currentRoute().params.has("after");
  if (isFirst && next === null) return null;
  return h(
    "nav",
    { class: "pager", "aria-label": "Pages" },
    !isFirst && h("a", { class: "button", href: hrefWith({ after: null }) }, "First page"),
    next !== null && h("a", { class: "button", href: hrefWith({ after: next }) }, "Next page"),
  );
}

/**
 * One page of a list, or the reason why it has no rows.
 * @template Row
 * @param {Resource<Rows<Row>>} resource
 * @param {(rows: Row[]) => Child} tableOf
 * @param {string} noun
 * @param {string} [command] A command that makes a row.
 */
export function listSheet(resource, tableOf, noun, command) {
  return sheet(
    loaded(resource, (page) => [
      page.rows.length > 0 ? tableOf(page.rows) : !page.gaveUpAfter && emptyList(`${noun}s`, command),
      searchLimit(page, noun),
      pager(page),
    ]),
  );
}

/**
 * Says so if a search has not looked at everything.
 * @param {Rows<unknown>} page
 * @param {string} noun
 */
export function searchLimit({ gaveUpAfter }, noun) {
  return !!gaveUpAfter && footnote(status("warn", `Searched only ${count(gaveUpAfter, noun)}. Others may match, too.`));
}

/**
 * @param {string} things
 * @param {string} [command]
 */
export function emptyList(things, command) {
  const { q, prefix, after } = listParams();
  const text = q ?? currentRoute().params.get("client");
  if (after) return empty(`There are no more ${things}.`);
  if (text) return empty([`No ${things} match “`, name(text), "”."]);
  return prefix ? empty([`No ${things} start with “`, name(prefix), "”."]) : empty(`There are no ${things}.`, command);
}
