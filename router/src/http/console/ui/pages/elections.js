// The list of elections, and one election with its candidates and its earlier leaders.

import { pathOf } from "../lib/api.js";
import { count } from "../lib/format.js";
import { ELECTIONS, list } from "../lib/scan.js";
import { poll } from "../lib/store.js";
import { historyView, queueTable } from "../parts/holders.js";
import { facts, heading, loaded, panel, pending, sheet, table } from "../parts/layout.js";
import { listParams, listSheet, nameFilter } from "../parts/lists.js";
import { metadata } from "../parts/secrets.js";
import { client, link, name, none, since, status, tally, timeOfDay } from "../parts/text.js";

export function electionsPage() {
  const command = "wardlock elect run scheduler -- sleep 60";
  return [
    heading("Elections", null, nameFilter()),
    listSheet(list(ELECTIONS, listParams()), electionsTable, "election", command),
  ];
}

/** @param {Api.ListedElection[]} elections */
export function electionsTable(elections) {
  return table("Elections", elections, (election) => election.electionName, [
    { title: "Election", cell: (election) => link("elections", election.electionName) },
    { title: "Leader", cell: leader },
    { title: "Leading for", kind: "number", cell: ({ electedAt }) => (electedAt ? since(electedAt) : none()) },
    { title: "Fencing token", kind: "number minor", cell: (election) => election.fencingToken ?? none() },
    { title: "Candidates", kind: "number minor", cell: (election) => tally(election.candidateCount) },
  ]);
}

/** @param {string} electionName */
export function electionPage(electionName) {
  const path = pathOf("leader", electionName);
  /** @type {Resource<Api.Election>} */
  const election = poll(path);
  /** @type {Resource<Api.History>} */
  const history = poll(`${path}?history`);
  const title = name(electionName, Infinity);
  const historyPanel = panel("History", loaded(history, historyView), "Newest first");
  if (election.error?.code === "no-leader") return [heading(title, status("warn", "No leader")), historyPanel];
  if (!election.data) return [heading(title), sheet(pending(election))];

  const { electedAt, fencingToken, candidates, candidateCount } = election.data;
  const grant = history.data?.holders.find((holder) => holder.fencingToken === fencingToken);
  const leaderFacts = () =>
    facts([
      ["Elected", electedAt ? timeOfDay(electedAt) : none()],
      ["Fencing token", fencingToken ?? none()],
      ["Client", grant ? name(grant.holder) : none()],
      ["Details", metadata(grant?.metadata ?? {}, 256)],
    ]);
  return [
    heading(
      title,
      electedAt ? status("good", "Led by ", leader(election.data), " for ", since(electedAt)) : leader(election.data),
    ),
    sheet(loaded(election, leaderFacts)),
    panel(
      "Candidates",
      queueTable(candidates, candidateCount),
      candidateCount > 0 && count(candidateCount, "candidate"),
    ),
    historyPanel,
  ];
}

/** @param {Api.Election} election */
function leader({ leaderId, sessionId }) {
  return leaderId !== null && sessionId !== null
    ? client({ holder: leaderId, sessionId })
    : status("warn", "No leader");
}
