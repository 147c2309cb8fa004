// The Events page loses no event without marking the place.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, sees, setHidden } from "./support/browser.js";
import { until } from "./support/gateway.js";
import { setUp } from "./support/setup.js";

const GAP = "Events may be missing here";
/** The number of events that a shard stores. */
const STORED_EVENTS = 16_384;
const BURST = 1024;

const { cluster, browser, gateway } = await setUp(8);

/**
 * The names in the feed, and `gap` for each gap.
 * @param {import("./support/browser.js").Page} page
 */
function feed(page) {
  return page
    .locator("tbody tr")
    .evaluateAll((rows) => rows.map((row) => row.querySelector("a")?.textContent ?? "gap"));
}

/**
 * Writes a path, and waits until the page shows that.
 * @param {import("./support/browser.js").Page} page
 * @param {string} path
 */
async function happen(page, path) {
  await gateway.put(path, "1");
  await sees(page, path);
}

/**
 * Causes `BURST` events in one shard at once.
 * @param {import("./support/gateway.js").Gateway} through
 * @param {string} tag
 */
function burst(through, tag) {
  const puts = Array.from({ length: BURST }, (_, index) => ({ op: "put", path: `${tag}${index}`, value: "1" }));
  const parts = Map.groupBy(puts, (_, index) => Math.floor(index / 128)).values();
  return Promise.all(parts.map((success) => through.call("POST", "/txn", { success })));
}

test("events arrive live, none is lost while the tab is hidden, and a flood stops them", async () => {
  const page = await browser.open(gateway.page("events?prefix={live}"));
  await sees(page, "Nothing has happened");
  await gateway.put("{live}a", "1");
  await sees(page, "{live}a");
  await setHidden(page, true);
  await gateway.put("{live}b", "1");
  await setHidden(page, false);
  await sees(page, "{live}b");
  assert.equal(await page.locator("tbody tr").count(), 2);

  await until(async () => {
    await burst(gateway, "{live}");
    return page.getByText("Stopped at more than 200 events a second").isVisible();
  });
  assert.equal((await feed(page))[0], "gap");
});

test("Back from a row continues the feed, and a pause is marked where it was", async () => {
  const page = await browser.open(gateway.page("events?prefix=back/"));
  await sees(page, "Nothing has happened");
  await happen(page, "back/1");
  await page.getByRole("link", { name: "back/1" }).click();
  await sees(page, "Version 1 (current)");
  await gateway.put("back/2", "1");
  await page.goBack();
  await sees(page, "back/2");
  await button(page, "Pause").click();
  await gateway.put("back/3", "1");
  await button(page, "Resume").click();
  await sees(page, "as they happen");
  await happen(page, "back/4");
  assert.deepEqual(await feed(page), ["back/4", "gap", "back/2", "back/1"]);
});

test("the events that a busy cluster drops while the page's node is down are marked, also in an empty feed", async () => {
  const page = await browser.open(gateway.page("events?prefix={busy}quiet"));
  await sees(page, "Nothing has happened");
  await cluster.kill(1);
  await sees(page, "No event has arrived");
  const other = cluster.gateway(2);
  await other.put("{busy}quiet/lost", "1");
  for (let events = 0; events <= STORED_EVENTS; events += BURST) await burst(other, "{busy}");
  await cluster.startNode(1);
  await sees(page, GAP);
  await happen(page, "{busy}quiet/later");
  assert.deepEqual(await feed(page), ["{busy}quiet/later", "gap"]);
});

test("a restore is marked", async () => {
  const page = await browser.open(gateway.page("events?prefix=restore/"));
  await sees(page, "Nothing has happened");
  await happen(page, "restore/before");
  await cluster.restore();
  await sees(page, "the cluster was restored");
  await happen(page, "restore/after");
  assert.deepEqual(await feed(page), ["restore/after", "gap", "restore/before"]);
});
