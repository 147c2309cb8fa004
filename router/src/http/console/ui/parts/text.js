// Small pieces of a line: names, links, times and states.

import { mayListSessions } from "../lib/access.js";
import { now } from "../lib/api.js";
import { escapeHidden, h, svg } from "../lib/dom.js";
import { clock, duration, fullTime, number } from "../lib/format.js";
import { href } from "../lib/routes.js";

/** A longer name is cut in the middle, because names mostly differ at their start or their end. */
const NAME_LENGTH = 48;
/** A name of more bytes may wrap. Bytes are a better measure of width than characters, because wide ones have several. */
const UNBROKEN_BYTES = 14;
const UTF8 = new TextEncoder();

/**
 * A name that a user chose. It is isolated, so that right-to-left text cannot reorder the words around it.
 * @param {string} text
 * @param {number} [maxLength]
 */
export function name(text, maxLength = NAME_LENGTH) {
  const whole = escapeHidden(text).replaceAll("\n", "\\n").replaceAll("\t", "\\t");
  const characters = [...whole];
  if (characters.length <= maxLength)
    return h("bdi", { class: UTF8.encode(whole).length > UNBROKEN_BYTES && "long" }, whole);
  const half = maxLength / 2;
  return h(
    "bdi",
    { class: "long", title: whole },
    `${characters.slice(0, half).join("")}…${characters.slice(1 - half).join("")}`,
  );
}

/**
 * A link to the page of a named thing.
 * @param {string} section
 * @param {string} target
 * @param {string} [text]
 */
export function link(section, target, text = target) {
  return h("a", { href: href(section, target) }, name(text));
}

/**
 * A client's name, with a link to its session if the caller can see sessions.
 * @param {{holder: string, sessionId: string, candidateId?: string}} party
 */
export function client({ holder, sessionId, candidateId = holder }) {
  return mayListSessions() ? link("sessions", sessionId, candidateId) : name(candidateId);
}

/**
 * A state. Its tone has a shape as well as a color.
 * @param {Tone} tone
 * @param {Child[]} words
 */
export function status(tone, ...words) {
  return h("span", { class: `status ${tone}` }, h("span", {}, words));
}

/** @param {Child[]} content */
export function quiet(...content) {
  return h("span", { class: "quiet" }, content);
}

/** The content of a cell that has no value. */
export function none() {
  return quiet("–");
}

/**
 * A count in which zero stays in the background.
 * @param {number} amount
 */
export function tally(amount) {
  return amount === 0 ? quiet("0") : number(amount);
}

/**
 * The time since a moment: `3 min 12 s`.
 * @param {string} time
 */
export function since(time) {
  return moment(time, wholeSeconds(now() - Date.parse(time)));
}

/**
 * `3 min 12 s ago` or `in 5 s`.
 * @param {string | number} time
 */
export function relative(time) {
  const aheadMs = new Date(time).getTime() - now();
  if (Math.abs(aheadMs) < 1000) return moment(time, "now");
  return moment(time, aheadMs > 0 ? `in ${wholeSeconds(aheadMs)}` : `${wholeSeconds(-aheadMs)} ago`);
}

/**
 * The time until a forecast. One that has passed is still to come.
 * @param {string} time
 */
export function expected(time) {
  return Date.parse(time) - now() < 1000 ? moment(time, "any moment") : relative(time);
}

/**
 * `14:02:11`.
 * @param {string} time
 */
export function timeOfDay(time) {
  return moment(time, clock(time));
}

/**
 * A bar that repeats a number beside it.
 * @param {number} share From 0 to 1.
 * @param {Tone} [tone]
 */
export function bar(share, tone = "good") {
  const filled = svg("rect", { width: `${Math.min(share, 1) * 100}%`, height: "100%", rx: 2 });
  return svg("svg", { class: `bar ${tone}`, "aria-hidden": "true" }, filled);
}

/**
 * A message of the server, whose commands stand in backticks.
 * @param {string} text
 */
export function prose(text) {
  return text.split("`").map((part, index) => (index % 2 === 1 ? h("code", {}, part) : part));
}

/** @param {number} ms */
function wholeSeconds(ms) {
  return duration(Math.floor(ms / 1000));
}

/**
 * @param {string | number} time
 * @param {string} text
 */
function moment(time, text) {
  return h("time", { datetime: new Date(time).toISOString(), title: fullTime(time) }, text);
}
