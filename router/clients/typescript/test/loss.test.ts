// How a program learns of a loss, and what must not cause one.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { after, type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type ClientEvent, type ClientOptions, findError, hasCode, type Lock, Wardlock, WardlockError } from "wardlock";
import { lose, startCluster } from "wardlock/testing";
import { aborted, eventually, mockGateway, problem } from "./support.js";

const cluster = await startCluster({ args: ["--shards", "2"] });
after(() => cluster.close());

function connect(t: TestContext, options?: ClientOptions): Wardlock {
  const client = new Wardlock(cluster.url, { ttl: 600_000, ...options });
  t.after(() => client.close());
  return client;
}

test("hasCode finds a loss in the errors that wrap it", async (t) => {
  const { locks } = connect(t);
  const work = async () => {
    await using lock = await locks.acquire("wrapped", { lease: 60_000 });
    await lock.renew(100).catch(() => {});
    await sleep(60_000, undefined, { signal: lock.signal });
  };
  const error = await work().catch((thrown) => thrown);
  assert.deepEqual([error.name, error.suppressed.code], ["SuppressedError", "ABORT_ERR"]);
  for (const each of [error, error.suppressed, new AggregateError([1, error]), new Error("job", { cause: error })]) {
    assert(hasCode(each, "lock-lost"));
    assert.equal(findError(each, "held", "lock-lost")?.code, "lock-lost");
  }
  const cycle = new Error("cycle");
  cycle.cause = cycle;
  const unknown = new WardlockError("outcome-unknown", "", { cause: new WardlockError("unavailable", "") });
  for (const each of [error, cycle, unknown, null, "text"]) assert(!hasCode(each, "unavailable"));
});

test("a hook sees the context of each acquire, and the time held", async (t) => {
  const span = new AsyncLocalStorage<string>();
  const seen = new Set<string>();
  const onEvent = (event: ClientEvent) => {
    const isShort = event.kind === "released" && event.duration < 40;
    seen.add(`${event.kind} ${"name" in event ? event.name : "-"} ${span.getStore()}${isShort ? " too short" : ""}`);
  };
  const { locks } = connect(t, { onEvent });
  const names = ["span/a", "span/b", "span/c"];
  const hold = (name: string) => locks.request(name, () => sleep(50));
  await Promise.all(names.map((name) => span.run(name, hold, name)));
  await eventually(() => seen.size >= 7);
  const expected = names.flatMap((name) => [`waited ${name} ${name}`, `released ${name} ${name}`]);
  assert.deepEqual(seen, new Set(["connected - undefined", ...expected]));
});

test("lose ends each kind of guard in the cluster, and only losses are events", async (t) => {
  const events: ClientEvent[] = [];
  const { locks, elections, services } = connect(t, { onEvent: (event) => events.push(event) });
  const other = await locks.acquire("lose/a", { mode: "shared" });
  for (const guard of [
    await locks.acquire("lose/a", { mode: "shared" }),
    await locks.acquire(["lose/b", "lose/c"]),
    await elections.campaign("lose/d"),
    await services.register("lose", "e", { address: "127.0.0.1", port: 80 }),
  ]) {
    const { signal } = guard;
    await lose(guard);
    assert(signal.aborted);
  }
  await other.release();
  assert.deepEqual(
    [(await locks.list("lose/")).items, await elections.leader("lose/d"), (await services.list("lose")).items],
    [[], undefined, []],
  );
  assert.deepEqual(
    events.flatMap((event) => (event.kind === "lost" ? event.name : [])),
    ["lose/a", "lose/b,lose/c", "lose/d", "lose/e"],
  );
});

test("lead waits for the work to stop, campaigns again, and resigns with the result", async (t) => {
  const { elections } = connect(t);
  const steps: string[] = [];
  const result = await elections.lead("terms", async (leadership) => {
    if (steps.push("start") > 4) return "finished";
    await lose(leadership);
    await sleep(200);
    if (steps.push("stop") === 2) leadership.check();
    return "interrupted";
  });
  assert.deepEqual([result, steps], ["finished", ["start", "stop", "start", "stop", "start"]]);
  const failure = new WardlockError("lock-lost", "this is about another lock");
  await assert.rejects(
    elections.lead("terms", () => Promise.reject(failure)),
    failure,
  );
  await eventually(async () => !(await elections.leader("terms")));
});

