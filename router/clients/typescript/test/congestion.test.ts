// The size of a window and its refusals, without a gateway.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";

// The package does not export these modules.
const require = createRequire(import.meta.resolve("wardlock"));
const { Congestion } = require("./congestion.js");
const { Window } = require("./window.js");
const { now } = require("./time.js");

test("a stall leaves room for the recent rate", () => {
  const [congestion, bytes] = [new Congestion(2 ** 22), 4096];
  congestion.patience = 250;
  let time = 0;
  for (const latency of [1, 250]) {
    for (const end = time + 3000; time < end; time += 0.5) {
      congestion.onAnswer({ latency, bytes, inFlight: congestion.size(time) }, time);
    }
  }
  // 2,000 answers a second take a quarter of the patience with 125 calls in flight.
  assert.equal(Math.round(congestion.size(time) / bytes), 125);
});

test("a process that is behind refuses most of a burst before any of it has reached the queue", async () => {
  const [places, bytes] = [100, 4096];
  const window = new Window(places * bytes, { start() {}, refuse() {}, connectedSince: () => -Infinity });
  const newCall = () => ({ request: { signal: AbortSignal.abort() }, bytes, startedAt: now() - 250, patience: 250 });
  const expected = (time: number) =>
    Array.from({ length: 50 * places }).filter(() => window.expect(time, AbortSignal.abort(), 250)).length;
  assert.equal(expected(now()), 50 * places);

  const sent = newCall();
  window.add(sent);
  window.delete(sent);
  for (let count = 0; count < places; count++) window.onAbort({ ...newCall(), leaveQueue() {} });
  const time = now();
  for (const turn of ["first", "second"]) {
    assert.equal(expected(time), 2 * places + 1, `in the ${turn} turn`);
    await Promise.resolve();
  }
});
