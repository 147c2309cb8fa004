// Long names, long lists and secrets, on every page that can have them.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, sees, settled } from "./support/browser.js";
import { setUp } from "./support/setup.js";

/** @typedef {import("./support/browser.js").Page} Page */

const { browser, gateway } = await setUp(5);

/**
 * Gives a name and metadata to one thing of each kind. Returns the routes of the pages about one of them.
 * @param {string} name
 * @param {Api.Metadata} metadata
 */
async function addEverything(name, metadata) {
  const open = (/** @type {number} */ number) => gateway.openSession(`${name}${number}`, { metadata });
  const [sessionId, second, waiter] = [await open(1), await open(2), await open(3)];
  await gateway.acquire(second, name);
  await gateway.call("POST", `/locks/${name}/break`, { reason: name });
  await gateway.acquire(sessionId, name, { metadata });
  await gateway.enqueue(waiter, name, { metadata });
  for (const holder of [sessionId, second]) await gateway.acquire(holder, `${name}s`, { mode: "shared", metadata });
  await gateway.call("POST", `/leader/election/${name}`, { candidateId: name, sessionId, metadata });
  await gateway.runJob(sessionId, `${name}j`, { outcome: "failed", detail: name }, 0.1);
  const instance = { address: `${name}.example`, port: 443, ttl: 600, tags: [name, `${name}2`], metadata };
  await gateway.call("PUT", `/services/${name}/instances/${name}`, instance);
  for (const version of [1, 2]) await gateway.put(name, JSON.stringify({ version, ...metadata }), `text/${name}`);
  return [
    `sessions/${sessionId}`,
    `locks/${name}s`,
    `locks/${name}j`,
    `jobs/${name}j`,
    ...["locks", "elections", "services", "config"].map((it) => `${it}/${name}`),
  ];
}

/**
 * @param {Page} page
 * @param {string} route
 */
async function visit(page, route) {
  await page.goto(gateway.page(route));
  await settled(page);
}

/**
 * The text beside the title of a panel.
 * @param {Page} page
 * @param {string} title
 */
function aside(page, title) {
  return page.locator(`section[data-key="${title}"] > header > div`);
}

test("long names push nothing out of view", async () => {
  const name = "wm".repeat(30);
  const page = await browser.open(gateway.page("events"));
  await sees(page, "Nothing has happened");
  const details = await addEverything(name, { host: "鎖".repeat(80), [name]: "x" });
  await sees(page, "to version 2");
  const lists = ["events", "", "locks", "waits", "sessions", "elections", "jobs", "config", "services"];
  const overflows = [];
  for (const route of [...lists, "search?q=wm", ...details]) {
    await visit(page, route);
    await sees(page, /wmwm/);
    for (const width of [1280, 1024, 360]) {
      await page.setViewportSize({ width, height: 800 });
      const excess = await page
        .locator("html, .panel, .scrollable")
        .evaluateAll((all) => Math.max(...all.map((box) => box.scrollWidth - box.clientWidth)));
      if (excess > 0) overflows.push(`${route} by ${excess} at ${width}`);
    }
  }
  assert.deepEqual(overflows, []);
});

test("a count covers the whole list, and says what it counts", async () => {
  const sessionId = await gateway.openSession("collector");
  /** @type {(from: number, to: number) => Promise<void>} */
  const acquire = async (from, to) => {
    for (let first = from; first < to; first += 50) {
      const locks = Array.from({ length: Math.min(50, to - first) }, (_, index) => ({
        lockName: `{many}${first + index}`,
      }));
      await gateway.call("POST", "/locks:acquire", { sessionId, locks });
    }
  };
  await acquire(0, 151);
  for (const client of ["ann", "bob"])
    await gateway.acquire(await gateway.openSession(client), "~last", { mode: "shared" });
  await gateway.enqueue(sessionId, "~last");
  const campaign = { candidateId: "collector", sessionId };
  await Promise.all(
    Array.from({ length: 101 }, (_, index) => gateway.call("POST", `/leader/election/many-${index}`, campaign)),
  );

  const page = await browser.open(gateway.page(`sessions/${sessionId}`));
  await sees(aside(page, "Holds"), /^100 of 151 locks$/);
  await sees(aside(page, "Waits for"), /^1 lock$/);
  await sees(aside(page, "Elections"), /^100 of 101 elections$/);
  await page.getByRole("link", { name: "Next page" }).click();
  await sees(aside(page, "Holds"), /^51 of 151 locks$/);
  await acquire(151, 1051);
  await button(page, "End the session").click();
  await sees(page, /^1,051 locks:/);

  await visit(page, "search?q=many");
  await sees(aside(page, "Locks"), "10 of at least 100 locks");
  await visit(page, "locks/~last");
  await sees(aside(page, "Holders"), "2 holders");
  await sees(aside(page, "Queue"), "1 waiter");
  await gateway.call("DELETE", `/sessions/${sessionId}`);
});

test("the search and every filter find any part of a name, in any case", async () => {
  const page = await browser.open(gateway.page("events?q=NEEDLE"));
  await sees(page, "Nothing has happened");
  await addEverything("only-hay", {});
  await addEverything("a-needle-b", {});
  for (const route of ["events?q=NEEDLE", "locks", "waits", "sessions", "elections", "jobs", "config", "services"]) {
    await visit(page, route);
    await page.getByLabel(/^Filter by/).fill("NEEDLE");
    await page.waitForURL(/NEEDLE$/);
    await sees(page, "a-needle-b");
    assert.equal(await page.getByText("only-hay").count(), 0, route);
  }
  await visit(page, "search?q=NEEDLE");
  assert.deepEqual(await page.locator("main h2").allTextContents(), [
    "Locks",
    "Sessions",
    "Elections",
    "Jobs",
    "Configuration",
    "Services",
  ]);
  await visit(page, "search?q=^needle");
  await sees(page, "Nothing matches");
});

test("a value is on no page until it is asked for, and is hidden again on the next visit", async () => {
  const details = await addEverything("vault", { host: "app-1", dsn: "hunter2" });
  const page = await browser.open(gateway.page("nodes"));
  let valueReads = 0;
  page.on("request", (request) => {
    if (request.url().includes("?raw")) valueReads++;
  });
  const hasSecret = async () => (await page.content()).includes("hunter2");
  // A job has no metadata.
  const withMetadata = details.filter((route) => !route.endsWith("/vaultj"));
  for (const route of ["sessions?client=vault", "search?q=vault", ...withMetadata]) {
    await visit(page, route);
    assert.deepEqual([await hasSecret(), valueReads], [false, 0], route);
    if (!route.startsWith("config")) await sees(page, "app-1");
    await button(page, /^Show (dsn|the value)/)
      .first()
      .click();
    await sees(page, "hunter2");
  }
  await sees(page.getByRole("group", { name: "Difference" }), "hunter2");
  await button(page, "Hide the value").click();
  assert.equal(await hasSecret(), false);

  await visit(page, "config/vault?version=1");
  await button(page, "Roll back to it").click();
  await sees(page, "That makes version 3");
  assert.equal(await page.getByText("hunter2").filter({ visible: true }).count(), 0);
  await page.getByText("Show the difference").click();
  await sees(page, "hunter2");
});
