// What the pages show, and how they are reached.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import axe from "axe-core";
import { button, sees, settled } from "./support/browser.js";
import { until } from "./support/gateway.js";
import { addSample } from "./support/sample.js";
import { setUp } from "./support/setup.js";

const { browser, gateway } = await setUp(0);
const routes = await addSample(gateway);

/**
 * The elements for which axe finds a barrier.
 * @param {import("./support/browser.js").Page} page
 * @param {string[]} [rules] By default all.
 */
function barriers(page, rules) {
  return page.evaluate(async (runOnly) => {
    const { violations } = await /** @type {typeof axe} */ (Reflect.get(window, "axe")).run({
      runOnly,
      resultTypes: ["violations"],
    });
    return violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}`));
  }, rules);
}

test("every page is accessible in light and dark, and fits a phone", async () => {
  const page = await browser.open(gateway.page());
  await page.evaluate(axe.source);
  for (const route of routes) {
    await page.goto(gateway.page(route));
    await settled(page);
    assert.deepEqual(await page.locator("[data-key=problem] .bad").allTextContents(), [], route);
    assert.deepEqual(await barriers(page), [], route);
    await page.emulateMedia({ colorScheme: "dark" });
    assert.deepEqual(await barriers(page, ["color-contrast"]), [], route);
    await page.emulateMedia({ colorScheme: "light" });
  }
  await page.goto(gateway.page("locks/orders/42"));
  await button(page, "Break the lock").click();
  await page.getByRole("button", { name: "Take it from", disabled: false }).waitFor();
  assert.deepEqual(await barriers(page), []);

  await page.setViewportSize({ width: 360, height: 740 });
  for (const route of routes) {
    await page.goto(gateway.page(route));
    await settled(page);
    assert.equal(await page.locator("html").evaluate((html) => html.scrollWidth - html.clientWidth), 0, route);
  }
});

test("the overview has the findings, the totals, the write rate and the most contended lock", async () => {
  const page = await browser.open(gateway.origin);
  await sees(page.getByRole("region", { name: "Findings" }), /checks passed/);
  await sees(page.getByRole("region", { name: "Findings" }), "Possible deadlock");
  assert.equal(await page.getByText("The cluster is healthy").count(), 0);
  await sees(page.getByRole("link", { name: "Nodes up" }), "3 of 3");
  await sees(page.getByRole("link", { name: /^Sessions \d/ }), "17");
  const first = page.getByRole("group", { name: "Most contended locks" }).locator("tbody tr").first();
  await first.filter({ hasText: /^orders\/42nightly-report.*6$/ }).waitFor();
  const rate = page.getByRole("figure").filter({ hasText: "Write rate" }).locator("strong");
  await until(async () => {
    await gateway.put("counter", "1");
    return Number(await rate.textContent()) > 1;
  });
});

test("a node shows its free disk and the expiry of its certificate", async () => {
  const page = await browser.open(gateway.page("nodes"));
  await sees(page.getByRole("row", { name: /^Node 2/ }), /^[\d.,]+ [MGT]iB$/);
  await sees(page.getByRole("row", { name: /^Node 2/ }), /^in [\d,]+ d/);
});

test("a lock shows its holder, its queue in order, and why earlier grants ended", async () => {
  const page = await browser.open(gateway.page("locks/orders/42"));
  await sees(page, /Held by nightly-report for/);
  await sees(page, "Broken: “host app-1 lost power”");
  const queue = await page.getByRole("group", { name: "Queue" }).getByRole("link").allTextContents();
  assert.deepEqual(queue, ["billing-2", "checkout-1", "checkout-2", "checkout-3", "checkout-4", "checkout-5"]);
  assert.equal(await page.locator(".timeline rect").count(), 3);
});

test("the jobs that fail or are overdue can be listed alone, and each says why", async () => {
  const page = await browser.open(gateway.page("jobs"));
  await sees(page.getByRole("row", { name: "billing/tenant-1" }), "Succeeded");
  await page.getByRole("link", { name: "Failing or overdue" }).click();
  await page.getByRole("row", { name: "billing/tenant-1" }).waitFor({ state: "detached" });
  await sees(page.getByRole("row", { name: "stock/import" }), "Overdue");
  await sees(page.getByRole("row", { name: "cron/report" }), "Failed");
  await page.getByRole("link", { name: "cron/report" }).click();
  await sees(page, "exit status 3");
  await page.goto(gateway.page("jobs/cron/other"));
  await sees(page, "This job has no record");
  await page.goto(gateway.page("search?q=tenant"));
  await sees(page.getByRole("group", { name: "Jobs" }), "billing/tenant-1");
});

test("the lock of a failed job shows the failure, and not a release", async () => {
  const session = await gateway.openSession("mailer");
  await gateway.runJob(session, "mail/digest", { outcome: "failed" }, 0.1);
  await sleep(200);
  await gateway.runJob(session, "mail/digest", { outcome: "timed-out" }, 0.1);
  const page = await browser.open(gateway.page("locks/mail/digest"));
  const endings = page.getByRole("group", { name: "History" }).locator("td:nth-child(2)");
  await sees(endings, "Timed out");
  assert.deepEqual(await endings.allTextContents(), ["Timed out", "Outcome not kept"]);
  assert.doesNotMatch(String(await page.locator("main").textContent()), /Released/);
});

test("the wait graph follows a chain and marks a cycle", async () => {
  const page = await browser.open(gateway.page("waits"));
  await sees(page, "Possible deadlock");
  const cycle = await page.locator(".vertex.cycle a").allTextContents();
  assert.deepEqual(cycle, ["ledger-1", "accounts/1007", "refunds-3", "accounts/2210", "ledger-1"]);
  await sees(page, "shipping-1");
  const chain = await page.locator("li:has(a:has-text('shipping-1')) > .vertex a").allTextContents();
  assert.deepEqual(chain, ["nightly-report", "orders/42", "billing-2", "invoices/2026-12", "shipping-1"]);
});

test("names and values stay text, and each has an address that can be pasted", async () => {
  const markup = '<img src=x onerror="document.title=1">';
  const session = await gateway.openSession(markup, { metadata: { [markup]: markup } });
  /** @type {[name: string, shown?: string][]} */
  const names = [
    [markup],
    [".."],
    ["a/../b/"],
    ["50% #1?&x=(y)."],
    ["x/break"],
    ["é".repeat(512)],
    ["שלום/42"],
    ["txt.\u202eexe\u200b\n", "txt.\\u{202e}exe\\u{200b}\\n"],
  ];
  for (const [name] of names) await Promise.all([gateway.acquire(session, name), gateway.put(name, markup)]);

  const page = await browser.open(gateway.page(`sessions/${session}`));
  const links = page.getByRole("group", { name: "Locks" }).locator("td:first-child a");
  await links.nth(names.length - 1).waitFor();
  const addresses = await links.evaluateAll((all) => all.map((link) => /** @type {HTMLAnchorElement} */ (link).href));
  const titles = [];
  for (const address of addresses) {
    await page.goto(address);
    await sees(page, `Held by ${markup}`);
    titles.push(await page.locator("h1").textContent());
    await page.goto(address.replace("#/locks", "#/config"));
    await button(page, "Show the value").click();
    await sees(page.getByRole("group", { name: "Value" }), markup);
    assert.equal(await page.locator("main img").count(), 0);
  }
  assert.deepEqual(titles.sort(), names.map(([name, shown]) => shown ?? name).sort());
});

test("a job's name, host and details stay text", async () => {
  const markup = "<img src=x>`code`";
  await gateway.runJob(await gateway.openSession(markup), markup, { outcome: "failed", detail: markup });
  const page = await browser.open(gateway.page("jobs"));
  await page.getByRole("link", { name: markup }).click();
  await sees(page, "Details");
  // The title, the details, the host and the lock.
  assert.equal(await page.locator("main bdi").filter({ hasText: markup }).count(), 4);
  assert.equal(await page.locator("main img, main code").count(), 0);
});

test("the keyboard alone finds a lock and breaks it, and Enter alone does not", async () => {
  await gateway.acquire(await gateway.openSession("typist"), "keys/a");
  const page = await browser.open(gateway.page("nodes"));
  await settled(page);
  const { keyboard } = page;
  await keyboard.type("/keys/\n");
  await sees(page, "keys/a");
  await keyboard.type("j\n");
  await sees(page, "Held by typist");
  await keyboard.press("b");
  await button(page, "Take it from typist").waitFor();
  await keyboard.press("Enter");
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.equal((await gateway.lock("keys/a")).holderCount, 1);

  await keyboard.press("b");
  await page.getByRole("button", { name: "Take it from typist", disabled: false }).waitFor();
  await keyboard.press("Shift+Tab");
  await keyboard.type("stuck\n");
  for (const key of ["Tab", "Tab", "Enter"]) await keyboard.press(key);
  await sees(page, "Broken: “stuck”");
  await keyboard.press("Escape");
  await page.getByRole("heading", { name: "Locks" }).waitFor();
  await keyboard.type("gc");
  await page.getByRole("heading", { name: "Configuration" }).waitFor();
});

test("a refresh keeps the focus and the text of a filter", async () => {
  const page = await browser.open(gateway.page("locks"));
  await page.getByLabel("Filter by name").pressSequentially("^fresh/");
  await sees(page, "No locks start with “fresh/”");
  await gateway.acquire(await gateway.openSession("newcomer"), "fresh/1");
  await sees(page, "fresh/1");
  await page.keyboard.type("2");
  await sees(page, "No locks start with “fresh/2”");
  assert.equal(page.url(), gateway.page("locks?prefix=fresh/2"));
});
