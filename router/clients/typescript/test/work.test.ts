// The events and warnings of guarded work.

import assert from "node:assert/strict";
import { test } from "node:test";
import { type ClientEvent, Wardlock } from "wardlock";
import { startCluster } from "wardlock/testing";
import { eventually, mockGateway, problem } from "./support.js";

const warnings: string[] = [];
process.on("warning", ({ message }) => warnings.push(message));
const warned = (text: string) => eventually(() => warnings.some((warning) => warning.includes(text)));

test("a run and a skip are different events, and a close that gives up on work warns", async () => {
  await using cluster = await startCluster();
  const events: ClientEvent[] = [];
  const client = new Wardlock(cluster.url, { stopTimeout: 100, onEvent: (event) => events.push(event) });
  assert.equal(await client.locks.once("job", { atLeast: 60_000 }, () => {}), true);
  assert.equal(await client.locks.once("job", { atLeast: 60_000 }, () => {}), false);
  await eventually(() => events.some(({ kind }) => kind === "skipped"));
  assert(events.some((event) => event.kind === "ran" && event.outcome === "succeeded"));

  await new Promise((began) => client.locks.request("hung", () => new Promise(began)));
  await client.close();
  await warned("stopTimeout");
});

test("a job that ends during a close is recorded by its result", async () => {
  await using cluster = await startCluster();
  await using observer = new Wardlock(cluster.url);
  for (const outcome of ["succeeded", "lost"]) {
    const client = new Wardlock(cluster.url);
    const ran = client.locks.once(outcome, { atLeast: 60_000 }, async (lock) => {
      await client.close();
      if (outcome === "lost") lock.check();
    });
    await assert.rejects(ran, { code: "lock-lost" });
    assert.equal((await observer.call<{ outcome: string }>("GET", `/jobs/${outcome}`)).outcome, outcome);
  }
});

test("a candidate that cannot campaign warns", async (t) => {
  const { url } = await mockGateway(t, () => problem(429, "over-quota"));
  const client = new Wardlock(url);
  const leading = assert.rejects(
    client.elections.lead("chief", () => {}),
    { code: "closed" },
  );
  await warned('cannot campaign in "chief"');
  await client.close();
  await leading;
});
