// The procedure that every change follows.
//
// 1. A click confirms only a question that has been on the screen for a moment.
// 2. The state is read again before the change. If it differs, nothing is done, and the dialog asks the new question.
// 3. The dialog says that nothing was done only if it knows that. A call can succeed although its response is lost.

import { Problem } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { capitalize } from "../lib/format.js";
import { refresh } from "../lib/store.js";
import { dismissDialog, openDialog, toast } from "./dialog.js";
import { placeholder } from "./layout.js";
import { prose, status } from "./text.js";

/** The time for which a new question cannot be confirmed. A click that comes sooner was meant for something else. */
const READING_MS = 1000;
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
 * @property {() => Promise<boolean | null>} wasDone Reads whether `run` has made its change; null if nothing tells.
 * @property {Child} done
 * @property {() => unknown} [afterwards]
 */

/**
 * @typedef {object} Change
 * @property {() => Promise<Question>} ask Reads the current state.
 * @property {string} [expected] The state that the page showed.
 * @property {string} changed The notice for a state that has changed.
 * @property {HTMLElement} [fields] Inputs that keep their content when the question changes.
 * @property {() => string | null} [check] Returns what is wrong with the inputs.
 * @property {() => boolean} [hasUnsavedText]
 * @property {boolean} [isDestructive]
 */

/**
 * Asks before a change. Cancel has the focus and there is no form, so Enter alone never confirms.
 * @param {Change} change
 */
export async function confirmChange({ ask, expected, changed, fields, check, hasUnsavedText, isDestructive = true }) {
  const text = h("div", {}, h("h2", { id: "dialog-title" }, "Loading"), placeholder());
  const notice = h("div", { role: "alert" });
  const cancel = h("button", { type: "button", autofocus: true, onclick: onSingleClick(dismissDialog) }, "Cancel");
  const confirm = h("button", { type: "button", class: isDestructive ? "danger" : "primary", hidden: true });
  if (fields) fields.hidden = true;
  const dialog = openDialog([text, fields, notice, h("footer", {}, cancel, confirm)], hasUnsavedText);
  /** @type {Answer | null} An answer that was sent, and that may have made its change. */
  let unsettled = null;

  /** @type {(tone: Tone, message: string) => void} */
  const warn = (tone, message) => patch(notice, h("p", { class: `notice ${tone}` }, status(tone, prose(message))));

  /** @param {Question} question */
  function show({ title, body, state, answer }) {
    patch(text, [h("h2", { id: "dialog-title" }, title), body]);
    patch(confirm, answer?.label);
    if (fields) fields.hidden = !answer && !hasUnsavedText?.();
    cancel.focus();
    Object.assign(confirm, { hidden: !answer, disabled: true });
    setTimeout(() => confirm.removeAttribute("disabled"), READING_MS);
    confirm.onclick = onSingleClick(() => attempt(() => proceed(state)));
  }

  async function begin() {
    const question = await ask();
    show(question);
    if (expected !== undefined && question.state !== expected) warn("warn", `${changed} Nothing was done.`);
  }

  /** @param {string} confirmedState */
  async function proceed(confirmedState) {
    const mistake = check?.();
    if (mistake) return warn("bad", mistake);
    const question = await ask();
    const { state, answer } = question;
    if (!dialog.open) return;
    if (state !== confirmedState || !answer) return askAgain(question);
    try {
      await answer.run();
    } catch (error) {
      const { code, isUncertain } = Problem.from(error);
      // A conflict can come from the change itself, because a browser sends a call again if its connection breaks.
      if (isUncertain || CONFLICTS.includes(code)) unsettled = answer;
      if (CONFLICTS.includes(code)) return askAgain(await ask());
      if (!isUncertain || !(await answer.wasDone())) throw error;
    }
    finish(answer);
  }

  /** @param {Question} question The question of a state that has changed. */
  async function askAgain(question) {
    const wasDone = unsettled ? await unsettled.wasDone() : false;
    if (unsettled && wasDone) return finish(unsettled);
    unsettled = null;
    if (wasDone === null) {
      show({ title: "The result is unknown", body: null, state: question.state });
      warn("warn", "Your change may have been made, and others have followed. Check the history on the page.");
    } else {
      show(question);
      warn("warn", `${changed} Nothing was done.`);
    }
  }

  /** @param {Answer} answer */
  function finish({ done, afterwards }) {
    dialog.close();
    toast("good", done);
    refresh();
    afterwards?.();
  }

  /** @param {() => Promise<void>} step */
  async function attempt(step) {
    if (dialog.ariaBusy) return;
    dialog.ariaBusy = "true";
    setReadOnly(fields, true);
    patch(notice, null);
    try {
      await step();
    } catch (error) {
      const message = capitalize(Problem.from(error).message);
      const doubt = unsettled ? ". Your change may have been made." : "";
      if (dialog.open) warn("bad", message + doubt + (doubt && " Confirm again to find out: it is never made twice."));
      else toast("warn", prose(message + doubt));
    } finally {
      dialog.ariaBusy = null;
      setReadOnly(fields, unsettled !== null);
    }
  }

  await attempt(begin);
}

/**
 * Ignores the later clicks of a double click, which can land on a button that has just appeared or moved.
 * @param {() => unknown} handler
 * @returns {(event: MouseEvent) => void}
 */
function onSingleClick(handler) {
  return (event) => {
    if (event.detail <= 1) handler();
  };
}

/**
 * @param {HTMLElement | undefined} fields
 * @param {boolean} isReadOnly
 */
function setReadOnly(fields, isReadOnly) {
  for (const input of fields?.querySelectorAll("input, textarea") ?? []) input.toggleAttribute("readonly", isReadOnly);
}
