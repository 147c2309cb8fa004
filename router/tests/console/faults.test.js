// The console while nodes and gateways die.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, sees } from "./support/browser.js";
import { setUp } from "./support/setup.js";

const { cluster, browser, gateway } = await setUp(3);
await gateway.acquire(await gateway.openSession("ann"), "orders/42");
await gateway.enqueue(await gateway.openSession("bob"), "orders/42");

test("a page outlives one dead node, the loss of the majority, and their return", async () => {
  const overview = await browser.open(gateway.page());
  await sees(overview, "The cluster is healthy");

  await cluster.kill(3);
  await sees(overview, "Node 3 is unreachable. Every shard has a leader.");
  await sees(overview.getByRole("link", { name: "Nodes up" }), "2 of 3");
  assert.equal(await overview.getByText("The cluster is healthy").count(), 0);
  await sees(overview.getByRole("region", { name: "Findings" }).getByRole("heading"), /node 3/i);

  await cluster.kill(2);
  await sees(overview, "Shards 0, 1, 2, 3, 4, 5 have no leader.");
  await sees(overview, "The placement group and 5 shards (1, 2, 3, 4, 5) have no leader");
  // This page is opened without a majority, so its data comes from the last replica.
  const lock = await browser.open(gateway.page("locks/orders/42"));
  await sees(lock, "Held by ann");
  await sees(lock, "replicas that may be behind");
  assert.equal(await button(lock, "Break the lock").isDisabled(), true);
  await overview.reload();
  await sees(overview.getByRole("group", { name: "Most contended locks" }), "orders/42");

  await Promise.all([cluster.startNode(2), cluster.startNode(3)]);
  await lock.getByRole("button", { name: "Break the lock", disabled: false }).waitFor();
  await lock.locator(".banner:empty").waitFor({ state: "attached" });
});

test("a page whose gateway dies keeps its data, links to the others, and recovers", async () => {
  const router = await cluster.startRouter(5);
  const [page, events] = await Promise.all([
    browser.open(router.page("locks/orders/42")),
    browser.open(router.page("events")),
  ]);
  await sees(page, "Held by ann");
  await sees(events, "Nothing has happened");

  await cluster.kill(5);
  await sees(page, "The gateway does not respond");
  await sees(page, "Held by ann");
  assert.equal(await button(page, "Break the lock").isDisabled(), true);
  const other = await page.getByRole("link", { name: "Open on node 2" }).getAttribute("href");
  assert.equal(other, cluster.gateway(2).page("locks/orders/42"));
  await gateway.put("while-it-was-down", "1");

  await cluster.startRouter(5);
  await page.getByRole("button", { name: "Break the lock", disabled: false }).waitFor();
  await sees(events, "while-it-was-down");
});
