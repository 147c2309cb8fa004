// The size of a window, on a clock of the test's own.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";

// The package does not export this module.
const { Congestion } = createRequire(import.meta.resolve("wardlock"))("./congestion.js");

test("a stall leaves room for the recent rate, unless the process is busy", () => {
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
  congestion.isProcessBusy = true;
  for (let count = 0; count < 200; count++) congestion.onAnswer({ latency: 250, bytes, inFlight: 0 }, time);
  assert(congestion.size(time) / bytes < 20);
});
