// The pages lead to what is wrong, and agree with `wardlock doctor`.

import assert from "node:assert/strict";
import { afterEach, test } from "node:test";
import { sees, settled } from "./support/browser.js";
import { setUp } from "./support/setup.js";

const TREE = { hierarchy: true };

const { cluster, browser, gateway } = await setUp(7);

/** @type {string[]} */
const sessions = [];
afterEach(() => Promise.all(sessions.splice(0).map((id) => gateway.call("DELETE", `/sessions/${id}`))));

/**
 * Opens a session that ends with the test.
 * @param {string} client
 */
async function session(client) {
  const id = await gateway.openSession(client);
  sessions.push(id);
  return id;
}

/**
 * Checks that the wait graph, the overview and `doctor` all show one deadlock, of ann and bob alone.
 * @param {string[]} locks
 */
async function expectDeadlock(locks) {
  const page = await browser.open(gateway.page("waits"));
  const expected = new Set(["ann", "bob", ...locks]);
  // The gateway shares its last search for a moment, which may have the deadlock of an earlier test.
  await sees(page.locator(".cycle"), String(locks[0]));
  assert.deepEqual(new Set(await page.locator(".cycle a").allTextContents()), expected);
  await page.goto(gateway.page());
  await sees(page, /Possible deadlock/);
  assert.equal(await page.getByText("The cluster is healthy").count(), 0);
  const report = await cluster.run("doctor", "-o", "json").catch((error) => error.stdout);
  assert.match(report, /possible deadlock: (ann waits for bob \S+, bob for ann|bob waits for ann \S+, ann for bob) /);
}

test("a semaphore with a holder that works is no deadlock", async () => {
  const [ann, bob, worker] = [await session("ann"), await session("bob"), await session("worker")];
  const permit = { mode: "semaphore", permits: 2 };
  for (const holder of [ann, worker]) await gateway.acquire(holder, "pool", permit);
  await gateway.acquire(bob, "report");
  await gateway.enqueue(ann, "report");
  await gateway.enqueue(bob, "pool", permit);
  const page = await browser.open(gateway.page("waits"));
  await sees(page, "None was found");
  await sees(page, "pool");
  assert.equal(await page.getByText("Possible deadlock").count(), 0);
  await page.goto(gateway.page());
  await sees(page, "The cluster is healthy");
});

test("a deadlock with an upgrade is found", async () => {
  const [ann, bob] = [await session("ann"), await session("bob")];
  const grant = await gateway.acquire(ann, "upgraded", { mode: "shared" });
  await gateway.acquire(bob, "upgraded", { mode: "shared" });
  await gateway.acquire(ann, "other");
  await gateway.upgrade("upgraded", grant);
  await gateway.enqueue(bob, "other");
  await expectDeadlock(["upgraded", "other"]);
});

test("a deadlock behind many other waiters is found", async () => {
  const [ann, bob] = [await session("ann"), await session("bob")];
  await gateway.acquire(ann, "left");
  await gateway.acquire(bob, "right");
  for (let number = 0; number < 10; number++) await gateway.enqueue(await session(`bystander-${number}`), "right");
  await gateway.enqueue(ann, "right");
  await gateway.enqueue(bob, "left");
  await expectDeadlock(["left", "right"]);
});

test("a deadlock between the levels of hierarchies is found, and each page names the holder in the way", async () => {
  const [ann, bob] = [await session("ann"), await session("bob")];
  await gateway.acquire(ann, "{north}/1", TREE);
  await gateway.acquire(bob, "{south}", TREE);
  await gateway.enqueue(ann, "{south}/2", TREE);
  await gateway.enqueue(bob, "{north}", TREE);
  await expectDeadlock(["{north}", "{south}/2"]);

  const page = await browser.open(gateway.page());
  for (const route of ["", "locks?show=contended"]) {
    await page.goto(gateway.page(route));
    await sees(page, "ann through {north}/1");
    await sees(page, "bob through {south}");
  }
  await page.goto(gateway.page("locks/{south}/2"));
  await sees(page.locator('[data-key="In the way of its waiters"]'), "bob");
});

