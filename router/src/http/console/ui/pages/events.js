// Events as they happen.

import { may } from "../lib/access.js";
import { Problem } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { readStream } from "../lib/event-stream.js";
import { capitalize } from "../lib/format.js";
import { contains } from "../lib/scan.js";
import { live, redraw, refresh, sleep } from "../lib/store.js";
import { ending } from "../parts/holders.js";
import { empty, footnote, heading, loaded, sheet, table } from "../parts/layout.js";
import { choice, nameFilter } from "../parts/lists.js";
import { client, link, name, quiet, status, timeOfDay } from "../parts/text.js";

const ROWS = 200;
/** Nobody can read more events in a second, and the nodes should not send them for nothing. */
const MAX_RATE = 200;
const RETRY_MS = 1000;
/** A busy stream is drawn at most this often. */
const DRAW_MS = 250;

/** @type {Record<Api.Event["kind"], {section: string, title: string}>} */
const KINDS = {
  lock: { section: "locks", title: "Locks" },
  election: { section: "elections", title: "Elections" },
  config: { section: "config", title: "Configuration" },
  service: { section: "services", title: "Services" },
};

/**
 * @typedef {object} Feed
 * @property {Api.Event[]} events The newest comes first.
 * @property {"running" | "paused" | "flooded"} state
 * @property {boolean} hasGap
 * @property {string} [lastId]
 */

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
  const text = params.get("q") ?? "";
  /** @type {Resource<Feed>} */
  const feed = live(`${path} ${text}`, (resource, signal) => follow(path, text, resource, signal));
  const tools = [
    choice("kind", [["", "All"], ...kinds.map((kind) => /** @type {[string, string]} */ ([kind, KINDS[kind].title]))]),
    nameFilter(),
    feed.data && pauseButton(feed.data),
  ];
  return [heading("Events", feed.data && summary(feed.data), tools), sheet(loaded(feed, eventsTable))];
}

/**
 * Keeps a feed up to date. After a broken connection it continues with the next event.
 * @param {string} path
 * @param {string} text A part of the names to keep. The server filters by prefix only.
 * @param {Resource<Feed>} resource
 * @param {AbortSignal} signal
 */
async function follow(path, text, resource, signal) {
  /** @type {Feed} */
  const feed = resource.data ?? { events: [], state: "running", hasGap: false };
  // Events are counted by their own time, so that catching up after a pause of the tab is no flood.
  let second = { at: "", events: 0 };

  /** @param {import("../lib/event-stream.js").Message} message */
  function receive({ id, event, data }) {
    Object.assign(resource, { data: feed, error: undefined });
    feed.lastId = id ?? feed.lastId;
    if (event === "compacted") feed.hasGap = true;
    /** @type {Api.Event | null} */
    const happened = data ? JSON.parse(data) : null;
    if (happened?.kind) {
      if (contains(happened.name, text)) feed.events = [happened, ...feed.events.slice(0, ROWS - 1)];
      const at = happened.at.slice(0, "2026-01-01T10:00:00".length);
      second = { at, events: at === second.at ? second.events + 1 : 1 };
      if (second.events > MAX_RATE) setState(feed, "flooded");
    }
    redraw(DRAW_MS);
  }

  while (!signal.aborted && feed.state === "running") {
    try {
      await readStream(path, feed.lastId, signal, receive);
    } catch (error) {
      if (signal.aborted) return;
      resource.error = Problem.from(error);
      redraw();
    }
    await sleep(RETRY_MS);
  }
}

/**
 * @param {Feed} feed
 * @param {Feed["state"]} state
 */
function setState(feed, state) {
  // A feed that resumes starts with the events of now.
  Object.assign(feed, { state, lastId: undefined, hasGap: feed.hasGap || state === "running" });
  refresh();
}

/** @param {Feed} feed */
function pauseButton(feed) {
  const isRunning = feed.state === "running";
  const onclick = () => setState(feed, isRunning ? "paused" : "running");
  return h("button", { type: "button", onclick }, isRunning ? "Pause" : "Resume");
}

/** @param {Feed} feed */
function summary({ state }) {
  if (state === "flooded")
    return status("warn", `Stopped at more than ${MAX_RATE} events a second. Filter by a prefix, such as ^orders/.`);
  return state === "paused"
    ? status("quiet", "Paused")
    : status("good", `Showing the newest ${ROWS} events as they happen`);
}

/** @param {Feed} feed */
function eventsTable({ events, hasGap }) {
  if (events.length === 0) return empty("Nothing has happened since this page was opened.");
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
  return [
    table("Events", events, (event) => `${event.shard} ${event.revision}`, [
      { title: "Time", kind: "narrow", cell: (event) => quiet(timeOfDay(event.at)) },
      { title: "Kind", kind: "narrow minor", cell: (event) => quiet(event.kind) },
      { title: "Name", kind: "wide", cell: (event) => link(KINDS[event.kind].section, event.name) },
      { title: "Event", kind: "wide", cell: describe },
      { title: "Client", kind: "wide minor", cell: subject },
    ]),
    hasGap && footnote("Some events are missing, from a time when this page was not listening."),
  ];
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
