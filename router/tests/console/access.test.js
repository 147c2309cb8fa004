// The setting `console`, `wardlock console`, and access control.

import assert from "node:assert/strict";
import { statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { button, sees, settled, signIn } from "./support/browser.js";
import { Gateway } from "./support/gateway.js";
import { setUp } from "./support/setup.js";

const RULES = `
[role.operators]
members = ["client"]
rules = ["administer cluster", "write * *", "break * *", "break session *"]

[role.payments]
members = ["token:payments"]
rules = ["read lock payments/*", "break lock payments/refunds/*", "read config payments/*"]

[role.search]
members = ["token:search"]
rules = ["read lock search/*"]
`;

const { cluster, browser, gateway } = await setUp(2);
const session = await gateway.openSession("worker");
for (const lock of ["payments/1", "payments/refunds/1", "payments/refunds/2", "search/1", "search/2"])
  await gateway.acquire(session, lock);
await gateway.put("payments/limit", "100");

/** @param {URL} address The address that `wardlock console` has printed. */
function keyOf(address) {
  return { "wardlock-console-key": address.hash.slice("#key=".length) };
}

/** @param {string} name */
function createToken(name) {
  return cluster.run("access", "token", "create", name, "--ttl", "1h");
}

test("files have a strict content policy and are cached, and other sites may only link to them", async () => {
  const { headers, body } = await gateway.send("GET", "/ui/");
  assert.match(
    String(headers["content-security-policy"]),
    /^default-src 'none'; script-src 'self';.*trusted-types 'none'$/,
  );
  const caching = async (/** @type {string} */ path) => (await gateway.send("GET", path)).headers["cache-control"];
  assert.equal(await caching("/ui/"), "no-cache");
  assert.match(String(await caching(`/ui/${/src="(.+?)"/.exec(body)?.[1]}`)), /immutable/);
  assert.equal(await caching("/ui/of-another-release/app.js"), "no-store");

  const foreign = { "sec-fetch-site": "cross-site", "sec-fetch-mode": "cors" };
  assert.equal((await gateway.send("GET", "/ui/", "", { ...foreign, "sec-fetch-mode": "navigate" })).status, 200);
  for (const path of ["/ui/read?/locks", "/ui/read?/console/load", "/ui/call?/locks"]) {
    assert.equal((await gateway.send("GET", path, "", foreign)).status, 403, path);
  }
  for (const path of ["/", "/ui/tag/nothing.js", "/ui/read", "/ui/read?locks", "/ui/read?/watch?prefix="]) {
    assert.equal((await gateway.send("GET", path)).status, 404, path);
  }
});

test("a read-only console offers no change and passes none on", async () => {
  const router = await cluster.startRouter(5, "--console", "read-only");
  const page = await browser.open(router.page());
  await sees(page, "Read-only");
  for (const route of ["locks/payments/1", `sessions/${session}`, "config/payments/limit", "nodes", "shards/1"]) {
    await page.goto(router.page(route));
    await settled(page);
    assert.equal(await page.getByRole("main").getByRole("button", { name: "…" }).count(), 0, route);
  }
  for (const route of ["call", "read"]) {
    const { status } = await router.send("POST", `/ui/${route}?/locks/payments/1/break`, '{"reason": "no"}');
    assert.equal(status, route === "call" ? 403 : 404);
  }
  // A WebSocket would carry changes past the console.
  const handshake = {
    connection: "Upgrade",
    upgrade: "websocket",
    "sec-websocket-version": "13",
    "sec-websocket-key": Buffer.alloc(16).toString("base64"),
  };
  for (const path of ["/ui/call?/socket", "/ui/read?/socket"]) {
    assert.ok((await router.send("GET", path, "", handshake)).status >= 400, path);
  }
  assert.equal((await router.lock("payments/1")).holderCount, 1);
});

test("a node whose console is off says so, and serves the API", async () => {
  await cluster.kill(3);
  await cluster.startNode(3, "--console", "off");
  for (const path of ["/ui/", "/ui/tag/app.js", "/ui/read?/locks", "/ui/call?/locks"]) {
    const { status, body } = await cluster.gateway(3).send("GET", path);
    assert.deepEqual([status, body.includes("`console` is off")], [404, true], path);
  }
  assert.equal((await cluster.gateway(3).get("/cluster")).cluster, "production");
});

test("with access control", async (t) => {
  writeFileSync(join(cluster.dir, "access.toml"), RULES);
  await cluster.run("access", "apply", "access.toml", "--yes");
  await cluster.run("access", "on", "--yes");
  const [payments, search] = [await createToken("payments"), await createToken("search")];

  await t.test("a token shows and offers only what its identity may do", async () => {
    const page = await browser.open(gateway.page("locks"));
    await signIn(page, "wrong");
    await page.locator(".sign-in .notice").waitFor();
    await signIn(page, payments);
    await sees(page, "payments/refunds/1");
    assert.equal(await page.getByText("search/1").count(), 0);
    const menu = await page.getByRole("navigation", { name: "Sections" }).getByRole("link").allTextContents();
    assert.deepEqual(menu, ["Overview", "Locks", "Wait graph", "Jobs", "Configuration", "Events"]);
    for (const route of ["", "locks/payments/1", "config/payments/limit", "events", "search?q=pay"]) {
      await page.goto(gateway.page(route));
      await settled(page);
      assert.equal(
        await page
          .getByRole("main")
          .getByRole("button", { name: "…" })
          .or(page.locator("[data-key=problem] .bad"))
          .count(),
        0,
        route,
      );
    }
    await page.goto(gateway.page("locks/search/1"));
    await sees(page, "No rule gives token:payments");
    await page.goto(gateway.page("locks/payments/refunds/1"));
    await button(page, "Break the lock").click();
    await page.getByLabel("Reason").fill("stuck");
    await button(page, "Take it from worker").click();
    await sees(page, "Broken: “stuck”");
  });

  await t.test("two identities never share a response", async () => {
    const read = (/** @type {string | undefined} */ token, path = "/locks") =>
      new Gateway(gateway.origin, token).send("GET", `/ui/read?${path}`);
    const [ofPayments, ofSearch, anonymous] = await Promise.all([read(payments), read(search), read(undefined)]);
    assert.deepEqual([ofPayments.body.includes("search/1"), ofSearch.body.includes("search/1")], [false, true]);
    assert.equal(anonymous.status, 403);
    assert.equal((await read(undefined, "/console/waits")).status, 403);
    for (const view of ["load", "vitals", "findings", "drains"])
      assert.equal((await read(search, `/console/${view}`)).status, 403, view);
  });

  await t.test("only an identity that may read configuration can have texts compared", async () => {
    const compare = (/** @type {string | undefined} */ token, body = '{"before": [1, 2], "after": [1, 3]}') =>
      new Gateway(gateway.origin, token).send("POST", "/ui/diff", body);
    assert.deepEqual(JSON.parse((await compare(payments)).body), [{ before: [1, 2], after: [1, 2] }]);
    const refusals = await Promise.all([compare(search), compare(undefined), compare(payments, "[]")]);
    assert.deepEqual(
      refusals.map(({ status }) => status),
      [403, 403, 422],
    );
  });

  await t.test("wardlock console acts with the operator's certificate, for nobody without its key", async () => {
    const { address, argument } = await cluster.startConsole();
    const own = new Gateway(address.origin);
    for (const path of ["/ui/read?/locks", "/ui/read?/console/findings", "/ui/call?/locks"]) {
      assert.equal((await own.send("GET", path)).status, 403, path);
      assert.equal((await own.send("GET", path, "", { "wardlock-console-key": "0" })).status, 403, path);
      assert.equal((await own.send("GET", path, "", keyOf(address))).status, 200, path);
      // Even with the key, a page of another site is refused, also if its name points to loopback.
      const ofSite = { ...keyOf(address), origin: "http://example.com" };
      assert.equal((await own.send("GET", path, "", ofSite)).status, 403, path);
      assert.equal((await own.send("GET", path, "", { ...ofSite, host: "example.com" })).status, 403, path);
    }
    assert.equal((await own.send("GET", "/api/v1/locks", "", keyOf(address))).status, 404);
    await sees(await browser.open(own.page()), "This console needs its key");

    // All users can read the browser's command line, so it has a private file in place of the key.
    assert.equal(statSync(argument).mode & 0o777, 0o600);
    const page = await browser.open("about:blank");
    await page.goto(pathToFileURL(argument).href, { waitUntil: "commit" });
    await sees(page, /checks passed/);
    assert.equal(page.url(), own.page());
    await page.goto(own.page("locks/search/1"));
    await button(page, "Break the lock").click();
    await page.getByLabel("Reason").fill("by the operator");
    await button(page, "Take it from worker").click();
    await sees(page, "Broken: “by the operator”");
  });

  await t.test("wardlock console with a token has only the token's rights", async () => {
    writeFileSync(join(cluster.dir, "search.token"), search);
    const { address } = await cluster.startConsole("--token-file", "search.token");
    const path = "/ui/call?/locks/payments/1/break";
    const { status, body } = await new Gateway(address.origin).send("POST", path, '{"reason": "no"}', keyOf(address));
    assert.deepEqual([status, body.includes("token:search")], [403, true]);
  });

  await t.test("the data of a revoked token leaves the page", async () => {
    const page = await browser.open(gateway.page("locks"));
    await signIn(page, payments);
    await sees(page, "payments/1");
    await cluster.run("access", "revoke", "token:payments");
    await page.getByRole("heading", { name: "Sign in" }).waitFor();
    assert.equal(await page.getByText("payments/1").count(), 0);
  });

  await t.test("a token still opens its pages when the cluster has lost its majority", async () => {
    await Promise.all([cluster.kill(2), cluster.kill(3)]);
    const page = await browser.open(gateway.page("locks"));
    await signIn(page, search);
    await sees(page, "replicas that may be behind");
    await sees(page, "search/2");
  });
});