test("a search that cannot follow every holder says so", async () => {
  const reader = await session("reader");
  for (let leaf = 0; leaf < 70; leaf++) await gateway.acquire(reader, `{wide}/${leaf}`, TREE);
  await gateway.enqueue(await session("writer"), "{wide}", TREE);
  const page = await browser.open(gateway.page("waits"));
  await sees(page, "The search was incomplete");
  await page.goto(gateway.page());
  await sees(page, "The search for deadlocks was incomplete");
  assert.equal(await page.getByText("The cluster is healthy").count(), 0);
});

test("the overview shows a failing job, and an overdue one has no raw escape", async () => {
  await gateway.runJob(await session("cron"), "nightly", { outcome: "failed" }, 0.1);
  const page = await browser.open(gateway.page());
  const row = page.getByRole("row", { name: "nightly" });
  await sees(row, "Overdue");
  await settled(page);
  assert.equal(await row.getByRole("cell").nth(1).textContent(), "FailedOverdue");
  assert.equal(await page.getByText("The cluster is healthy").count(), 0);
});

test("no page says that every shard has a leader while shard 0 has none", async () => {
  /** @type {Api.Shards} */
  const all = await gateway.get("/cluster/shards");
  for (const shard of all.shards) for (const replica of shard.replicas) replica.reachable = replica.node !== 3;
  const json = { ...all, placement: { ...all.shards[0], id: 0, leader: null } };
  const page = await browser.open("about:blank");
  // A real election is over before a test can look.
  await page.route(/\/cluster\/shards$/, (route) => route.fulfill({ json }));
  await page.goto(gateway.page("shards"));
  await sees(page.locator(".banner"), /^Node 3 is unreachable. Shard 0 has no leader.$/);
  await sees(page.locator(".heading"), "Shard 0 has no leader");
});

test("the list of services leads to two critical instances among 250", async () => {
  const register = (/** @type {string} */ service, /** @type {number} */ number) => {
    const health = number === 137 || number === 249 ? "critical" : "passing";
    const path = `/services/${service}/instances/i-${String(number).padStart(3, "0")}`;
    return gateway.call("PUT", path, { address: "10.0.0.1", port: 80, ttl: 600, health });
  };
  await Promise.all([register("calm", 0), ...Array.from({ length: 250 }, (_, number) => register("web", number))]);
  const page = await browser.open(gateway.page("services?show=critical"));
  await sees(page, "2 of 250 instances critical");
  assert.equal(await page.getByText("calm").count(), 0);
  await page.getByRole("link", { name: "web" }).click();
  const names = page.getByRole("group", { name: "Critical instances" }).locator("td:first-child");
  await names.first().waitFor();
  assert.deepEqual(await names.allTextContents(), ["i-137", "i-249"]);
});

test("sessions are sorted by client across pages, and the one with most locks is easy to find", async () => {
  const clients = Array.from({ length: 250 }, (_, number) => `client-${number}`);
  const ids = await Promise.all(clients.map(session));
  for (const [index, lock] of ["a", "b", "c", "d"].entries()) await gateway.acquire(String(ids[index && 201]), lock);
  const page = await browser.open(gateway.page("sessions?client=client-"));
  const listed = [];
  for (const first of [0, 100, 200]) {
    if (first > 0) await page.getByRole("link", { name: "Next page" }).click();
    await page.getByRole("link", { name: `client-${first}`, exact: true }).waitFor();
    listed.push(...(await page.locator("td:first-child").allTextContents()));
  }
  assert.deepEqual(listed, clients);

  await page.getByRole("link", { name: "Most locks" }).click();
  await page
    .locator("tbody tr")
    .first()
    .filter({ hasText: /^client-201.*3$/ })
    .waitFor();
});
