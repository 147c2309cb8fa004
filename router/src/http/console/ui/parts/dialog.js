// Dialogs, and the procedure that every change follows.

import { Problem } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { capitalize } from "../lib/format.js";
import { refresh } from "../lib/store.js";
import { placeholder } from "./layout.js";
import { prose, status } from "./text.js";

const TOAST_MS = 6000;
/** The refusals that mean that the target of a change is no longer as it was. */
const CONFLICTS = ["held", "lock-free", "version-mismatch"];

/**
 * The question that the current state leads to.
 * @typedef {object} Question
 * @property {Child} title
 * @property {Child} body Says who is affected, and what follows.
 * @property {string} state Equal states are the same question.
 * @property {Answer} [answer] Absent if nothing can be done.
 */

/**
 * @typedef {object} Answer
 * @property {Child} label
 * @property {() => Promise<unknown>} run
 * @property {Child} done
 */

/**
 * @typedef {object} Change
 * @property {() => Promise<Question>} ask Reads the current state.
 * @property {string} [expected] The state that the page showed.
 * @property {string} changed The notice for a state that has changed.
 * @property {HTMLElement} [fields] Inputs that keep their content when the question changes.
 * @property {() => string | null} [check] Returns what is wrong with the inputs.
 * @property {boolean} [isDestructive]
 */

let toastTimer = 0;

/**
 * Opens a modal dialog. Its content needs an element with the id `dialog-title`.
 * @param {Child[]} content
 */
export function openDialog(...content) {
  const dialog = h("dialog", { "aria-labelledby": "dialog-title" }, content);
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * Opens a dialog that only informs.
 * @param {string} title
 * @param {Child} body
 * @param {Child} [buttons]
 */
export function inform(title, body, buttons) {
  const close = h("button", { type: "button", autofocus: true, onclick: () => dialog.close() }, "Close");
  const dialog = openDialog(h("h2", { id: "dialog-title" }, title), body, h("footer", {}, buttons, close));
}

/**
 * Asks before a change. Cancel has the focus and there is no form, so Enter alone never confirms. On confirmation the
 * state is read again: if it has changed, nothing is done and the dialog asks the new question.
 * @param {Change} change
 */
export async function confirmChange({ ask, expected, changed, fields, check, isDestructive = true }) {
  const [text, notice] = [
    h("div", {}, h("h2", { id: "dialog-title" }, "Loading"), placeholder()),
    h("div", { role: "alert" }),
  ];
  const cancel = h("button", { type: "button", autofocus: true, onclick: () => dialog.close() }, "Cancel");
  const confirm = h("button", { type: "button", class: isDestructive ? "danger" : "primary", hidden: true });
  if (fields) fields.hidden = true;
  const dialog = openDialog(text, fields, notice, h("footer", {}, cancel, confirm));

  /** @type {(tone: Tone, message: string) => void} */
  const warn = (tone, message) => patch(notice, h("p", { class: `notice ${tone}` }, status(tone, prose(message))));

  /**
   * @param {Question} question
   * @param {string | undefined} earlierState
   */
  function show({ title, body, state, answer }, earlierState) {
    patch(text, [h("h2", { id: "dialog-title" }, title), body]);
    patch(confirm, answer?.label);
    confirm.hidden = !answer;
    if (fields) fields.hidden = !answer;
    confirm.onclick = () => attempt(() => proceed(state));
    if (earlierState !== undefined && state !== earlierState) {
      warn("warn", `${changed} Nothing was done.`);
      cancel.focus();
    }
  }

  /** @param {string} confirmedState */
  async function proceed(confirmedState) {
    const mistake = check?.();
    if (mistake) return warn("bad", mistake);
    const question = await ask();
    if (!dialog.open) return;
    if (question.state !== confirmedState || !question.answer) return show(question, confirmedState);
    try {
      await question.answer.run();
    } catch (error) {
      if (!CONFLICTS.includes(Problem.from(error).code)) throw error;
      return show(await ask(), "");
    }
    dialog.close();
    toast(status("good", question.answer.done));
    refresh();
  }

  /** @param {() => Promise<void>} step */
  async function attempt(step) {
    if (dialog.ariaBusy) return;
    dialog.ariaBusy = "true";
    patch(notice, null);
    try {
      await step();
    } catch (error) {
      const { status: httpStatus, message } = Problem.from(error);
      const advice = httpStatus === 0 || httpStatus === 504 ? ". Check the result before you try again." : "";
      if (dialog.open) warn("bad", capitalize(message) + advice);
      else toast(status("bad", capitalize(message) + advice));
    } finally {
      dialog.ariaBusy = null;
    }
  }

  await attempt(async () => show(await ask(), expected));
}

/** @param {Child} message */
function toast(message) {
  const region = document.querySelector("#toast");
  if (!region) return;
  patch(region, message);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => patch(region, null), TOAST_MS);
}
