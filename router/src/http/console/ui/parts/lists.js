// The controls of long lists. Their state is in the address, and the server filters and pages, so a list of 100,000
// costs what a list of 100 does.

import { h } from "../lib/dom.js";
import { currentRoute, hrefWith } from "../lib/routes.js";
import { draw } from "../lib/store.js";
import { empty } from "./layout.js";
import { name } from "./text.js";

const TYPING_PAUSE_MS = 200;

let typing = 0;

/**
 * A text field for a parameter of the address.
 * @param {string} param
 * @param {string} label
 */
export function filter(param, label) {
  /** @param {Event & {target: HTMLInputElement}} event */
  const oninput = ({ target }) => {
    clearTimeout(typing);
    const { value } = target;
    typing = setTimeout(() => {
      if (!target.isConnected) return;
      history.replaceState(null, "", hrefWith({ [param]: value, after: null }));
      draw();
    }, TYPING_PAUSE_MS);
  };
  const value = currentRoute().params.get(param) ?? "";
  return h("input", { type: "search", value, placeholder: label, "aria-label": label, spellcheck: "false", oninput });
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
 * The content of a list without rows.
 * @param {string} things
 * @param {string} [command] A command that makes one.
 */
export function emptyList(things, command) {
  const { params } = currentRoute();
  const prefix = params.get("prefix");
  if (params.has("after")) return empty(`There are no more ${things}.`);
  return prefix ? empty([`No ${things} start with “`, name(prefix), "”."]) : empty(`There are no ${things}.`, command);
}
