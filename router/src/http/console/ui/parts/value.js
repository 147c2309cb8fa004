// Shows a configuration value.

import { h } from "../lib/dom.js";
import { number } from "../lib/format.js";
import { empty, footnote, scrollable } from "./layout.js";

/** A value has up to 1 MiB, and a page that draws all of that at each refresh is unusable. */
const MAX_CHARACTERS = 100_000;

/** @param {Value & {indented?: string | null}} value */
export function valueView({ text: stored, indented }) {
  const text = indented ?? stored;
  if (text === null) return empty("The value is binary.");
  if (text === "") return empty("The value is empty.");
  const hidden = text.length - MAX_CHARACTERS;
  return [
    scrollable("Value", h("pre", {}, text.slice(0, MAX_CHARACTERS).replaceAll("\r\n", "\n"))),
    hidden > 0 && footnote(`${number(hidden)} more characters are not shown.`),
    indented?.trim().includes("\n") && footnote("The JSON is stored on one line, and is indented only here."),
  ];
}
