// The report of `wardlock doctor`.

import { mayReadAllLocks } from "../lib/access.js";
import { h } from "../lib/dom.js";
import { capitalize, count } from "../lib/format.js";
import { freshness, poll, readJson } from "../lib/store.js";
import { loaded } from "./layout.js";
import { prose, quiet, status } from "./text.js";

/** The checks wait for unreachable nodes, and run twice if they find something. */
const DOCTOR_TIMEOUT_MS = 40_000;
const HIDDEN_LOCKS = "only the locks that you may read were checked for deadlocks";

/** @param {boolean} isRestWell The rest of the page is newer than the report, which must not contradict it. */
export function findingsPanel(isRestWell) {
  /** @type {Resource<Api.Report>} */
  const report = poll("/console/findings", {
    everyMs: 5000,
    load: (path, options) => readJson(path, { ...options, timeoutMs: DOCTOR_TIMEOUT_MS }),
  });
  const content = loaded(report, ({ healthy, findings, notes, fine, unknown }) => {
    const unchecked = mayReadAllLocks() ? unknown : [...unknown, HIDDEN_LOCKS];
    const isHealthy = healthy && unchecked.length === 0 && isRestWell && !report.error && freshness() === "live";
    const summary = h(
      "summary",
      {},
      isHealthy && status("good", h("strong", {}, "The cluster is healthy")),
      quiet(`${count(fine.length, "check")} passed`),
    );
    return [
      findings.map((finding) => findingView("bad", finding)),
      unchecked.length > 0 && h("article", {}, unchecked.map(checkView("p", "warn"))),
      notes.map((note) => findingView("quiet", note)),
      h("details", {}, summary, h("ul", {}, fine.map(checkView("li", "good")))),
    ];
  });
  return h("section", { class: "panel findings", "aria-label": "Findings" }, content);
}

/**
 * @param {"p" | "li"} tag
 * @param {Tone} tone
 */
function checkView(tag, tone) {
  return (/** @type {string} */ check) => h(tag, {}, status(tone, prose(capitalize(check))));
}

/**
 * @param {Tone} tone
 * @param {Api.Finding} finding
 */
function findingView(tone, finding) {
  // The statement of a finding may be followed by a cause that is too long for a heading.
  const [, what = "", cause] = /^(.*?)(?:: (.{60,}))?$/s.exec(finding.what) ?? [];
  return h(
    "article",
    {},
    h("h2", {}, status(tone, prose(capitalize(what)))),
    h(
      "dl",
      {},
      // A cause can begin with a user's name for something, whose case matters.
      cause && [h("dt", {}, "Details"), h("dd", {}, prose(cause))],
      [h("dt", {}, "Why it matters"), h("dd", {}, prose(capitalize(finding.why)))],
      [h("dt", {}, "What to do"), h("dd", {}, prose(capitalize(finding.do)))],
    ),
  );
}
