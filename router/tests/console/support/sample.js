// The contents of a small shop's cluster, so that every page has something to show.

/** @typedef {import("./gateway.js").Gateway} Gateway */

/**
 * @param {Gateway} gateway
 * @returns {Promise<string[]>} The route of each page.
 */
export async function addSample(gateway) {
  /** @type {(clientId: string, host: string) => Promise<string>} */
  const session = (clientId, host) => gateway.openSession(clientId, { metadata: { host, version: "4.12.0" } });
  const [report, billing, stock, shipping, ledger, refunds] = await Promise.all([
    session("nightly-report", "batch-1"),
    session("billing-2", "app-2"),
    session("stock-sync", "app-1"),
    session("shipping-1", "app-3"),
    session("ledger-1", "app-1"),
    session("refunds-3", "app-4"),
  ]);

  // One client is in the way of many, of which one holds a lock that a third needs.
  await gateway.release("orders/42", await gateway.acquire(billing, "orders/42"));
  await gateway.acquire(stock, "orders/42");
  await gateway.call("POST", "/locks/orders/42/break", { reason: "host app-1 lost power" });
  await gateway.acquire(report, "orders/42", { metadata: { host: "batch-1", pid: "4711", reason: "monthly close" } });
  await gateway.acquire(billing, "invoices/2026-12", { timeout: 600 });
  await gateway.enqueue(billing, "orders/42", { metadata: { host: "app-2" } });
  await gateway.enqueue(shipping, "invoices/2026-12");
  for (const number of [1, 2, 3, 4, 5]) {
    const host = `web-${number}`;
    await gateway.enqueue(await session(`checkout-${number}`, host), "orders/42", { metadata: { host } });
  }

  // Two clients wait for each other.
  await gateway.acquire(ledger, "accounts/1007");
  await gateway.acquire(refunds, "accounts/2210");
  await gateway.enqueue(ledger, "accounts/2210");
  await gateway.enqueue(refunds, "accounts/1007");

  for (const holder of [stock, shipping, report]) await gateway.acquire(holder, "catalog", { mode: "shared" });
  await gateway.acquire(stock, "exports", { mode: "semaphore", permits: 4 });
  await gateway.acquire(stock, "{warehouse}/berlin/aisle-7", { hierarchy: true });

  await gateway.call("POST", "/leader/election/scheduler", { candidateId: "stock-sync", sessionId: stock });
  await gateway.call("POST", "/leader/election/compactor", { candidateId: "ledger-1", sessionId: ledger });
  const candidate = { candidateId: "shipping-1", sessionId: shipping, wait: 600 };
  gateway.call("POST", "/leader/election/scheduler", candidate).catch(() => {});

  await gateway.runJob(billing, "billing/tenant-1", { outcome: "succeeded" });
  await gateway.runJob(report, "cron/report", { outcome: "failed", detail: "exit status 3" });
  await gateway.runJob(stock, "stock/import", { outcome: "succeeded" }, 0.1);

  await addConfiguration(gateway);
  await addServices(gateway);
  const lists = ["", "locks", "waits", "sessions", "elections", "config", "services", "shards", "nodes", "events"];
  const details = ["locks/orders/42", "locks/catalog", `sessions/${billing}`, "elections/scheduler"];
  const jobs = ["jobs", "jobs/cron/report", "locks/cron/report"];
  const others = ["config/payments/limits", "services/payments", "shards/1", "search?q=s", "sessions?show=holders"];
  return [...lists, ...details, ...jobs, ...others];
}

/** @param {Gateway} gateway */
async function addConfiguration(gateway) {
  for (const [perDay, providers] of [
    [5000, ["card"]],
    [8000, ["card"]],
    [12000, ["card", "invoice"]],
  ]) {
    const limits = { currency: "EUR", perPayment: 2500, perDay, providers, retry: { attempts: 3, backoffMs: 200 } };
    await gateway.put("payments/limits", JSON.stringify(limits), "application/json");
  }
  await gateway.put("features/new-checkout", "on");
  await gateway.put("shipping/cutoff", "16:30");
}

/** @param {Gateway} gateway */
async function addServices(gateway) {
  const services = { payments: ["passing", "passing", "warning", "critical"], search: ["passing", "passing"] };
  for (const [service, states] of Object.entries(services)) {
    for (const [index, health] of states.entries()) {
      const instance = { address: `10.0.1.${index + 11}`, port: 8443, ttl: 600, health, tags: ["eu", "v4"] };
      await gateway.call("PUT", `/services/${service}/instances/${service}-${index + 1}`, instance);
    }
  }
}
