// Each change asks first, names who is hit, and does nothing if its target has changed meanwhile.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, sees } from "./support/browser.js";
import { until } from "./support/gateway.js";
import { ReverseProxy } from "./support/proxy.js";
import { setUp } from "./support/setup.js";

const { cluster, browser, gateway } = await setUp(1);

/**
 * Opens the dialog that breaks a lock which `ann` holds and `bob` waits for.
 * @param {string} lock
 * @param {{page: (route: string) => string}} [site]
 */
async function openBreakDialog(lock, site = gateway) {
  const grant = await gateway.acquire(await gateway.openSession("ann"), lock);
  await gateway.enqueue(await gateway.openSession("bob"), lock);
  const page = await browser.open(site.page(`locks/${lock}`));
  await button(page, "Break the lock").click();
  await sees(page.getByRole("dialog"), "bob is next in the queue");
  return { page, handOver: () => gateway.release(lock, grant) };
}

test("a lock that changes hands under the dialog is not broken until the new holder is confirmed", async () => {
  const { page, handOver } = await openBreakDialog("handover");
  await button(page, "Take it from ann").click();
  await sees(page, "Give a reason");
  await page.getByLabel("Reason").fill("host burnt down");
  await handOver();
  await button(page, "Take it from ann").click();
  await sees(page, "The lock has changed hands. Nothing was done.");
  assert.equal((await gateway.lock("handover")).holders[0]?.holder, "bob");

  await button(page, "Take it from bob").click();
  await sees(page, "Broken: “host burnt down”");
});

test("a lock that changes hands while the break is in flight is not broken either", async () => {
  const { page, handOver } = await openBreakDialog("race");
  await page.route(/\/break$/, (route) => handOver().then(() => route.continue()));
  await page.getByLabel("Reason").fill("stuck");
  await button(page, "Take it from ann").click();
  await button(page, "Take it from bob").waitFor();
  assert.equal((await gateway.lock("race")).holders[0]?.holder, "bob");
});

test("a double click confirms only the question that was read", async () => {
  const { page, handOver } = await openBreakDialog("double");
  await page.getByLabel("Reason").fill("stuck");
  await handOver();
  // A second tap has no click count, but it comes as soon as the question has changed.
  await button(page, "Take it from ann").evaluate((/** @type {HTMLElement} */ confirm) => {
    new MutationObserver(() => setTimeout(() => confirm.click())).observe(confirm, {
      subtree: true,
      characterData: true,
    });
  });
  await button(page, "Take it from ann").click();
  // A slow double click outlasts any delay.
  await page.getByRole("button", { name: "Take it from bob", disabled: false }).waitFor();
  await button(page, "Take it from bob").dispatchEvent("click", { detail: 2 });
  await page.locator("dialog:not([aria-busy])").waitFor();
  await sees(page, "Nothing was done");
  assert.equal((await gateway.lock("double")).holders[0]?.holder, "bob");
});

test("a break whose response is lost is reported as done, and the next holder keeps the lock", async (t) => {
  const proxy = await ReverseProxy.start(t, gateway);
  const { page } = await openBreakDialog("lost", proxy);
  let isCut = false;
  proxy.loses = (method) => (isCut ||= method === "POST");
  await page.getByLabel("Reason").fill("stuck");
  await button(page, "Take it from ann").click();
  await sees(page, "Your change may have been made");
  proxy.loses = () => false;
  await button(page, "Take it from ann").click();
  await sees(page, "Took lost from ann");
  assert.equal(await page.getByRole("dialog").count(), 0);
  assert.equal((await gateway.lock("lost")).holders[0]?.holder, "bob");
});

/**
 * Opens the dialog that ends the delay of a lock which `bob` waits for.
 * @param {string} lock
 */
async function openDelayDialog(lock) {
  await gateway.acquire(await gateway.openSession("ann"), lock, { timeout: 1, lockDelay: 60 });
  await gateway.enqueue(await gateway.openSession("bob"), lock);
  const page = await browser.open(gateway.page(`locks/${lock}`));
  await button(page, "End the lock delay").click();
  await page.getByLabel("Reason").fill("its host is off");
  return page;
}

test("a lock delay can be ended, and that never takes the lock from the next holder", async () => {
  const page = await openDelayDialog("delayed");
  await button(page, "End the delay now").click();
  await sees(page, "Held by bob");

  const late = await openDelayDialog("raced");
  const byAnother = () => gateway.call("POST", "/locks/raced/break", { reason: "first" });
  await late.route(/\/break$/, (route) => byAnother().then(() => route.continue()));
  await button(late, "End the delay now").click();
  await sees(late, "The lock delay of raced has ended");
  assert.equal((await gateway.lock("raced")).holders[0]?.holder, "bob");
});

