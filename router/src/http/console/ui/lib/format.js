// Numbers, sizes and times as people read them.

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
const CLOCK = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" });
const FULL = new Intl.DateTimeFormat("en", { dateStyle: "medium", timeStyle: "long", hourCycle: "h23" });

/**
 * `1,234`, or `1.2` below ten.
 * @param {number} value
 */
export function number(value) {
  return (value < 10 ? SHORT : WHOLE).format(value);
}

/**
 * `1 lock` or `3 locks`.
 * @param {number} amount
 * @param {string} noun
 */
export function count(amount, noun) {
  return `${number(amount)} ${noun}${amount === 1 ? "" : "s"}`;
}

/**
 * `3 locks`, `100 of 151 locks`, or `100 of at least 20,000 locks`.
 * @param {number} shown
 * @param {number} total
 * @param {string} noun
 */
export function portion(shown, total, noun, mayBeMore = false) {
  return `${shown < total ? `${number(shown)} of ` : ""}${mayBeMore ? "at least " : ""}${count(total, noun)}`;
}

/**
 * `node 1`, or `nodes 1, 2, 3 and 4 more`.
 * @param {string} noun
 * @param {number[]} ids
 */
export function numbered(noun, ids) {
  const named = 8;
  const more = ids.length > named ? ` and ${ids.length - named} more` : "";
  return `${noun}${ids.length === 1 ? "" : "s"} ${ids.slice(0, named).join(", ")}${more}`;
}

/** @param {string} text */
export function capitalize(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/**
 * `40 ms`, `2.5 s`, `3 min 12 s`, `5 h 2 min` or `3 d 4 h`.
 * @param {number} seconds
 */
export function duration(seconds) {
  if (seconds <= 0) return "0 s";
  if (seconds < 0.995) return `${number(seconds * 1000)} ms`;
  if (seconds < 10) return `${number(seconds)} s`;
  const whole = Math.floor(seconds);
  /** @type {[number, string][]} */
  const parts = [
    [Math.floor(whole / 86400), "d"],
    [Math.floor(whole / 3600) % 24, "h"],
    [Math.floor(whole / 60) % 60, "min"],
    [whole % 60, "s"],
  ];
  const first = parts.findIndex(([amount]) => amount > 0);
  const shown = parts.slice(first, first + 2).filter(([amount]) => amount > 0);
  return shown.map(([amount, unit]) => `${number(amount)} ${unit}`).join(" ");
}

/** @param {number} bytes */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  return `${number(bytes / 1024 ** power)} ${units[power]}`;
}

/**
 * `14:02:11`, in the browser's time zone.
 * @param {string | number} time
 */
export function clock(time) {
  return CLOCK.format(new Date(time));
}

/**
 * The date, the time and the zone.
 * @param {string | number} time
 */
export function fullTime(time) {
  return FULL.format(new Date(time));
}
