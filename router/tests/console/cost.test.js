// What open consoles cost, by counts of calls, rows and bytes.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { sees, setHidden } from "./support/browser.js";
import { until } from "./support/gateway.js";
import { setUp } from "./support/setup.js";

const LOCKS = 100_000;
/**
 * For each operation, the seconds between the reads of one overview page.
 * @type {Record<string, number[]>}
 */
const INTERVALS = {
  console: [1, 5, 5, 5],
  cluster: [10],
  nodes: [1],
  shards: [1],
  hottest: [1],
  jobs: [5],
  lock: [1],
  sessions: [2],
};

const { browser, gateway } = await setUp(4);

/** The number of calls that the gateway has made to the cluster for each operation of the API. */
async function calls() {
  const { body } = await gateway.send("GET", "/metrics");
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const [, op = "", count] of body.matchAll(/^wardlock_request_duration_seconds_count\{op="(\w+)".*\} (\d+)$/gm)) {
    if (op !== "metrics") counts.set(op, (counts.get(op) ?? 0) + Number(count));
  }
  return counts;
}

/** Waits until three seconds pass without a call. An open page makes some every second. */
function silence() {
  return until(async () => {
    const before = JSON.stringify([...(await calls())].sort());
    await sleep(3000);
    return JSON.stringify([...(await calls())].sort()) === before;
  });
}

test("ten consoles cause the reads of one, and hidden or closed ones cause none", async (t) => {
  const [ann, bob] = [await gateway.openSession("ann"), await gateway.openSession("bob")];
  await gateway.acquire(ann, "contended");
  await gateway.enqueue(bob, "contended");
  const first = await browser.open(gateway.page());
  const pages = [first];
  // One profile has six connections for all its tabs.
  while (pages.length < 10) pages.push(await first.context().newPage());
  for (const page of pages) {
    await page.goto(gateway.page());
    await sees(page, "Wait graph");
    // The tabs that are open leave the CPU to the next.
    await setHidden(page, true);
  }
  await Promise.all(pages.map((page) => setHidden(page, false)));

  const refreshes = pages.map(() => 0);
  let requests = 0;
  const [started, before] = [performance.now(), await calls()];
  for (const [index, page] of pages.entries()) {
    page.on("response", (response) => {
      requests++;
      if (response.url().endsWith("read?/console/load")) refreshes[index] = (refreshes[index] ?? 0) + 1;
    });
  }
  await until(() => refreshes.every((count) => count >= 4));
  const [after, seconds] = [await calls(), (performance.now() - started) / 1000];
  let total = 0;
  for (const [op, count] of after) {
    const reads = count - (before.get(op) ?? 0);
    const ofOne = (INTERVALS[op] ?? []).reduce((sum, interval) => sum + Math.ceil(seconds / interval) + 1, 0);
    assert.ok(reads <= ofOne, `${reads} reads of ${op} in ${seconds} s, but one console makes ${ofOne}`);
    total += reads;
  }
  t.diagnostic(`${requests} requests in ${seconds.toFixed(1)} s caused ${total} reads`);
  assert.ok(total > 0);

  for (const page of pages.slice(5)) await page.close();
  for (const page of pages.slice(0, 5)) await setHidden(page, true);
  await silence();
  for (const session of [bob, ann]) await gateway.call("DELETE", `/sessions/${session}`);
});

test("100,000 locks cost a page what 100 do", async (t) => {
  const nameOf = (/** @type {number} */ number) => `{${String(Math.floor(number / 50)).padStart(4, "0")}}/${number}`;
  const fill = async (/** @type {number} */ client) => {
    const sessionId = await gateway.openSession(`client-${client}`);
    for (let first = client * 50; first < LOCKS; first += 20 * 50) {
      const locks = Array.from({ length: 50 }, (_, index) => ({ lockName: nameOf(first + index) }));
      await gateway.call("POST", "/locks:acquire", { sessionId, locks });
    }
  };
  await Promise.all(Array.from({ length: 20 }, (_, client) => fill(client)));

  const page = await browser.open(gateway.page());
  await sees(page, "100,000");
  const started = performance.now();
  const [list] = await Promise.all([page.waitForResponse(/read\?\/locks$/), page.goto(gateway.page("locks"))]);
  await sees(page, nameOf(0));
  t.diagnostic(`the first row came after ${Math.round(performance.now() - started)} ms`);
  const bytes = (await list.body()).length;
  t.diagnostic(`a page of the list has ${bytes} bytes`);
  assert.ok(bytes < 100_000);
  assert.equal(await page.locator("tbody tr").count(), 100);

  await page.getByRole("link", { name: "Next page" }).click();
  await sees(page, nameOf(199));
  assert.equal(await page.locator("tbody tr").count(), 100);
  await page.getByLabel("Filter by name").fill("^{1999}");
  await sees(page, nameOf(LOCKS - 1));
  assert.equal(await page.locator("tbody tr").count(), 50);

  // A search gives up in so long a list, says so, and still finds the names that start with the text.
  await page.getByLabel("Filter by name").fill("{1998}");
  await sees(page, nameOf(LOCKS - 51));
  await sees(page, "Searched only 20,000 locks");
  await page.getByLabel("Filter by name").fill("}/20001");
  await page.locator("tbody").waitFor({ state: "detached" });
  await page.getByRole("link", { name: "Next page" }).click();
  await sees(page, nameOf(20_001));
});
