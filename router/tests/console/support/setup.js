// Gives a test file its cluster and its browser.

import { after, afterEach } from "node:test";
import { Browser } from "./browser.js";
import { Cluster } from "./cluster.js";

/** @param {number} block The file's block of ports. */
export async function setUp(block) {
  const [cluster, browser] = await Promise.all([Cluster.start(block), Browser.launch()]);
  afterEach(() => browser.closePages());
  after(async () => {
    await browser.close();
    cluster.stop();
  });
  return { cluster, browser, gateway: cluster.gateway(1) };
}
