// Many tasks at once, and the time limits of callers.

import assert from "node:assert/strict";
import { after, afterEach, describe, test } from "node:test";
import { setTimeout as sleep, setImmediate as turn } from "node:timers/promises";
import { Wardlock } from "wardlock";
import { startCluster } from "wardlock/testing";
import type { WebSocket } from "ws";
import { eventually, mockGateway, problem, startRelay } from "./support.js";

const cluster = await startCluster({ args: ["--shards", "2"] });
after(() => cluster.close());

// The clients close before their gateways do, or each would try for 5 seconds.
const clients: Wardlock[] = [];
const closeClients = () => Promise.all(clients.splice(0).map((client) => client.close()));

function connect(url = cluster.url): Wardlock {
  const client = new Wardlock(url, { ttl: 600_000 });
  clients.push(client);
  return client;
}

const times = <T>(length: number, task: (index: number) => T) => Array.from({ length }, (_, index) => task(index));
const granted = (id = 1) => ({ status: 200, body: { sessionId: `${id}`, lockId: "1", fencingToken: 1, waitedMs: 0 } });
const address = { address: "127.0.0.1", port: 80 };

describe("many tasks", () => {
  afterEach(closeClients);

  test("a burst of tries gets every permit, and no more", async () => {
    const { locks } = connect();
    let name = "permits";
    let outcomes: unknown[] = [];
    // On a slow machine, a round can run out of time.
    await eventually(async () => {
      name += "+";
      outcomes = await Promise.all(
        times(40, () => locks.acquire(name, { permits: 25, wait: 0 }).catch(({ code }) => code)),
      );
      return !outcomes.includes("unavailable") && !outcomes.includes("outcome-unknown");
    });
    assert.equal(outcomes.filter((outcome) => outcome === "held").length, 15);
    assert.equal((await locks.get(name))?.holderCount, 25);
  });

  test("a wait that runs out behind acquires in flight still asks the cluster", async (t) => {
    const { url } = await mockGateway(t, ({ id }) => granted(id));
    const { locks } = connect(url);
    await eventually(async () => {
      const outcomes = await Promise.all(
        times(50, () =>
          locks.acquire("a", { mode: "shared", wait: 1 }).then(
            () => "granted",
            ({ code }) => code,
          ),
        ),
      );
      assert(!outcomes.includes("wait-timeout"));
      return outcomes.every((outcome) => outcome === "granted");
    });
  });

  test("tries behind long waits share their refusals", async (t) => {
    const { url, messages } = await mockGateway(t, ({ id, body }) => {
      if (!body?.wait) return granted(id);
      return body.wait === "0ms" ? problem(409, "held") : undefined;
    });
    const { locks } = connect(url);
    void Promise.allSettled(times(20, () => locks.acquire("a")));
    await eventually(() => messages.flat().some(({ body }) => body?.wait));
    await Promise.all(times(50, () => assert.rejects(locks.acquire("a", { wait: 0 }), { code: "held" })));
    assert.equal(messages.flat().filter(({ body }) => body?.wait).length, 16 + 2);
  });

  test("the local queue is served by priority, then in order", async () => {
    const { locks } = await connect().openSession();
    const order: number[] = [];
    await Promise.all(
      [0, 0, -1, 0, 5].map((priority, index) => locks.request("ranked", { priority }, () => order.push(index))),
    );
    assert.deepEqual(order, [0, 4, 1, 3, 2]);
  });

  test("thousands of waits are spread over sessions and sockets, and hold up no other lock", async (t) => {
    const waits = new Map<WebSocket | string, number>();
    const { url } = await mockGateway(t, ({ id, path, body }, socket) => {
      if (!path.startsWith("/locks/held")) return granted(id);
      for (const key of [socket, String(body?.sessionId)]) waits.set(key, (waits.get(key) ?? 0) + 1);
      return undefined;
    });
    const { locks } = connect(url);
    void Promise.allSettled(times(9000, (index) => locks.acquire(`held${index}`)));
    await eventually(() => [...waits.values()].reduce((sum, count) => sum + count, 0) >= 2 * 9000);
    await locks.request("free", () => {});
    for (const [key, count] of waits) assert(count < (typeof key === "string" ? 4096 : 8192));
  });

  test("a burst of acquires is sent only as fast as keep-alives are answered", async (t) => {
    const { url, messages } = await mockGateway(t, ({ path }) =>
      /acquire|keepalive/.test(path) ? undefined : granted(),
    );
    const { locks, config } = connect(url);
    const sent = (action: string) => messages.flat().filter(({ path }) => path.endsWith(action)).length;
    void Promise.allSettled(times(900, (index) => locks.acquire(`${index}`)));
    await eventually(() => sent("acquire") > 0);
    await config.get("a");
    assert(sent("acquire") <= 256 * sent("keepalive"));
  });

  test("short calls queue for room on the socket, and a release passes them", async (t) => {
    const { url, messages } = await mockGateway(t, ({ path }) =>
      path.startsWith("/config/slow") ? undefined : granted(),
    );
    const { locks, config } = connect(url);
    const lock = await locks.acquire("a");
    const controller = new AbortController();
    void Promise.allSettled(times(3000, () => config.get("slow", { signal: controller.signal })));
    const last = config.get("fast");
    await lock.release();
    await eventually(() => messages.flat().some(({ path }) => path.endsWith("/release")));
    controller.abort();
    await last;
    assert(messages.flat().length < 2100);
  });

  test("a release that other calls have overtaken is sent anew", async (t) => {
    const { url, messages } = await mockGateway(t, ({ body }) =>
      body?.seq === 2 ? problem(409, "request-too-old") : granted(),
    );
    await connect(url).locks.request("a", () => {});
    assert.equal(messages.flat().filter(({ path }) => path.endsWith("/release")).length, 2);
  });

  test("a change whose result is forgotten has an unknown outcome", async (t) => {
    const { url } = await mockGateway(t, () => problem(409, "request-too-old"));
    await assert.rejects(connect(url).config.put("a", 1), { code: "outcome-unknown" });
  });

  test("a registration that is aborted is deleted only after it has been answered", async (t) => {
    const controller = new AbortController();
    const { url, messages } = await mockGateway(t, ({ method }) =>
      method === "PUT" && !controller.signal.aborted ? void controller.abort() : granted(),
    );
    await assert.rejects(connect(url).services.register("web", "1", address, { signal: controller.signal }));
    await eventually(() => messages.flat().some(({ method }) => method === "DELETE"));
    const [first, second] = messages.flat().filter(({ method }) => method === "PUT");
    assert.equal(second?.key, first?.key ?? assert.fail());
  });

  test("a registration that is aborted is not repeated over a successor", async (t) => {
    const controller = new AbortController();
    const { url, messages } = await mockGateway(t, ({ method }) =>
      method === "PUT" && !controller.signal.aborted ? void controller.abort() : granted(method === "GET" ? 2 : 1),
    );
    await assert.rejects(connect(url).services.register("web", "1", address, { signal: controller.signal }));
    await eventually(() => messages.flat().some(({ method }) => method === "DELETE"));
    assert.equal(messages.flat().filter(({ method }) => method === "PUT").length, 1);
  });

  test("aborts, exceptions and broken connections at random moments leave nothing held", async (t) => {
    const relay = await startRelay(t, cluster.url);
    const client = connect(relay.url);
    const { locks, elections, services } = client;
    const random = (limit: number) => Math.floor(Math.random() * limit);
    const moment = () => [() => null, turn, () => sleep(random(30))][random(3)]?.();
    const failure = new Error("planned");
    const working = new Set<string>();
    const work = async (key: string) => {
      assert(!working.has(key), `${key} has two holders`);
      working.add(key);
      await moment();
      working.delete(key);
      if (random(2)) throw failure;
    };
    const task = async () => {
      for (let round = 0; round < 40; round++) {
        const controller = new AbortController();
        const options = { signal: controller.signal };
        const name = `random/${random(2) * random(50)}`;
        const call = [
          () => locks.request(name, { ...options, wait: [0, 5, undefined][random(3)] }, () => work(name)),
          () => locks.request([name, `random/other${random(5)}`], options, () => work(name)),
          () => elections.lead(name, options, () => work(`election ${name}`)),
          () => services.register(name, `${Math.random()}`, address, options).then((guard) => guard.release()),
        ][random(4)]?.();
        if (random(1000) === 0) relay.disconnect();
        void Promise.resolve(moment()).then(() => controller.abort(failure));
        await call?.catch((error) =>
          assert(error === failure || /^(held|wait-timeout|outcome-unknown|unavailable)$/.test(error.code), error),
        );
      }
    };
    await Promise.all(times(75, task));
    for (const [path, field] of Object.entries({ locks: "locks", leader: "elections", services: "services" })) {
      await eventually(
        async () => (await client.call<Record<string, []>>("GET", `/${path}?prefix=random/`))[field]?.length === 0,
      );
    }
  });
});