test("a session loses the locks that it upgrades, and none that it only waits for, however crowded they are", async () => {
  const sessionId = await gateway.openSession("upgrader");
  await gateway.acquire(await gateway.openSession("writer"), "crowded/awaited");
  for (let number = 0; number < 9; number++) {
    const other = await gateway.openSession(`other-${number}`);
    await gateway.acquire(other, "crowded/upgraded", { mode: "shared" });
    await gateway.enqueue(other, "crowded/awaited");
  }
  await gateway.upgrade("crowded/upgraded", await gateway.acquire(sessionId, "crowded/upgraded", { mode: "shared" }));
  await gateway.enqueue(sessionId, "crowded/awaited");
  const page = await browser.open(gateway.page(`sessions/${sessionId}`));
  await sees(page.locator('[data-key="Waits for"]'), "2 locks");
  await button(page, "End the session").click();
  await sees(page, /^1 lock: crowded\/upgraded$/);
});

test("ending a session names what it loses", async () => {
  const sessionId = await gateway.openSession("Worker-7");
  for (const lock of ["a", "b"]) await gateway.acquire(sessionId, lock);
  await gateway.call("POST", "/leader/election/scheduler", { candidateId: "w7", sessionId });
  const page = await browser.open(gateway.page("sessions?client=ker-7"));
  await page.getByRole("link", { name: "Worker-7" }).click();
  await button(page, "End the session").click();
  await sees(page, "2 locks: a, b");
  await sees(page, "1 election: scheduler");
  await button(page, "End the session of Worker-7").click();
  await sees(page.getByRole("main"), "has ended");
  await assert.rejects(gateway.lock("a"), /lock-free/);
});

test("a transfer starts a new term, and is not sent if the leader has changed", async () => {
  const shard = async () => /** @type {Api.Shard} */ ((await gateway.get("/cluster/shards")).shards[0]);
  const { id, term } = await shard();
  const page = await browser.open(gateway.page(`shards/${id}`));
  let transfers = 0;
  page.on("request", (request) => {
    if (request.url().endsWith("/transfer")) transfers++;
  });
  await button(page, "Make it the leader").first().click();
  await button(page, /Transfer to node/).waitFor();
  // The cluster would undo a real change of the leader by itself, at a time of its own choice.
  const leaderless = { placement: null, shards: [{ ...(await shard()), leader: null }] };
  await page.route(/call\?\/cluster\/shards$/, (route) => route.fulfill({ json: leaderless }), { times: 1 });
  await button(page, /Transfer to node/).click();
  await sees(page, "The shard's leader has changed. Nothing was done.");
  assert.equal(transfers, 0);

  await button(page, "Cancel").click();
  await button(page, "Make it the leader").first().click();
  await button(page, /Transfer to node/).click();
  await until(async () => ((await shard()).term ?? 0) > (term ?? 0) && transfers === 1);
});

test("a transfer that the cluster will undo says so before, and afterwards", async () => {
  const replicas = [1, 2, 3].map((node) => ({ node, reachable: true, lag: 0, applied: 1 }));
  const shards = [1, 2, 3].map((id) => ({ id, leader: id, term: 1, replicas }));
  const page = await browser.open("about:blank");
  // The real cluster can move another shard instead.
  await page.route(/\/cluster\/shards$/, (route) => route.fulfill({ json: { placement: null, shards } }));
  await page.route(/\/transfer$/, (route) => {
    for (const shard of shards) shard.term = 3;
    return route.fulfill({ json: { success: true } });
  });
  await page.goto(gateway.page("shards/1"));
  await button(page, "Make it the leader").first().click();
  await sees(page, "Node 2 would lead too many shards");
  await button(page, "Transfer to node 2").click();
  await sees(page, "The transfer did not last: node 1 leads shard 1 now");
});

test("a drain that the cluster would decline is not offered, and one that it accepts can be undone", async () => {
  const page = await browser.open(gateway.page("nodes"));
  const row = page.getByRole("row", { name: /^Node 3/ });
  await row.getByRole("button", { name: "Drain" }).click();
  await sees(page, "let another node join first");
  assert.equal(await button(page, "Drain node 3").count(), 0);
  await button(page, "Cancel").click();

  await cluster.startNode(4);
  await until(async () => !(await gateway.send("GET", "/ui/read?/console/drains")).body.includes("why"));
  await row.getByRole("button", { name: "Drain" }).click();
  await sees(page, /leaderships? and \d replicas move/);
  await button(page, "Drain node 3").click();
  await sees(row, /Draining|Drained/);
  await row.getByRole("button", { name: "Activate" }).click();
  await button(page, "Activate node 3").click();
  await sees(row, "Active");
});
