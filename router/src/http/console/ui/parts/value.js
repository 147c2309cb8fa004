// Shows a configuration value, and the difference between two.

import { diffLines } from "../lib/diff.js";
import { h } from "../lib/dom.js";
import { count, number } from "../lib/format.js";
import { empty, footnote, scrollable } from "./layout.js";

/** A value has up to 1 MiB, and a page that draws all of that at each refresh is unusable. */
const MAX_CHARACTERS = 100_000;
const MAX_LINES = 500;
/** The number of unchanged lines that are shown around a change. */
const CONTEXT = 3;
const SIGNS = { same: " ", removed: "−", added: "+" };

/** @param {string | null} text */
export function valueView(text) {
  if (text === null) return empty("The value is binary.");
  if (text === "") return empty("The value is empty.");
  const hidden = text.length - MAX_CHARACTERS;
  return [
    scrollable("Value", h("pre", {}, text.slice(0, MAX_CHARACTERS).replaceAll("\r\n", "\n"))),
    hidden > 0 && footnote(`${number(hidden)} more characters are not shown.`),
  ];
}

/**
 * @param {string | null} before
 * @param {string | null} after
 */
export function diffView(before, after) {
  if (before === null || after === null) return empty("Binary values cannot be compared.");
  if (before === after) return empty("There is no difference.");
  // A carriage return is shown only if it is part of the difference.
  const hidesReturns = before.includes("\r\n") && after.includes("\r\n");
  const lines = diffLines(before, after);
  const isNear = lines.map((_, index) =>
    lines.slice(Math.max(index - CONTEXT, 0), index + CONTEXT + 1).some((line) => line.change !== "same"),
  );
  const shown = lines.flatMap((line, index) => (isNear[index] ? [line] : isNear[index - 1] === false ? [] : [null]));
  const rows = shown.slice(0, MAX_LINES).map((line) => {
    if (line === null) return h("span", { class: "quiet" }, "  ⋯");
    const text = (hidesReturns ? line.text.replace(/\r$/, "") : line.text).slice(0, MAX_CHARACTERS);
    return h("span", { class: line.change }, `${SIGNS[line.change]} ${text}`);
  });
  return [
    scrollable("Difference", h("pre", { class: "diff" }, rows)),
    shown.length > MAX_LINES && footnote(`${count(shown.length - MAX_LINES, "more line")} are not shown.`),
  ];
}