test("an aborted lead resigns only after the work has stopped", async (t) => {
  const { elections } = connect(t);
  const controller = new AbortController();
  let leader: string | undefined;
  const leading = elections.lead("aborted", { candidate: "a", signal: controller.signal }, async ({ signal }) => {
    controller.abort();
    await aborted(signal);
    leader = (await elections.leader("aborted"))?.leaderId;
  });
  await assert.rejects(leading, { name: "AbortError" });
  assert.equal(leader, "a");
  await eventually(async () => !(await elections.leader("aborted")));
});

test("lead outlasts an outage, but not a refusal", async (t) => {
  const answers = [problem(503, "disk-full"), problem(503, "disk-full"), problem(403, "access-denied")];
  const { url } = await mockGateway(t, () => answers.shift());
  await using client = new Wardlock(url);
  await assert.rejects(
    client.elections.lead("a", () => {}),
    { code: "access-denied" },
  );
});

test("a deeply nested value harms no other call", async (t) => {
  const { config } = connect(t);
  const nested = (depth: number) => "[".repeat(depth) + "]".repeat(depth);
  await config.put("nested", Buffer.from(nested(100_000)), { contentType: "application/json" });
  const writes = Promise.allSettled([1200, 100_000].map((depth) => config.put("deep", JSON.parse(nested(depth)))));
  const [entry, version] = await Promise.all([config.get("nested"), config.put("plain", 1), writes]);
  assert.deepEqual([entry?.version, version], [1, 1]);
});

test("a malformed answer harms no other call", async (t) => {
  let malformed = 1;
  const { url, messages } = await mockGateway(t, ({ id }, socket) =>
    malformed-- > 0 ? void socket.send(JSON.stringify([null, { id }])) : { status: 200, body: {} },
  );
  await using client = new Wardlock(url);
  await Promise.all([client.config.get("a"), client.config.get("b")]);
  assert.deepEqual(
    messages.flat().map(({ path }) => path),
    ["/config/a", "/config/b", "/config/a"],
  );
});

test("a watch can be ended while it waits for an event", async (t) => {
  const { url, messages } = await mockGateway(t, () => undefined);
  await using client = new Wardlock(url);
  const events = client.watch({ prefix: "", since: "token" })[Symbol.asyncIterator]();
  const next = events.next();
  await eventually(() => messages.length > 0);
  void events.return?.();
  assert.equal((await Promise.race([next, sleep(5000, undefined, { ref: false })]))?.done, true);
});

test("close also ends a session that is being closed", async (t) => {
  let refusals = 1;
  const { url } = await mockGateway(t, ({ method }) =>
    method === "DELETE" && refusals-- > 0 ? problem(503, "unavailable") : { status: 200, body: { sessionId: "1" } },
  );
  const client = new Wardlock(url);
  await Promise.all([(await client.openSession()).close(), client.close()]);
  assert(refusals < 0);
});

test("a generator holds its lock until it is done, and reports a loss", async (t) => {
  const { locks } = connect(t);
  const kinds = [
    async function* (lock: Lock) {
      yield lock;
      yield lock;
    },
    function* (lock: Lock) {
      yield lock;
      yield lock;
    },
  ];
  for (const kind of kinds) {
    const start = () => locks.request("generated", (lock) => kind(lock));
    for await (const lock of await start()) assert.equal(lock.state, "held");
    await (await start()).return();
    await assert.rejects(
      async () => {
        for await (const lock of await start()) await lose(lock);
      },
      { code: "lock-lost" },
    );
  }
  await assert.rejects(
    locks.once("generated-once", { atLeast: 100 }, (lock) => kinds[0]?.(lock)),
    TypeError,
  );
});
