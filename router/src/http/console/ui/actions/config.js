// Edits a configuration value, and rolls it back. Both calls carry the expected version, so neither can overwrite a
// change that the operator has not seen.

import { call, Problem, pathOf, post, readCurrent } from "../lib/api.js";
import { compare, restoreLineEndings } from "../lib/diff.js";
import { h, patch } from "../lib/dom.js";
import { sleep } from "../lib/store.js";
import { isJson, jsonError, NO_VALUE, readValue, versionPath } from "../lib/values.js";
import { confirmChange } from "../parts/confirm.js";
import { diffView } from "../parts/difference.js";
import { footnote } from "../parts/layout.js";
import { name, prose, status } from "../parts/text.js";

const CHANGED = "Someone else has changed the value. The difference is now from their version.";
/** The difference is drawn when the operator has not typed for this long. */
const TYPING_PAUSE_MS = 200;

/** @typedef {Awaited<ReturnType<typeof readLatest>>} Latest */

/**
 * The editor has the text as it is stored, so that only the operator's own changes are saved.
 * @param {string} path
 * @param {number} seenVersion The newest version that the page showed, or 0.
 */
export function editValue(path, seenVersion) {
  const editor = h("textarea", { rows: 10, spellcheck: "false", oninput: () => showDifference(TYPING_PAUSE_MS) });
  const difference = h("div", { class: "panel" });
  /** @type {Latest | undefined} */
  let base;
  let [openedWith, drawings] = ["", 0];

  /** @param {Latest} latest */
  async function edited({ value, contentType }) {
    return { text: await restoreLineEndings(value.text ?? "", editor.value), contentType };
  }

  /** @param {Latest} latest */
  async function differenceView(latest) {
    try {
      return diffView(await compare(latest.value, await edited(latest)));
    } catch (error) {
      return footnote(status("warn", "The difference is unknown: ", prose(Problem.from(error).message)));
    }
  }

  async function showDifference(delayMs = 0) {
    const drawing = ++drawings;
    difference.ariaBusy = "true";
    await sleep(delayMs);
    const view = drawing === drawings && base && (await differenceView(base));
    if (drawing !== drawings) return;
    patch(difference, view);
    difference.ariaBusy = null;
  }

  confirmChange({
    expected: String(seenVersion),
    changed: CHANGED,
    isDestructive: false,
    fields: h("div", {}, h("label", { class: "field" }, "Value", editor), difference),
    hasUnsavedText: () => editor.value !== openedWith,
    check() {
      const error = isJson(base?.contentType) ? jsonError(editor.value) : null;
      return error && `The value is not valid JSON: ${error}`;
    },
    async ask() {
      const latest = await readLatest(path);
      const state = String(latest.version);
      if (latest.value.text === null) return { title: "A binary value cannot be edited here", body: null, state };
      if (!base) {
        editor.value = latest.value.text;
        openedWith = editor.value;
      }
      if (latest.version !== base?.version) {
        base = latest;
        await showDifference();
      }
      const value = await edited(latest);
      const target = `${pathOf("config", path)}?raw&expectedVersion=${latest.expectedVersion}`;
      const audience = "Every client that reads or watches this path gets the new value at once.";
      return {
        title: ["Edit ", name(path)],
        body: h("p", {}, audience, " Its type is ", name(value.contentType), "."),
        state,
        answer: {
          label: latest.version === 0 ? "Create the value" : `Save as version ${latest.version + 1}`,
          run: () => call(target, { method: "PUT", headers: { "content-type": value.contentType }, body: value.text }),
          wasDone: () => isFollowedBy(path, latest.version, value),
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
      const [latest, { data: earlier }] = await Promise.all([readLatest(path), readValue(versionPath(path, version))]);
      const { expectedVersion } = latest;
      const difference = h("div", { class: "panel" }, diffView(await compare(latest.value, earlier)));
      const effect = `That makes version ${latest.version + 1}. Every client that reads or watches it gets the change.`;
      return {
        title: ["Give ", name(path), ` the value of version ${version} again?`],
        body: [h("p", {}, effect), h("details", {}, h("summary", {}, "Show the difference"), difference)],
        state: String(latest.version),
        answer: {
          label: `Roll back to version ${version}`,
          run: () => post(`${pathOf("config", path)}/rollback`, { version, expectedVersion }),
          wasDone: () => isFollowedBy(path, latest.version, earlier),
          done: ["Rolled ", name(path), ` back to version ${version}.`],
        },
      };
    },
  });
}

/**
 * The newest version of a path, which may be its deletion. A deleted path has the type of its last value.
 * @param {string} path
 */
async function readLatest(path) {
  const versions = await readVersions(path);
  const { version = 0, deleted = version === 0 } = versions[0] ?? {};
  const contentType = versions.find((entry) => !entry.deleted)?.contentType ?? "text/plain";
  const value = deleted ? NO_VALUE : (await readValue(versionPath(path, version))).data;
  return { version, expectedVersion: deleted ? 0 : version, contentType, value };
}

/**
 * Whether the version after this one has a value; null if it is no longer stored, or cannot be compared.
 * @param {string} path
 * @param {number} version
 * @param {Value} value
 */
async function isFollowedBy(path, version, value) {
  const next = (await readVersions(path)).findLast((entry) => entry.version > version);
  if (!next) return false;
  // The first version of a path need not be 1.
  if (version > 0 && next.version > version + 1) return null;
  if (next.deleted) return false;
  const { text } = (await readValue(versionPath(path, next.version))).data;
  return text === null && value.text === null ? null : text === value.text;
}

/**
 * @param {string} path
 * @returns {Promise<Api.Version[]>} The newest comes first.
 */
async function readVersions(path) {
  /** @type {Api.Versions | null} */
  const list = await readCurrent(`${pathOf("config", path)}?versions`);
  return list?.versions ?? [];
}