describe("time limits", () => {
  afterEach(closeClients);

  /** Both timers run in this process, so a slow machine delays them alike. */
  const outcome = (call: Promise<unknown>, limit: number) =>
    Promise.race([
      call.catch(({ code }) => code),
      sleep(limit)
        .then(() => sleep(300))
        .then(() => sleep(300, "late")),
    ]);

  test("each call ends at its limit while the gateway is silent", async (t) => {
    const relay = await startRelay(t, cluster.url);
    const client = connect(relay.url);
    await client.locks.acquire("silent/mine");
    const lock = await (await client.openSession()).locks.acquire("silent/converted");
    relay.silent = true;
    const fresh = connect(relay.url);
    const converted = outcome(lock.convert("shared", { wait: 100 }), 5100);
    const others = [
      outcome(client.locks.acquire("silent/a", { wait: 1000 }), 2000),
      outcome(client.locks.acquire("silent/b", { wait: 0 }), 5000),
      outcome(client.elections.campaign("silent/c", { wait: 1000 }), 2000),
      ...times(20, () => outcome(client.locks.acquire("silent/mine", { wait: 1000 }), 2000)),
      outcome(fresh.locks.acquire("silent/d", { wait: 1000 }), 2000),
      outcome(fresh.services.register("silent", "1", address, { timeout: 500 }), 500),
      outcome(lock.renew(60_000, { timeout: 100 }), 100),
    ];
    const codes = [await converted, new Set(await Promise.all(others))];
    relay.silent = false;
    relay.disconnect();
    assert.deepEqual(codes, ["outcome-unknown", new Set(["unavailable"])]);
    assert.equal(lock.state, "lost");
  });

  test("the timeout of a list covers all its pages", async (t) => {
    const { url } = await mockGateway(t, () => ({ status: 200, body: { locks: [], next: "more" } }));
    assert.equal(await outcome(connect(url).locks.list("", { timeout: 100 }), 100), "unavailable");
  });
});
