// Compares texts line by line. The gateway finds the changes.

import { diff } from "./api.js";
import { indentCompactJson } from "./values.js";

const LINE = /[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+/g;
const ENDING = /\r\n|\r|\n/;

/**
 * @typedef {object} Difference
 * @property {[Value, Value]} values
 * @property {string[]} before The lines, with their endings.
 * @property {string[]} after
 * @property {Api.LineChange[]} changes
 * @property {boolean} isIndented Both values are compact JSON, and the lines are those of their indented forms.
 */

/**
 * @param {Value} old
 * @param {Value} changed
 * @returns {Promise<Difference>} It has no lines if a value is binary, or the texts are equal.
 */
export async function compare(old, changed) {
  /** @type {Difference} */
  const none = { values: [old, changed], before: [], after: [], changes: [], isIndented: false };
  if (old.text === null || changed.text === null || old.text === changed.text) return none;
  const [a, b] = [indentCompactJson(old), indentCompactJson(changed)];
  const isIndented = a !== null && b !== null;
  const [before, after] = isIndented ? [linesOf(a), linesOf(b)] : [linesOf(old.text), linesOf(changed.text)];
  return { ...none, before, after, changes: await changesOf(before, after), isIndented };
}

/**
 * A text area turns every line ending into a line feed. This gives each line the ending that it had, and a new line that
 * of its neighbor.
 * @param {string} original
 * @param {string} edited
 */
export async function restoreLineEndings(original, edited) {
  if (!original.includes("\r")) return edited;
  const [before, after] = [linesOf(original), linesOf(edited)];
  const asEdited = before.map((line) => line.replace(ENDING, "\n"));
  let [text, kept] = ["", 0];
  for (const change of await changesOf(asEdited, after)) {
    const [start, end] = change.before;
    const added = after.slice(...change.after).map((line, index) => {
      const neighbors = [before[Math.min(start + index, end - 1)], before[start - 1], before[0]];
      return line.replace("\n", neighbors.map(endingOf).find(Boolean) ?? "\n");
    });
    text += before.slice(kept, start).join("") + added.join("");
    kept = end;
  }
  return text + before.slice(kept).join("");
}

/** The characters that end a line. The last line of a text may have none. */
export function endingOf(line = "") {
  return ENDING.exec(line)?.[0] ?? "";
}

/**
 * @param {string} text
 * @returns {string[]}
 */
function linesOf(text) {
  return text.match(LINE) ?? [];
}

/**
 * @param {string[]} before
 * @param {string[]} after
 */
function changesOf(before, after) {
  const numbers = new Map([...new Set([...before, ...after])].map((line, number) => [line, number]));
  const numbered = (/** @type {string[]} */ lines) => lines.map((line) => numbers.get(line) ?? 0);
  return diff({ before: numbered(before), after: numbered(after) });
}
