// The size of a window, its intake and their refusals, without a gateway.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";

// The package does not export these modules.
const require = createRequire(import.meta.resolve("wardlock"));
const { Congestion } = require("./congestion.js");
const { Intake } = require("./intake.js");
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

const PLACES = 100;
const BYTES = 4096;

/** Returns an intake whose window has room for {@link PLACES} calls, and already has a number of them. */
function intakeWith(count: number) {
  const refused: unknown[] = [];
  const refuse = (call: unknown) => refused.push(call);
  const window = new Window(PLACES * BYTES, { start() {}, refuse, connectedSince: () => -Infinity });
  const calls = Array.from({ length: count }, () => ({ request: {}, bytes: BYTES, startedAt: now(), limit: Infinity }));
  for (const call of calls) window.add(call);
  const patience = { estimate: Infinity };
  return { window, calls, refused, patience, intake: new Intake(window, patience) };
}

test("a burst is prepared only as fast as the window has room, in order of arrival", async () => {
  const { intake } = intakeWith(0);
  const turns = Array.from({ length: 10 * PLACES }, () => intake.enter(now(), undefined, Infinity));
  const waiting = turns.filter(Boolean);
  assert.equal(waiting.length, 8 * PLACES);
  const order: number[] = [];
  await Promise.all(waiting.map((turn, number) => turn.then(() => order.push(number))));
  assert.deepEqual(order, [...waiting.keys()]);
});

test("the backlog of a burst does not refuse the part that the intake has held back", () => {
  const { window, calls, refused } = intakeWith(10 * PLACES);
  window.heldSince = now() - 200;
  window.onAnswer(calls[0], 100);
  const [acquire, other] = [true, false].map((waits) => ({ ...calls[0], request: { waits }, patience: 5000 }));
  window.add(acquire);
  window.add(other);
  assert.deepEqual(refused, [other]);
});

test("a window that stays full holds an acquire back for half a second, unless its caller gives up", async () => {
  const { intake } = intakeWith(2 * PLACES);
  const [start, caller] = [now(), new AbortController()];
  const [aborted, patient] = [caller.signal, undefined].map((signal) => intake.enter(start, signal, Infinity));
  caller.abort("enough");
  await assert.rejects(aborted, (reason) => reason === "enough");
  await patient;
  assert(now() - start >= 500);
});

test("callers that give up in the intake make it refuse most of a burst", async () => {
  const { window, calls, intake } = intakeWith(2 * PLACES);
  const callers = Array.from({ length: PLACES }, () => new AbortController());
  const turns = callers.map(({ signal }) => intake.enter(now() - 250, signal, Infinity));
  assert(!intake.refuses(now(), new AbortController().signal, Infinity));
  for (const caller of callers) caller.abort();
  for (const call of calls) window.delete(call);

  const time = now();
  let admitted = 0;
  for (let count = 0; count < 50 * PLACES; count++) {
    const { signal } = new AbortController();
    if (intake.refuses(time, signal, Infinity)) continue;
    admitted++;
    turns.push(intake.enter(time, signal, Infinity));
  }
  assert.equal(admitted, 2 * PLACES + 1);
  await Promise.allSettled(turns);
});

test("once the deadline is known, late calls make way for new ones, but not a batch or a patient call", async () => {
  const batch = new AbortController().signal;
  for (const [signal, refused] of [
    [() => new AbortController().signal, PLACES],
    [() => batch, 0],
    [() => undefined, 0],
  ] as const) {
    const { window, calls, patience, intake } = intakeWith(2 * PLACES);
    const turns = Array.from({ length: PLACES }, () => intake.enter(now() - 200, signal(), Infinity));
    window.heldSince = now() - 200;
    window.onAnswer(calls[0], 20);
    patience.estimate = 250;
    assert.equal(intake.refuses(now(), new AbortController().signal, 250), refused === 0);
    for (const call of calls) window.delete(call);
    const results = await Promise.allSettled(turns);
    assert.equal(results.filter(({ status }) => status === "rejected").length, refused);
  }
});
