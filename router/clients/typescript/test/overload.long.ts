// Twice the load that a cluster can serve. This needs a machine that does not stall, so only `check --long` runs it.

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Wardlock } from "wardlock";
import { eventually, mockGateway, sendAnswers } from "./support.js";

const LOCKS_PER_SECOND = 500;
const DEADLINE = 250;
const SECONDS = 6;

/** Starts a gateway that works through acquires, releases and cancels in order, and answers all else at once. */
async function slowGateway(t: TestContext) {
  const granted = { status: 200, body: { sessionId: "1", lockId: "1", fencingToken: 1, waitedMs: 0 } };
  const held = new Set<string | undefined>();
  let queue = Promise.resolve();
  let busyUntil = 0;
  const { url } = await mockGateway(t, ({ id, path, body }, socket) => {
    const [, resource, name, action] = path.split("/");
    if (resource !== "locks") return granted;
    const apply = () => {
      if (action === "acquire" && !body?.cancel) held.add(name);
      else held.delete(name);
      sendAnswers(socket, [{ id, ...granted }]);
    };
    const due = Math.max(busyUntil, performance.now()) + 1000 / (2 * LOCKS_PER_SECOND);
    busyUntil = due;
    queue = queue
      .then(() => (due > performance.now() ? sleep(Math.max(due - performance.now(), 0)) : undefined))
      .then(apply);
    return undefined;
  });
  return { url, held };
}

test("most of the best rate succeeds in time, and nothing stays held", async (t) => {
  const { url, held } = await slowGateway(t);
  await using client = new Wardlock(url);
  const orders: Promise<boolean>[] = [];
  const order = async (name: string) => {
    const signal = AbortSignal.timeout(DEADLINE);
    await client.locks.request(name, { signal }, () => {});
    return !signal.aborted;
  };
  for (const start = performance.now(); performance.now() - start < SECONDS * 1000; await sleep(2)) {
    const offered = (2 * LOCKS_PER_SECOND * (performance.now() - start)) / 1000;
    while (orders.length < offered) orders.push(order(`${orders.length}`).catch(() => false));
  }
  const outcomes = await Promise.all(orders);
  const rate = outcomes.filter(Boolean).length / SECONDS;
  t.diagnostic(`${rate} of ${LOCKS_PER_SECOND} locks a second`);
  assert(rate > 0.8 * LOCKS_PER_SECOND, `${rate} locks a second`);
  await eventually(() => held.size === 0);
});
