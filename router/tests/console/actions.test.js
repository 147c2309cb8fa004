// Each change asks first, names who is hit, and does nothing if its target has changed meanwhile.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, sees } from "./support/browser.js";
import { until } from "./support/gateway.js";
import { setUp } from "./support/setup.js";

const { cluster, browser, gateway } = await setUp(1);

/**
 * Opens the dialog that breaks a lock which `ann` holds and `bob` waits for.
 * @param {string} lock
 */
async function openBreakDialog(lock) {
  const grant = await gateway.acquire(await gateway.openSession("ann"), lock);
  await gateway.enqueue(await gateway.openSession("bob"), lock);
  const page = await browser.open(gateway.page(`locks/${lock}`));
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

test("an edit keeps every digit, refuses broken JSON, and overwrites no unseen version", async () => {
  await gateway.put("limits", '{"id":18446744073709551617,"max":1.10}', "application/json");
  const page = await browser.open(gateway.page("config/limits"));
  await button(page, "Edit").click();
  await button(page, "Save as version 2").waitFor();
  const editor = page.getByRole("textbox", { name: "Value" });
  const edited = (await editor.inputValue()).replace("1.10", "2.50");
  await editor.fill("{");
  await button(page, "Save as version 2").click();
  await sees(page, "not valid JSON");

  await editor.fill(edited);
  await gateway.put("limits", '{"theirs":true}', "application/json");
  await button(page, "Save as version 2").click();
  await sees(page, "Someone else has changed the value");
  await sees(page.getByRole("dialog").locator(".removed"), '"theirs": true');
  assert.equal(await gateway.value("limits"), '{"theirs":true}');
  await button(page, "Save as version 3").click();
  await sees(page, "Version 3 (current)");
  assert.equal(await gateway.value("limits"), '{\n  "id": 18446744073709551617,\n  "max": 2.50\n}');
});

test("an edit keeps a byte order mark and CRLF, and a binary value cannot be edited", async () => {
  await gateway.put("windows.ini", "\ufeffa=1\r\nb=2\r\n");
  await gateway.put("binary", Uint8Array.of(0xff, 0), "application/octet-stream");
  const page = await browser.open(gateway.page("config/windows.ini"));
  await button(page, "Edit").click();
  await page.getByRole("textbox", { name: "Value" }).press("Control+End");
  await page.keyboard.type("c=3\n");
  await button(page, "Save as version 2").click();
  await sees(page, "Version 2 (current)");
  assert.equal((await gateway.get("/config/windows.ini")).value, "\ufeffa=1\r\nb=2\r\nc=3\r\n");

  await page.goto(gateway.page("config/binary"));
  await button(page, "Edit").click();
  await sees(page, "A binary value cannot be edited here");
});

test("a rollback shows the difference, and overwrites no unseen version", async () => {
  for (const value of ["a\nb\nc\nd", "a\nc\nx\nd"]) await gateway.put("list", value);
  const page = await browser.open(gateway.page("config/list?version=1"));
  await button(page, "Roll back to it").click();
  await sees(page, "That makes version 3");
  const lines = await page.getByRole("dialog").locator(".diff span").allTextContents();
  assert.deepEqual(lines, ["  a", "+ b", "  c", "− x", "  d"]);

  await page.route(/\/rollback$/, (route) => gateway.put("list", "theirs").then(() => route.continue()), { times: 1 });
  await button(page, "Roll back to version 1").click();
  await sees(page, "That makes version 4");
  assert.equal(await gateway.value("list"), "theirs");
  await button(page, "Roll back to version 1").click();
  await until(async () => (await gateway.value("list")) === "a\nb\nc\nd");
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

test("a drain that the cluster declines says why, and one that it accepts can be undone", async () => {
  const page = await browser.open(gateway.page("nodes"));
  const row = page.getByRole("row", { name: /^Node 3/ });
  await row.getByRole("button", { name: "Drain" }).click();
  await sees(page, /leaderships? and 6 replicas move/);
  await button(page, "Drain node 3").click();
  await sees(page, "let another node join first");

  await cluster.startNode(4);
  await button(page, "Drain node 3").click();
  await sees(page, "The state of the nodes has changed. Nothing was done.");
  await button(page, "Drain node 3").click();
  await sees(row, /Draining|Drained/);
  await row.getByRole("button", { name: "Activate" }).click();
  await button(page, "Activate node 3").click();
  await sees(row, "Active");
});
