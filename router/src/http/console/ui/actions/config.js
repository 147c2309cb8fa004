// Edits a configuration value, and rolls it back. Both calls carry the expected version, so neither can overwrite a
// change that the operator has not seen.

import { call, pathOf, post, readCurrent } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { isJson, jsonError, readValue, versionPath } from "../lib/values.js";
import { confirmChange } from "../parts/dialog.js";
import { name } from "../parts/text.js";
import { diffView } from "../parts/value.js";

const CHANGED = "Someone else has changed the value. The difference is now from their version.";

/**
 * @param {string} path
 * @param {number} seenVersion The newest version that the page showed, or 0.
 */
export function editValue(path, seenVersion) {
  const editor = h("textarea", { rows: 10, spellcheck: "false", oninput: showDifference });
  const difference = h("div", { class: "panel" });
  /** @type {Awaited<ReturnType<typeof readLatest>> | undefined} */
  let base;

  /** A text area turns every line break into a line feed. */
  function edited() {
    return base?.text?.includes("\r\n") ? editor.value.replaceAll("\n", "\r\n") : editor.value;
  }

  function showDifference() {
    patch(difference, diffView(base?.text ?? "", edited()));
  }

  confirmChange({
    expected: String(seenVersion),
    changed: CHANGED,
    isDestructive: false,
    fields: h("div", {}, h("label", { class: "field" }, "Value", editor), difference),
    check() {
      const error = isJson(base?.contentType) ? jsonError(edited()) : null;
      return error && `The value is not valid JSON: ${error}`;
    },
    async ask() {
      const latest = await readLatest(path);
      const state = String(latest.version);
      if (latest.text === null) return { title: "A binary value cannot be edited here", body: null, state };
      if (!base) editor.value = latest.text;
      base = latest;
      showDifference();
      const target = `${pathOf("config", path)}?raw&expectedVersion=${latest.expectedVersion}`;
      return {
        title: ["Edit ", name(path)],
        body: h("p", {}, "Every client that reads or watches this path gets the new value at once."),
        state,
        answer: {
          label: latest.version === 0 ? "Create the value" : `Save as version ${latest.version + 1}`,
          run: () => call(target, { method: "PUT", headers: { "content-type": latest.contentType }, body: edited() }),
          done: ["Saved ", name(path), "."],
        },
      };
    },
  });
}

/**
 * @param {string} path
 * @param {number} version
 * @param {number} seenVersion The newest version that the page showed.
 */
export function rollBack(path, version, seenVersion) {
  confirmChange({
    expected: String(seenVersion),
    changed: CHANGED,
    async ask() {
      const [latest, earlier] = await Promise.all([readLatest(path), readValue(versionPath(path, version))]);
      const { expectedVersion } = latest;
      return {
        title: ["Give ", name(path), ` the value of version ${version} again?`],
        body: [
          h(
            "p",
            {},
            `That makes version ${latest.version + 1}. Every client that reads or watches it gets the change.`,
          ),
          h(
            "details",
            {},
            h("summary", {}, "Show the difference"),
            h("div", { class: "panel" }, diffView(latest.text, earlier.data.text)),
          ),
        ],
        state: String(latest.version),
        answer: {
          label: `Roll back to version ${version}`,
          run: () => post(`${pathOf("config", path)}/rollback`, { version, expectedVersion }),
          done: ["Rolled ", name(path), ` back to version ${version}.`],
        },
      };
    },
  });
}

/**
 * The newest version of a path, which may be its deletion.
 * @param {string} path
 */
async function readLatest(path) {
  /** @type {Api.Versions | null} */
  const list = await readCurrent(`${pathOf("config", path)}?versions`);
  const { version = 0, deleted = version === 0, contentType = "text/plain" } = list?.versions[0] ?? {};
  const text = deleted ? "" : (await readValue(versionPath(path, version))).data.text;
  return { version, expectedVersion: deleted ? 0 : version, contentType, text };
}
