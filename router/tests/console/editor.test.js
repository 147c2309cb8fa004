// An edit changes only what was edited, and its difference shows all of that.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, sees } from "./support/browser.js";
import { until } from "./support/gateway.js";
import { ReverseProxy } from "./support/proxy.js";
import { setUp } from "./support/setup.js";

/** @typedef {import("./support/browser.js").Page} Page */

const JSON_TYPE = "application/json";

const { browser, gateway } = await setUp(6);

/**
 * Opens the editor of a path, and changes its text.
 * @param {string} path
 * @param {(text: string) => string} change
 * @param {{page: (route: string) => string}} [site]
 */
async function edit(path, change, site = gateway) {
  const page = await browser.open(site.page(`config/${path}`));
  await button(page, "Edit").click();
  await button(page, "Save as version").waitFor();
  // `fill` would type the text, which takes minutes for a large one.
  const editor = page.getByRole("textbox", { name: "Value" });
  await editor.evaluate(
    (/** @type {HTMLTextAreaElement} */ area, text) => {
      area.value = text;
      area.dispatchEvent(new Event("input"));
    },
    change(await editor.inputValue()),
  );
  await page.locator("dialog .panel:not([aria-busy])").waitFor();
  return page;
}

/** @param {Page} page */
async function save(page) {
  await button(page, "Save as version").click();
  await sees(page, /^Saved /);
}

/** @param {Page} page */
function changedLines(page) {
  return page.locator(".diff .removed, .diff .added").allTextContents();
}

/**
 * The stored text, with its byte order mark.
 * @param {string} path
 */
async function stored(path) {
  return (await gateway.get(`/config/${path}?exact`)).value;
}

test("a value that is saved unchanged keeps every byte", async () => {
  const large = JSON.stringify(Array.from({ length: 55_000 }, (_, index) => [[index], 1]));
  const values = ['{"a":1,"b":[1,2]}', '{"a": 1}\n', "[1,\r\n2,\n3,\r4]\r\n", large];
  for (const [index, value] of values.entries()) {
    await gateway.put(`same/${index}`, value, JSON_TYPE);
    const page = await edit(`same/${index}`, (text) => text);
    await sees(page, "There is no difference");
    await save(page);
    assert.ok((await stored(`same/${index}`)) === value, value.slice(0, 20));
    await page.close();
  }
});

test("an edit keeps mixed line endings, and a new line gets that of its neighbor", async () => {
  await gateway.put("mixed", "a\r\n\nb\n\r\nc\rd\r\ne");
  const page = await edit("mixed", (text) => text.replace("a", "A").replace("d\n", "d\nnew\n"));
  assert.deepEqual(await changedLines(page), ["− a", "+ A", "+ new"]);
  await save(page);
  assert.equal(await stored("mixed"), "A\r\n\nb\n\r\nc\rd\r\nnew\r\ne");
});

test("the difference shows a final newline, white space in JSON, and a change deep in a long line", async () => {
  await gateway.put("shown", '{"a":1}\n', JSON_TYPE);
  assert.deepEqual(await changedLines(await edit("shown", (text) => text.trim())), [
    "− } (LF)",
    "+ } (no line ending)",
  ]);
  const spaced = await edit("shown", (text) => text.replace(":", ": "));
  assert.deepEqual(await changedLines(spaced), ['− {"a":1}', '+ {"a": 1}']);

  await gateway.put("long", `${"x ".repeat(60_000)}old${" x".repeat(500)}`);
  const lines = await changedLines(await edit("long", (text) => text.replace("old", "new")));
  assert.match(lines.join("\n"), /^− …[x ]+old[x ]+…\n\+ …[x ]+new[x ]+…$/);
});

test("two changed lines among 10,000 are two changed lines", async () => {
  await gateway.put("large", Array.from({ length: 10_000 }, (_, index) => `line ${index + 1}\n`).join(""));
  const page = await edit("large", (text) => text.replace("line 10\n", "ten\n").replace("line 2000\n", "2k\n"));
  const expected = ["− line 10", "+ ten", "− line 2000", "+ 2k"];
  assert.deepEqual(await changedLines(page), expected);
  await save(page);
  await sees(page, "Version 2 (current)");
  await button(page, "Show the value").click();
  await sees(page, "2 lines removed, 2 added");
  assert.deepEqual(await changedLines(page), expected);
});

test("a deleted value comes back with its type", async () => {
  await gateway.put("deleted", "{}", JSON_TYPE);
  await gateway.call("DELETE", "/config/deleted");
  await save(await edit("deleted", () => "[1]"));
  assert.equal((await gateway.get("/config/deleted")).contentType, JSON_TYPE);
});

test("Escape, Cancel and Back ask before they discard an edit", async () => {
  await gateway.put("draft", "old");
  const page = await edit("draft", () => "new");
  let questions = 0;
  page.on("dialog", (dialog) => (++questions <= 4 ? dialog.dismiss() : dialog.accept()));
  await page.keyboard.press("Escape");
  await page.keyboard.press("Escape");
  await button(page, "Cancel").click();
  await page.evaluate(() => location.assign("#/locks"));
  await until(() => questions === 4);
  assert.equal(await page.getByRole("textbox", { name: "Value" }).inputValue(), "new");
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "detached" });
});

test("a double click on Save does not overwrite a concurrent edit", async () => {
  await gateway.put("double", "old");
  const page = await edit("double", () => "mine");
  await gateway.put("double", "theirs");
  await button(page, "Save as version 2").click();
  await button(page, "Save as version 3").dispatchEvent("click", { detail: 2 });
  await page.locator("dialog:not([aria-busy])").waitFor();
  await sees(page, "Someone else has changed the value");
  assert.equal(await stored("double"), "theirs");
});

test("a save whose response is lost is reported as done, also if another has followed", async (t) => {
  await gateway.put("lost", "old");
  const proxy = await ReverseProxy.start(t, gateway);
  const page = await edit("lost", () => "mine", proxy);
  proxy.loses = async (method) => method === "PUT" && gateway.put("lost", "theirs").then(() => true);
  await save(page);
  assert.equal(await stored("lost"), "theirs");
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
  assert.equal(await gateway.value("limits"), '{"id":18446744073709551617,"max":2.50}');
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
