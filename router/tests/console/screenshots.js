// Takes a picture of every page, in light and dark and on a phone, under a light load, and then of a failing cluster.
//
//   WARDLOCK_BINARY=target/release/wardlock node router/tests/console/screenshots.js DIR

import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Browser, button, sees, settled } from "./support/browser.js";
import { Cluster } from "./support/cluster.js";
import { addSample } from "./support/sample.js";

/** The time in which the charts fill. */
const WARM_UP_MS = 55_000;

/** @type {Record<string, import("playwright-core").BrowserContextOptions>} */
const VARIANTS = {
  light: { colorScheme: "light" },
  dark: { colorScheme: "dark" },
  phone: { viewport: { width: 390, height: 780 }, isMobile: true },
};

const [cluster, browser] = await Promise.all([Cluster.start(9, 12), Browser.launch()]);
const gateway = cluster.gateway(1);
const routes = await addSample(gateway);
for (let number = 1; number <= 12; number++) work(number).catch(() => {});

const open = async (/** @type {string} */ variant) => ({
  variant,
  page: await browser.open(gateway.page(), VARIANTS[variant]),
});
const tabs = await Promise.all(Object.keys(VARIANTS).map(open));
await sleep(WARM_UP_MS);
for (const { variant, page } of tabs) {
  for (const route of [...routes, "locks/jobs/1"]) {
    await page.goto(gateway.page(route));
    await settled(page);
    // These pages show what has happened since they were opened.
    if (route === "events" || route === "nodes" || route.startsWith("shards")) await sleep(2500);
    const name = route.replace(/[0-9a-f]{32}/, "one").replaceAll(/\W+/g, "-") || "overview";
    await shoot(page, `${name}-${variant}`);
  }
  await page.goto(gateway.page("locks/orders/42"));
  await button(page, "Break the lock").click();
  await button(page, "Take it from").waitFor();
  await shoot(page, `dialog-${variant}`);
  await page.close();
}

const page = await browser.open(gateway.page());
await cluster.kill(3);
await sees(page, "Why it matters");
await shoot(page, "node-down");
await cluster.kill(2);
await sees(page, "replicas that may be behind");
for (const route of ["", "shards", "nodes", "locks/orders/42"]) {
  await page.goto(gateway.page(route));
  // Some parts of these pages get no data, and the others only after a timeout.
  await sleep(5000);
  await shoot(page, `no-majority-${route.split("/")[0] || "overview"}`);
}
await cluster.kill(1);
await sees(page, "The gateway does not respond");
await shoot(page, "offline");
await browser.close();
process.exit();

/**
 * @param {import("./support/browser.js").Page} page
 * @param {string} name
 */
function shoot(page, name) {
  return page.screenshot({ path: join(process.argv[2] ?? ".", `${name}.png`) });
}

/**
 * Takes and releases locks for ever, as one of several workers.
 * @param {number} number
 */
async function work(number) {
  const host = `app-${1 + (number % 4)}`;
  const session = await gateway.openSession(`worker-${number}`, { ttl: 15, metadata: { host } });
  setInterval(() => gateway.call("POST", `/sessions/${session}/keepalive`).catch(() => {}), 2000 + 400 * number);
  for (;;) {
    const isContended = number <= 6;
    const lock = isContended ? `jobs/${number % 2}` : `carts/${Math.floor(Math.random() * 9000)}`;
    const grant = await gateway.acquire(session, lock, { wait: 60, metadata: { host } });
    await sleep(Math.random() * (isContended ? 1500 : 500));
    await gateway.release(lock, grant);
    if (isContended) await sleep(Math.random() * 1500);
  }
}
