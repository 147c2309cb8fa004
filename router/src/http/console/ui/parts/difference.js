// Shows the difference between two configuration values.

import { endingOf } from "../lib/diff.js";
import { h } from "../lib/dom.js";
import { count, number } from "../lib/format.js";
import { sum } from "../lib/load.js";
import { empty, footnote, scrollable } from "./layout.js";
import { name } from "./text.js";

/** The number of unchanged lines that are shown around a change. */
const CONTEXT = 3;
/** Maximum number of rows, after which no further change is shown. */
const MAX_ROWS = 500;
/** Maximum number of removed lines, and of added ones, that are shown of one change. */
const MAX_LINES = 100;
/** A longer line is cut down to the part that has changed. */
const LONG_LINE = 400;
/** The number of unchanged characters that are shown around that part. */
const MARGIN = 60;
/** Maximum number of characters that are shown of that part. */
const MAX_CHARACTERS = 2000;

const SIGNS = { same: " ", removed: "−", added: "+" };
/** @type {Record<string, string>} */
const ENDINGS = { "\n": "LF", "\r\n": "CRLF", "\r": "CR", "": "no line ending" };

/** @typedef {import("../lib/diff.js").Difference} Difference */

/** @param {Difference} difference */
export function diffView(difference) {
  const [old, changed] = difference.values;
  const [from, to] = [old.contentType, changed.contentType];
  const type = from !== null &&
    to !== null &&
    from !== to && ["The type changes from ", name(from), " to ", name(to), "."];
  if (old.text === null || changed.text === null) return empty(["Binary values cannot be compared. ", type]);
  if (difference.changes.length === 0) return empty(type || "There is no difference.");
  return [scrollable("Difference", h("pre", { class: "diff" }, rows(difference))), footnote(summary(difference), type)];
}

/** @param {Difference} difference */
function summary({ changes, isIndented }) {
  const lines = (/** @type {"before" | "after"} */ side) => sum(changes, (change) => change[side][1] - change[side][0]);
  const note = isIndented ? "The JSON stays on one line, and is indented only here. " : "";
  return `${count(lines("before"), "line")} removed, ${number(lines("after"))} added. ${note}`;
}

/** @param {Difference} difference */
function rows({ before, after, changes }) {
  /** @type {Child[]} */
  const all = [];
  let shownTo = 0;
  for (const [index, change] of changes.entries()) {
    if (all.length >= MAX_ROWS) return [all, omission(`${count(changes.length - index, "more change")} not shown`)];
    const [start, end] = change.before;
    const first = Math.max(start - CONTEXT, shownTo);
    if (first > shownTo) all.push(omission(count(first - shownTo, "unchanged line")));
    shownTo = Math.min(end + CONTEXT, changes[index + 1]?.before[0] ?? before.length);
    const [removed, added] = [before.slice(start, end), after.slice(...change.after)];
    all.push(
      ...before.slice(first, start).map(unchanged),
      ...changedRows("removed", removed, added),
      ...changedRows("added", added, removed),
      ...before.slice(end, shownTo).map(unchanged),
    );
  }
  return [all, shownTo < before.length && omission(count(before.length - shownTo, "unchanged line"))];
}

/**
 * @param {"removed" | "added"} kind
 * @param {string[]} lines
 * @param {string[]} others The lines on the other side of the change.
 */
function changedRows(kind, lines, others) {
  const showsEndings = new Set([...lines, ...others].map(endingOf)).size > 1;
  const shown = lines.slice(0, MAX_LINES).map((line, index) => {
    const text = excerpt(withoutEnding(line), withoutEnding(others[index] ?? ""));
    return row(kind, text, showsEndings && h("small", { class: "quiet" }, ` (${ENDINGS[endingOf(line)]})`));
  });
  const hidden = lines.length - shown.length;
  return hidden > 0 ? [...shown, omission(`${count(hidden, `more ${kind} line`)} not shown`)] : shown;
}

/**
 * The part of a long line in which it differs from another.
 * @param {string} line
 * @param {string} other
 */
function excerpt(line, other) {
  if (line.length <= LONG_LINE) return line;
  const shorter = Math.min(line.length, other.length);
  let [head, tail] = [0, 0];
  while (head < shorter && line[head] === other[head]) head++;
  while (head + tail < shorter && line.at(-1 - tail) === other.at(-1 - tail)) tail++;
  const [start, end] = [Math.max(head - MARGIN, 0), Math.min(line.length - tail + MARGIN, line.length)];
  const [part, half] = [line.slice(start, end), MAX_CHARACTERS / 2];
  const cut = h("small", { class: "quiet" }, ` (${number(part.length - MAX_CHARACTERS)} characters not shown) `);
  const shown = part.length > MAX_CHARACTERS ? [part.slice(0, half), cut, part.slice(-half)] : part;
  return [start > 0 && "…", shown, end < line.length && "…"];
}

/** @param {string} line */
function unchanged(line) {
  return row("same", withoutEnding(line).slice(0, LONG_LINE), withoutEnding(line).length > LONG_LINE && "…");
}

/** @param {string} line */
function withoutEnding(line) {
  return line.slice(0, line.length - endingOf(line).length);
}

/**
 * @param {keyof typeof SIGNS} kind
 * @param {Child[]} content
 */
function row(kind, ...content) {
  return h("span", { class: kind }, `${SIGNS[kind]} `, content);
}

/** @param {string} words */
function omission(words) {
  return h("span", { class: "quiet" }, `⋯ ${words}`);
}
