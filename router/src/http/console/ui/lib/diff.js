// The difference between two texts, line by line.

/** Above this many pairs of lines, the changed part is shown as replaced instead of being compared. */
const MAX_PAIRS = 1_000_000;

/** @typedef {{change: "same" | "removed" | "added", text: string}} Line */

/**
 * @param {string} before
 * @param {string} after
 * @returns {Line[]}
 */
export function diffLines(before, after) {
  const [a, b] = [lines(before), lines(after)];
  const shorter = Math.min(a.length, b.length);
  let head = 0;
  while (head < shorter && a[head] === b[head]) head++;
  let tail = 0;
  while (head + tail < shorter && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
  return [
    ...marked("same", a.slice(0, head)),
    ...compare(a.slice(head, a.length - tail), b.slice(head, b.length - tail)),
    ...marked("same", a.slice(a.length - tail)),
  ];
}

/**
 * Keeps a longest common subsequence.
 * @param {string[]} a
 * @param {string[]} b
 * @returns {Line[]}
 */
function compare(a, b) {
  if (a.length * b.length > MAX_PAIRS) return [...marked("removed", a), ...marked("added", b)];
  const width = b.length + 1;
  const table = new Uint16Array((a.length + 1) * width);
  /** @type {(i: number, j: number) => number} The number of common lines of `a` from `i` on and `b` from `j` on. */
  const common = (i, j) => table[i * width + j] ?? 0;
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      table[i * width + j] = a[i] === b[j] ? common(i + 1, j + 1) + 1 : Math.max(common(i + 1, j), common(i, j + 1));
    }
  }
  /** @type {Line[]} */
  const result = [];
  let [i, j] = [0, 0];
  while (i < a.length && j < b.length) {
    const change = a[i] === b[j] ? "same" : common(i + 1, j) >= common(i, j + 1) ? "removed" : "added";
    result.push({ change, text: (change === "added" ? b[j] : a[i]) ?? "" });
    if (change !== "added") i++;
    if (change !== "removed") j++;
  }
  return [...result, ...marked("removed", a.slice(i)), ...marked("added", b.slice(j))];
}

/** @param {string} text */
function lines(text) {
  return text === "" ? [] : text.split("\n");
}

/**
 * @param {Line["change"]} change
 * @param {string[]} texts
 */
function marked(change, texts) {
  return texts.map((text) => ({ change, text }));
}
