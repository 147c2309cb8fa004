// Keyboard shortcuts. Everything that they do can also be reached with Tab.

import { h } from "../lib/dom.js";
import { currentRoute, href } from "../lib/routes.js";
import { inform } from "../parts/dialog.js";
import { SECTIONS } from "./sections.js";

/** The first of these in a row stands for the row. */
const ROW_LINKS = "main tbody a";

let previousKey = "";

export function listenForKeys() {
  addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog")) return;
    if (event.target instanceof HTMLInputElement) {
      if (event.key !== "Escape") return;
      document.querySelector("h1")?.focus();
    } else {
      const run = command(previousKey === "g" ? `g ${event.key}` : event.key);
      previousKey = event.key;
      if (!run) return;
      run();
    }
    event.preventDefault();
  });
}

export function showShortcuts() {
  const sections = SECTIONS.filter((section) => section.isAllowed());
  const shortcuts = [
    ["/", "Search"],
    ["j", "Next row"],
    ["k", "Previous row"],
    ["Enter", "Open the row"],
    ["Esc", "Back to the list"],
    ["b", "Break the lock"],
    ["x", "End the session"],
    ["e", "Edit the value"],
    ["?", "This list"],
    ...sections.map(({ key, title }) => [`g ${key}`, title]),
  ];
  const entries = shortcuts.map(([keys = "", effect]) =>
    h(
      "div",
      {},
      h(
        "dt",
        {},
        keys.split(" ").map((key) => h("kbd", {}, key)),
      ),
      h("dd", {}, effect),
    ),
  );
  inform("Keyboard shortcuts", h("dl", { class: "shortcuts" }, entries));
}

/**
 * @param {string} keys
 * @returns {(() => void) | undefined}
 */
function command(keys) {
  const route = currentRoute();
  // Elsewhere the arrows scroll the page.
  const isInRow = document.activeElement?.closest("tbody") != null;
  if (keys === "/") return () => document.getElementById("search")?.focus();
  if (keys === "?") return showShortcuts;
  if (keys === "j" || (keys === "ArrowDown" && isInRow)) return () => moveFocus(1);
  if (keys === "k" || (keys === "ArrowUp" && isInRow)) return () => moveFocus(-1);
  if (keys === "Escape" && route.name !== null) return () => location.assign(href(route.section));
  const section = SECTIONS.find(({ key }) => keys === `g ${key}`);
  if (section) return () => location.assign(href(section.id));
  const button = [...document.querySelectorAll("button")].find((it) => it.ariaKeyShortcuts === keys);
  return button && (() => button.click());
}

/** @param {1 | -1} step */
function moveFocus(step) {
  const rows = [...Map.groupBy(document.querySelectorAll(ROW_LINKS), (link) => link.closest("tr"))];
  const current = rows.findIndex(([row]) => row?.contains(document.activeElement));
  const [, links] = rows[current < 0 ? 0 : current + step] ?? [];
  if (links?.[0] instanceof HTMLElement) links[0].focus();
}
