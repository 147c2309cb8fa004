// A line chart of one number over the last minutes.

import { h, svg } from "../lib/dom.js";
import { clock, duration, number } from "../lib/format.js";
import { GAP_MS, HISTORY_MS } from "../lib/load.js";

/** The drawing is stretched to its box, so both coordinates are percentages. */
const SIZE = 100;
const MINUTE_MS = 60_000;

/** @typedef {{at: number, value: number}} Point */

/**
 * @param {string} title
 * @param {string} unit
 * @param {{at: number, value: number | null | undefined}[]} samples The oldest comes first.
 */
export function chart(title, unit, samples) {
  const points = samples.flatMap(({ at, value }) => (value == null ? [] : [{ at, value }]));
  const end = samples.at(-1)?.at ?? 0;
  const minutes = Math.max(1, Math.ceil((end - (samples[0]?.at ?? 0)) / MINUTE_MS));
  const spanMs = Math.min(minutes * MINUTE_MS, HISTORY_MS);
  const top = roundUp(Math.max(1, ...points.map((point) => point.value)));
  const x = (/** @type {number} */ at) => SIZE - ((end - at) / spanMs) * SIZE;
  const xy = (/** @type {Point} */ { at, value }) => `${x(at).toFixed(2)},${(SIZE - (value / top) * SIZE).toFixed(2)}`;

  const lines = runs(points).map((run) => {
    const floor = run.map(({ at }) => ({ at, value: 0 })).filter((_, index) => index === 0 || index === run.length - 1);
    const area = svg("polygon", { points: [...run, ...floor.reverse()].map(xy).join(" ") });
    return [area, svg("polyline", { points: run.map(xy).join(" ") })];
  });
  const width = (SIZE * 1000) / spanMs;
  const tooltips = points.map(({ at, value }) =>
    svg("rect", { x: x(at) - width, width, height: SIZE }, svg("title", {}, `${clock(at)}: ${number(value)} ${unit}`)),
  );
  const grid = svg("path", { d: `M0 0H${SIZE}M0 ${SIZE / 2}H${SIZE}M0 ${SIZE}H${SIZE}` });
  const latest = samples.at(-1)?.value;
  return h(
    "figure",
    { class: "panel chart" },
    h("figcaption", {}, title, h("span", {}, h("strong", {}, latest == null ? "–" : number(latest)), ` ${unit}`)),
    h("div", { class: "y-axis", "aria-hidden": "true" }, h("span", {}, number(top)), h("span", {}, "0")),
    svg(
      "svg",
      { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: "none", "aria-hidden": "true" },
      grid,
      lines,
      tooltips,
    ),
    h("div", { class: "x-axis" }, h("span", {}, `${duration(spanMs / 1000)} ago`), h("span", {}, "now")),
  );
}

/**
 * Splits points at the gaps between them, across which a line would claim values that nobody has seen.
 * @param {Point[]} points
 */
function runs(points) {
  /** @type {Point[][]} */
  const result = [];
  for (const point of points) {
    const run = result.at(-1);
    if (run && point.at - (run.at(-1)?.at ?? 0) < GAP_MS) run.push(point);
    else result.push([point]);
  }
  return result;
}

/**
 * The next of 1, 2, 5, 10, 20 and so on.
 * @param {number} value
 */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return ([1, 2, 5].find((step) => step * power >= value) ?? 10) * power;
}
