// Drives a browser, and watches every page for what must never happen.

import assert from "node:assert/strict";
import { TIMEOUT_MS } from "./gateway.js";
import { launch } from "./launch.js";

/** @typedef {import("playwright-core").Page} Page */

export class Browser {
  #browser;
  /** @type {string[]} */
  #incidents = [];

  /** @param {import("playwright-core").Browser} browser */
  constructor(browser) {
    this.#browser = browser;
  }

  static async launch() {
    return new Browser(await launch());
  }

  /**
   * Opens a page in a new profile.
   * @param {string} address
   * @param {import("playwright-core").BrowserContextOptions} [options]
   */
  async open(address, options = {}) {
    const context = await this.#browser.newContext({ viewport: { width: 1280, height: 720 }, ...options });
    context.setDefaultTimeout(TIMEOUT_MS);
    context.on("weberror", (error) => this.#incidents.push(String(error.error().stack)));
    context.on("console", (message) => {
      // The browser logs each refusal of the API, too.
      if (message.type() === "error" && !message.text().startsWith("Failed to load"))
        this.#incidents.push(message.text());
    });
    // Firefox can report the requests of a document before its address.
    /** @type {Map<import("playwright-core").Frame, string>} */
    const origins = new Map();
    context.on("request", (request) => {
      const { origin } = new URL(request.url());
      if (request.isNavigationRequest()) origins.set(request.frame(), origin);
      else if (origin !== origins.get(request.frame())) this.#incidents.push(`a request to ${request.url()}`);
    });
    const page = await context.newPage();
    await page.goto(address);
    return page;
  }

  /** Closes all pages. Fails if a script has thrown, broken the content policy, or called another origin. */
  async closePages() {
    await Promise.all(this.#browser.contexts().map((context) => context.close()));
    assert.deepEqual(this.#incidents.splice(0), []);
  }

  close() {
    return this.#browser.close();
  }
}

/**
 * Waits until the page, or a part of it, shows a text.
 * @param {Page | import("playwright-core").Locator} scope
 * @param {string | RegExp} text
 */
export function sees(scope, text) {
  return scope.getByText(text).filter({ visible: true }).first().waitFor();
}

/**
 * @param {Page} page
 * @param {string | RegExp} name
 */
export function button(page, name) {
  return page.getByRole("button", { name });
}

/**
 * @param {Page} page
 * @param {string} token
 */
export async function signIn(page, token) {
  await page.getByLabel("Bearer token").fill(token);
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
}

/**
 * Waits until every part of the page has its data, or an error that will not pass.
 * @param {Page} page
 */
export async function settled(page) {
  await page.locator("main h1").waitFor();
  await page.locator("main:not(:has(.placeholder, [data-key=problem] .warn))").waitFor();
}

/**
 * Lets the page believe that its tab is hidden or visible. All tabs of a headless browser are visible.
 * @param {Page} page
 * @param {boolean} isHidden
 */
export function setHidden(page, isHidden) {
  return page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, isHidden);
}
