// The list of scheduled jobs, and one job with its last run.

import { pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { duration } from "../lib/format.js";
import { JOBS, list } from "../lib/scan.js";
import { poll } from "../lib/store.js";
import { empty, facts, heading, loaded, sheet, table } from "../parts/layout.js";
import { choice, listParams, listSheet, nameFilter } from "../parts/lists.js";
import { link, name, none, quiet, relative, status, tally } from "../parts/text.js";

/** @type {Record<string, [Tone, string]>} */
const OUTCOMES = {
  starting: ["quiet", "Starting"],
  running: ["quiet", "Running"],
  succeeded: ["good", "Succeeded"],
  failed: ["bad", "Failed"],
  "timed-out": ["bad", "Timed out"],
  lost: ["bad", "Lost"],
  "not-started": ["bad", "Not started"],
  unknown: ["quiet", "Outcome unknown"],
};

/** @param {Route} route */
export function jobsPage({ params }) {
  const onlyUnhealthy = params.get("show") === "unhealthy";
  const jobs = list(JOBS, { ...listParams(), unhealthy: onlyUnhealthy ? "true" : null });
  const tools = [
    choice("show", [
      ["", "All"],
      ["unhealthy", "Failing or overdue"],
    ]),
    nameFilter(),
  ];
  return [
    heading("Jobs", null, tools),
    onlyUnhealthy
      ? listSheet(jobs, jobsTable, "failing or overdue job")
      : listSheet(jobs, jobsTable, "job", "wardlock lock run --at-least 55m cron/report -- true"),
  ];
}

/** @param {Api.Job[]} jobs */
export function jobsTable(jobs) {
  return table("Jobs", jobs, (job) => job.jobName, [
    { title: "Job", cell: (job) => link("jobs", job.jobName) },
    { title: "Last run", cell: jobState },
    { title: "Host", kind: "minor", cell: (job) => name(job.host) },
    { title: "Started", kind: "number minor", cell: (job) => relative(job.startedAt) },
    { title: "Last success", kind: "number minor", cell: lastSuccess },
    { title: "Failures", kind: "number minor", cell: (job) => tally(job.failures) },
  ]);
}

/** @param {string} jobName */
export function jobPage(jobName) {
  /** @type {Resource<Api.Job>} */
  const job = poll(pathOf("jobs", jobName));
  const title = name(jobName, Infinity);
  if (job.error?.code === "no-such-job") {
    return [heading(title), sheet(empty("This job has no record. It has never run, or it was reset."))];
  }
  return [heading(title, job.data && jobState(job.data)), sheet(loaded(job, jobFacts))];
}

/**
 * The outcome of a job's last run.
 * @param {Api.Job} job
 * @returns {[Tone, string]}
 */
export function describeOutcome({ outcome }) {
  return OUTCOMES[outcome] ?? ["quiet", outcome];
}

/**
 * The outcome of the last run, and whether the next one is late.
 * @param {Api.Job} job
 */
export function jobState(job) {
  return h("span", { class: "pairs" }, status(...describeOutcome(job)), job.overdue && status("warn", "Overdue"));
}

/** @param {Api.Job} job */
function jobFacts(job) {
  const { jobName, host, detail, startedAt, endedAt, lastSkip } = job;
  const hasRun = job.outcome !== "not-started";
  return facts([
    detail !== null && ["Details", name(detail, 256)],
    ["Host", name(host)],
    [hasRun ? "Started" : "Tried", relative(startedAt)],
    ["Took", hasRun && endedAt ? duration((Date.parse(endedAt) - Date.parse(startedAt)) / 1000) : none()],
    ["Last success", lastSuccess(job)],
    ["Failures since then", tally(job.failures)],
    ["At least", duration(job.atLeast)],
    ["Due", relative(job.dueAt)],
    lastSkip !== null && ["Last skipped", [relative(lastSkip.at), " on ", name(lastSkip.host)]],
    ["Lock", link("locks", jobName)],
  ]);
}

/** @param {Api.Job} job */
function lastSuccess({ lastSuccessAt }) {
  return lastSuccessAt ? relative(lastSuccessAt) : quiet("none");
}
