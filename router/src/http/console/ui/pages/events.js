// Events as they happen.

import { may } from "../lib/access.js";
import { h } from "../lib/dom.js";
import { ENTRIES, liveFeed, MAX_RATE, setState } from "../lib/feed.js";
import { capitalize, clock } from "../lib/format.js";
import { leaderless, pollShards } from "../lib/shards.js";
import { ending } from "../parts/holders.js";
import { empty, heading, loaded, sheet, table } from "../parts/layout.js";
import { choice, nameFilter } from "../parts/lists.js";
import { client, link, name, quiet, status, timeOfDay } from "../parts/text.js";

/** @typedef {import("../lib/feed.js").Feed} Feed */
/** @typedef {import("../lib/feed.js").Gap} Gap */

/** @type {Record<Gap["gap"], string>} */
const GAPS = {
  compacted: "the cluster no longer had them when this page caught up",
  restored: "the cluster was restored or recovered",
  paused: "this page was paused",
  flooded: "this page stopped because there were too many",
};

/** @type {Record<Api.Event["kind"], {section: string, title: string}>} */
const KINDS = {
  lock: { section: "locks", title: "Locks" },
  election: { section: "elections", title: "Elections" },
  config: { section: "config", title: "Configuration" },
  service: { section: "services", title: "Services" },
};

/** The kinds of events that the caller may read. */
export function watchableKinds() {
  return /** @type {Api.Event["kind"][]} */ (Object.keys(KINDS)).filter((kind) => may("read", kind));
}

/** @param {Route} route */
export function eventsPage({ params }) {
  const kinds = watchableKinds();
  const chosen = kinds.filter((kind) => kind === params.get("kind"));
  const filters = (chosen.length > 0 ? chosen : kinds).map((kind) => `&kind=${kind}`).join("");
  const path = `/watch?prefix=${encodeURIComponent(params.get("prefix") ?? "")}${filters}`;
  const feed = liveFeed(path, params.get("q") ?? "");
  const tools = [
    choice("kind", [["", "All"], ...kinds.map((kind) => /** @type {[string, string]} */ ([kind, KINDS[kind].title]))]),
    nameFilter(),
    feed.data && pauseButton(feed.data),
  ];
  const isFiltered = ["kind", "prefix", "q"].some((param) => params.has(param));
  const content = loaded(feed, (data) => (data.entries.length > 0 ? eventsTable(data) : noEvents(data, isFiltered)));
  return [heading("Events", feed.data && summary(feed.data), tools), sheet(content)];
}

/** @param {Feed} feed */
function pauseButton(feed) {
  const isRunning = feed.state === "running";
  const onclick = () => setState(feed, isRunning ? "paused" : "running");
  return h("button", { type: "button", onclick }, isRunning ? "Pause" : "Resume");
}

/** @param {Feed} feed */
function summary(feed) {
  if (feed.state === "paused") return status("quiet", "Paused");
  if (feed.state === "flooded") {
    return status("warn", `Stopped at more than ${MAX_RATE} events a second. Filter by a prefix, such as ^orders/.`);
  }
  const why = whyBehind(feed);
  return why ? status("warn", why) : status("good", `Showing the newest ${ENTRIES} events as they happen`);
}

/**
 * The reason why events that have happened may not have arrived, if there is one.
 * @param {Feed} feed
 */
function whyBehind({ isConnected }) {
  if (!isConnected) return "Connecting. Newer events have not arrived yet.";
  const shards = may("read", "cluster") ? pollShards().data : undefined;
  const isStalled = shards && leaderless({ ...shards, placement: null }).length > 0;
  return isStalled && "The events of a shard arrive only while it has a leader.";
}

/**
 * @param {Feed} feed
 * @param {boolean} isFiltered
 */
function noEvents(feed, isFiltered) {
  const nothing = whyBehind(feed) ? "No event has arrived" : "Nothing has happened";
  return empty(`${nothing} since ${clock(feed.startedAt ?? 0)}${isFiltered ? " that matches the filter" : ""}.`);
}

/** @param {Feed} feed */
function eventsTable({ entries }) {
  const events = entries.filter((entry) => "kind" in entry);
  // The end of a grant names only the session.
  const holders = new Map(events.filter((event) => event.holder).map((event) => [event.sessionId, event.holder]));
  /** @param {Api.Event} event */
  const subject = ({ instanceId, sessionId, candidateId }) => {
    if (instanceId !== undefined) return name(instanceId);
    return (
      sessionId &&
      client({ holder: holders.get(sessionId) ?? `session …${sessionId.slice(-6)}`, sessionId, candidateId })
    );
  };
  const rows = entries.map((entry) => ("gap" in entry ? gapView(entry) : entry));
  return table("Events", rows, (event) => `${event.shard} ${event.revision}`, [
    { title: "Time", kind: "narrow", cell: (event) => quiet(timeOfDay(event.at)) },
    { title: "Kind", kind: "narrow minor", cell: (event) => quiet(event.kind) },
    { title: "Name", kind: "wide", cell: (event) => link(KINDS[event.kind].section, event.name) },
    { title: "Event", kind: "wide", cell: describe },
    { title: "Client", kind: "wide minor", cell: subject },
  ]);
}

/** @param {Gap} gap */
function gapView({ gap, noticedAt }) {
  return status("warn", h("strong", {}, "Events may be missing here"), `: ${GAPS[gap]} (${clock(noticedAt)}).`);
}

/** @param {Api.Event} event */
function describe({ event, reason, version, health, fencingToken }) {
  if (event === "ended" && reason) return ending({ reason });
  if (event === "granted")
    return ["Granted", h("span", { class: "quiet minor" }, ` with fencing token ${fencingToken}`)];
  if (event === "put") return ["Set", quiet(` to version ${version}`)];
  if (event === "health") return `Health is ${health}`;
  return [capitalize(event), reason && reason !== event && quiet(` (${reason})`)];
}
