// Starts the browser that is installed: Chromium, or Firefox if `CONSOLE_BROWSER` says so.

import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { chromium } from "playwright-core";
import { firefox } from "playwright-for-firefox";

const IS_FIREFOX = process.env.CONSOLE_BROWSER === "firefox";
/** Later releases of Playwright need `emulation.setMediaFeaturesOverride`, which Debian's Firefox 153 lacks. */
const BROWSER = IS_FIREFOX ? /** @type {typeof chromium} */ (/** @type {unknown} */ (firefox)) : chromium;

export function launch() {
  return BROWSER.launch(options());
}

/**
 * Starts a browser that trusts the cluster's CA and presents a client certificate, as an operator would set it up.
 * @param {string} home A new directory for its files.
 * @param {string} certs The directory with `ca.pem`, `client.pem` and `client.key`.
 */
export function launchWithCertificate(home, certs) {
  const profile = join(home, "profile");
  const database = IS_FIREFOX ? profile : join(home, ".pki", "nssdb");
  for (const dir of [database, join(profile, "Default")]) mkdirSync(dir, { recursive: true });
  const run = (/** @type {string[]} */ [command = "", ...args]) => execFileSync(command, args, { cwd: certs });
  const bundle = join(home, "client.p12");
  run([
    "openssl",
    "pkcs12",
    "-export",
    "-in",
    "client.pem",
    "-inkey",
    "client.key",
    "-passout",
    "pass:",
    "-out",
    bundle,
  ]);
  run(["certutil", "-d", database, "-N", "--empty-password"]);
  run(["certutil", "-d", database, "-A", "-n", "Wardlock", "-t", "C,,", "-i", "ca.pem"]);
  run(["pk12util", "-d", database, "-i", bundle, "-W", ""]);

  // Each browser would otherwise ask which certificate to present.
  const exceptions = { auto_select_certificate: { "*,*": { setting: { filters: [{}] } } } };
  const preferences = { profile: { content_settings: { exceptions } } };
  writeFileSync(join(profile, "Default", "Preferences"), JSON.stringify(preferences));
  const firefoxUserPrefs = { "security.default_personal_cert": "Select Automatically" };
  const settings = { ...options(), firefoxUserPrefs, env: { ...process.env, HOME: home } };
  return BROWSER.launchPersistentContext(profile, settings);
}

function options() {
  const find = (/** @type {string} */ name) =>
    execFileSync("sh", ["-c", `command -v ${name}`])
      .toString()
      .trim();
  // This channel drives an unpatched Firefox, through WebDriver BiDi.
  if (IS_FIREFOX) return { channel: "moz-firefox", executablePath: process.env.FIREFOX ?? find("firefox-esr") };
  return { executablePath: process.env.CHROMIUM ?? find("chromium"), args: ["--disable-gpu"] };
}
