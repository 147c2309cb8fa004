// Dialogs, and the short message that follows a change.

import { h, patch } from "../lib/dom.js";
import { status } from "./text.js";

/** @type {Record<"good" | "warn", number>} */
const TOAST_MS = { good: 6000, warn: 20_000 };

let toastTimer = 0;

/**
 * Opens a modal dialog. Its content needs an element with the id `dialog-title`.
 * @param {Child} content
 * @param {() => boolean} [hasUnsavedText] If so, the dialog asks before it is dismissed, and the tab before it closes.
 */
export function openDialog(content, hasUnsavedText = () => false) {
  const dialog = h("dialog", { "aria-labelledby": "dialog-title" }, content);
  /** @param {Event} event */
  const beforeUnload = (event) => {
    if (dialog.open && hasUnsavedText()) event.preventDefault();
  };
  dialog.oncancel = (event) => {
    if (hasUnsavedText() && !confirm("Discard your changes?")) event.preventDefault();
  };
  // A browser lets a page refuse only the first of two presses of Escape.
  dialog.onkeydown = (event) => {
    if (event.key !== "Escape" || event.isComposing) return;
    event.preventDefault();
    dismissDialog();
  };
  dialog.onclose = () => {
    removeEventListener("beforeunload", beforeUnload);
    dialog.remove();
  };
  addEventListener("beforeunload", beforeUnload);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** Closes the open dialog, unless the reader wants to keep its text. */
export function dismissDialog() {
  if (document.querySelector("dialog[open]")?.dispatchEvent(new Event("cancel", { cancelable: true }))) closeDialog();
}

/** Closes the open dialog without asking. */
export function closeDialog() {
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
}

/**
 * Opens a dialog that only informs.
 * @param {string} title
 * @param {Child} body
 * @param {Child} [buttons]
 */
export function inform(title, body, buttons) {
  const close = h("button", { type: "button", autofocus: true, onclick: closeDialog }, "Close");
  openDialog([h("h2", { id: "dialog-title" }, title), body, h("footer", {}, buttons, close)]);
}

/**
 * @param {keyof typeof TOAST_MS} tone
 * @param {Child} message
 */
export function toast(tone, message) {
  const region = document.querySelector("#toast");
  if (!region) return;
  patch(region, status(tone, message));
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => patch(region, null), TOAST_MS[tone]);
}
