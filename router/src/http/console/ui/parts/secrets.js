// Values may be secrets, and consoles are open on shared screens. So a value is not on the page until the reader asks for
// it, and the address never says that it is shown.

import { h } from "../lib/dom.js";
import { draw } from "../lib/store.js";
import { name, none, quiet } from "./text.js";

/** The metadata that says who a client is. The value of a Redis lock, for one, would let anyone release it. */
const PUBLIC_METADATA = /^(host|pid|user|reason|version|redis\/client|wardlock\/(owner|serial))$/;

/** @type {Set<string>} */
const revealed = new Set();

/** @param {string} id */
export function isRevealed(id) {
  return revealed.has(id);
}

export function hideSecrets() {
  revealed.clear();
}

/**
 * A button that shows or hides a value.
 * @param {string} id
 * @param {string} what
 */
export function revealButton(id, what, { isInline = false } = {}) {
  const onclick = () => {
    if (!revealed.delete(id)) revealed.add(id);
    draw();
  };
  const verb = isRevealed(id) ? "Hide" : "Show";
  const label = `${verb} ${what}`;
  return h(
    "button",
    { type: "button", class: isInline && "inline", "aria-label": label, onclick },
    isInline ? verb : label,
  );
}

/**
 * Metadata as a row of keys and values.
 * @param {Api.Metadata} entries
 * @param {number} [maxLength] The length at which a value is cut.
 */
export function metadata(entries, maxLength) {
  const pairs = Object.entries(entries).map(([key, value]) => {
    const id = JSON.stringify([key, value]);
    const content = PUBLIC_METADATA.test(key)
      ? name(value, maxLength)
      : [isRevealed(id) && [name(value, maxLength), " "], revealButton(id, key, { isInline: true })];
    return h("span", {}, quiet(name(key.replace(/^wardlock\//, ""))), " ", content);
  });
  return pairs.length > 0 ? h("span", { class: "pairs" }, pairs) : none();
}
