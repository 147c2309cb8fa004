// Each way to sign in, and where a credential or a secret must not stay.

import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { button, sees, signIn } from "./support/browser.js";
import { launchWithCertificate } from "./support/launch.js";
import { ReverseProxy } from "./support/proxy.js";
import { setUp } from "./support/setup.js";

const RULES = `
[issuer.sso]
issuer = "https://sso.example"
audience = "wardlock"
keys = ["sso.json"]

[role.operators]
members = ["client", "token:*", "jwt:sso/ann"]
rules = ["administer cluster", "write * *", "break * *"]
`;

const { cluster, browser, gateway } = await setUp(10);
const { publicKey, privateKey } = generateKeyPairSync("ed25519");
await gateway.put("password", "hunter2");
writeFileSync(join(cluster.dir, "sso.json"), JSON.stringify({ keys: [publicKey.export({ format: "jwk" })] }));
writeFileSync(join(cluster.dir, "access.toml"), RULES);
await cluster.run("access", "apply", "access.toml", "--yes");
await cluster.run("access", "on", "--yes");

/** @param {number} seconds The time until it expires. */
function jwt(seconds) {
  const claims = {
    iss: "https://sso.example",
    aud: "wardlock",
    sub: "ann",
    exp: Math.floor(Date.now() / 1000) + seconds,
  };
  const signed = [{ alg: "EdDSA" }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
    .join(".");
  return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString("base64url")}`;
}

/**
 * Signs in with a new token that the browser remembers, and opens the editor of the secret.
 * @param {string} address
 * @param {string} name
 */
async function openEditor(address, name) {
  const page = await browser.open(address);
  await page.getByLabel("Remember it").check();
  await signIn(page, await cluster.run("access", "token", "create", name, "--ttl", "1h"));
  await button(page, "Edit").click();
  await page.getByRole("textbox", { name: "Value" }).fill("hunter3");
  await sees(page, "hunter2");
  return page;
}

/** @param {import("./support/browser.js").Page} page */
async function expectNoSecret(page) {
  await page.getByRole("heading", { name: "Sign in" }).waitFor();
  await page.locator("textarea").waitFor({ state: "detached" });
  assert.doesNotMatch(await page.content(), /hunter/);
}

test("a browser with a client certificate uses the console directly over HTTPS", async (t) => {
  const origin = await cluster.startSecureRouter(5);
  const context = await launchWithCertificate(join(cluster.dir, "home"), join(cluster.dir, "certs"));
  t.after(() => context.close());
  const page = await context.newPage();
  await page.goto(`${origin}/ui/#/config/direct`);
  await sees(page.getByTitle("Your identity"), "client");
  await button(page, "Set a value").click();
  await page.getByRole("textbox", { name: "Value" }).fill("over HTTPS");
  await button(page, "Create the value").click();
  await sees(page, /^Saved /);
  assert.equal(await cluster.run("config", "get", "direct"), "over HTTPS");
});

test("a JWT signs in, and an expired one does not", async () => {
  const page = await browser.open(gateway.page("config"));
  await signIn(page, jwt(-3600));
  await sees(page.locator(".sign-in .notice"), /expired/);
  await signIn(page, jwt(3600));
  await sees(page.getByTitle("Your identity"), "jwt:sso/ann");
  await sees(page, "password");
});

test("a token is never sent to another prefix of the same proxy", async (t) => {
  const proxy = await ReverseProxy.start(t, gateway);
  for (const remembers of [false, true]) {
    const page = await browser.open(proxy.page("config", "production"));
    await page.getByLabel("Remember it").setChecked(remembers);
    await signIn(page, jwt(3600));
    await sees(page, "password");
    await page.goto(proxy.page("config", "staging"));
    await page.getByRole("heading", { name: "Sign in" }).waitFor();
    await page.goto(proxy.page("config", "production"));
    await sees(page, "password");
  }
  const withToken = proxy.requests.filter((request) => request.authorization);
  assert.deepEqual(new Set(withToken.map(({ path }) => path.split("/")[1])), new Set(["production"]));
});

test("an open editor closes when its token is revoked", async () => {
  const page = await openEditor(gateway.page("config/password"), "revoked");
  await cluster.run("access", "revoke", "token:revoked");
  await expectNoSecret(page);
});

test("an open editor closes when another tab signs out", async () => {
  const page = await openEditor(gateway.page("config/password"), "shared");
  const other = await page.context().newPage();
  await other.goto(gateway.page("config"));
  await other.getByTitle("Your identity").click();
  await button(other, "Sign out").click();
  await expectNoSecret(page);
});
