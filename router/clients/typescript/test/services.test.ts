// Registrations through outages, and what caches read and tell.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, describe, type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Wardlock } from "wardlock";
import { startCluster } from "wardlock/testing";
import { aborted, eventually, mockGateway, problem, runNode, startRelay, withClient } from "./support.js";

const cluster = await startCluster({ args: ["--shards", "2"] });
const observer = new Wardlock(cluster.url, { ttl: 600_000 });
after(() => observer.close().then(cluster.close));

const spec = { address: "10.0.0.7", port: 80 };
const warnings: string[] = [];
process.on("warning", ({ message }) => warnings.push(message));
const hasWarned = (service: string, news: string) => warnings.some((text) => text.includes(`"${service}" ${news}`));

const listed = async (service: string) => (await observer.services.instances(service)).items;
const sessionOf = async (service: string) =>
  (await observer.call<{ sessionId: string }>("GET", `/services/${service}/instances/1`)).sessionId;

/** Registers an instance, and cuts its client off until that has lost the session. The cluster still has it. */
async function cutOff(t: TestContext, service: string) {
  const relay = await startRelay(t, cluster.url);
  const client = new Wardlock(relay.url, { ttl: 3000 });
  t.after(() => client.close());
  const registration = await client.services.register(service, "1", { ...spec, metadata: { zone: "a" } });
  const path = `/sessions/${await sessionOf(service)}/keepalive`;
  const timer = setInterval(() => observer.call("POST", path).catch(() => {}), 300);
  t.after(() => clearInterval(timer));
  relay.silent = true;
  const update = registration.update({ weight: 5 });
  await eventually(() => hasWarned(service, "has lost its session"));
  await update;
  const heal = () => {
    relay.silent = false;
    relay.disconnect();
  };
  return { client, registration, heal };
}

describe("a registration", { concurrency: true }, () => {
  test("comes back with its latest fields", async (t) => {
    const { client, registration, heal } = await cutOff(t, "back");
    await registration.update({ health: "warning" });
    assert.deepEqual([registration.state, registration.signal.aborted], ["jeopardy", false]);
    heal();
    await once(registration, "recovered");
    const [{ health, weight, metadata } = assert.fail()] = await listed("back");
    assert.deepEqual([health, weight, metadata], ["warning", 5, { zone: "a" }]);
    await eventually(() => hasWarned("back", "is registered again"));
    await registration.release();
    assert.deepEqual(await listed("back"), []);
    await client.close();
  });

  test("that is released during an outage leaves no instance", async (t) => {
    const { registration, heal } = await cutOff(t, "gone");
    await registration.release();
    heal();
    await eventually(async () => (await listed("gone")).length === 0);
  });

  test("ends when its client is closed during an outage", async (t) => {
    const { client, registration } = await cutOff(t, "closed");
    const { signal } = registration;
    await client.close();
    assert(signal.aborted);
  });

  test("does not take its id from another client, and comes back when that is gone", async (t) => {
    const { client, registration, heal } = await cutOff(t, "taken");
    const successor = await observer.services.register("taken", "1", { ...spec, port: 81 });
    heal();
    await eventually(() => client.services.list("taken").catch(() => {}));
    await sleep(2500);
    assert.deepEqual([(await listed("taken"))[0]?.port, registration.state], [81, "jeopardy"]);
    await successor.release();
    await eventually(async () => (await listed("taken"))[0]?.port === 80);
    await client.close();
  });

  test("is superseded by a later one of the same client", async () => {
    const first = await observer.services.register("twice", "1", spec);
    await using second = await observer.services.register("twice", "1", { ...spec, port: 81 });
    assert.deepEqual([first.state, second.state], ["lost", "held"]);
    await first.release();
    assert.equal((await listed("twice"))[0]?.port, 81);
  });

  test("does not take its id back by an update", async () => {
    await using client = new Wardlock(cluster.url, { ttl: 600_000 });
    const first = await client.services.register("rivals", "1", spec);
    const second = await observer.services.register("rivals", "1", { ...spec, port: 81 });
    await first.update({ port: 82 });
    assert.equal((await listed("rivals"))[0]?.port, 81);
    await second.release();
    await eventually(async () => (await listed("rivals"))[0]?.port === 82);
  });

  test("returns after a successor that has come and gone between two checks", async () => {
    await using client = new Wardlock(cluster.url, { ttl: 600_000 });
    await using first = await client.services.register("rollback", "1", spec);
    await (await observer.services.register("rollback", "1", { ...spec, port: 81 })).release();
    await eventually(async () => (await listed("rollback"))[0]?.port === 80 && first.state === "held");
  });

  test("is released without an error just after a successor has taken its id", async () => {
    await using client = new Wardlock(cluster.url, { ttl: 600_000 });
    const first = await client.services.register("deploy", "1", spec);
    await using _ = await observer.services.register("deploy", "1", { ...spec, port: 81 });
    await first.release();
    assert.equal((await listed("deploy"))[0]?.port, 81);
  });

  test("is not brought back by an update after an operator's removal", async () => {
    const registration = await observer.services.register("removed", "1", spec);
    await observer.call("DELETE", "/services/removed/instances/1");
    await assert.rejects(registration.update({ weight: 2 }), { code: "lock-lost", message: /an operator/ });
    assert.deepEqual(await listed("removed"), []);
  });

  test("never goes missing while its lost session is replaced and deleted", async (t) => {
    const { client, registration, heal } = await cutOff(t, "steady");
    const lost = await sessionOf("steady");
    const watch = observer.watch({ service: "steady" });
    await watch.ready;
    heal();
    await once(registration, "recovered");
    await eventually(() => observer.call("GET", `/sessions/${lost}`).then(() => false, Boolean));
    assert.equal((await watch[Symbol.asyncIterator]().next()).value.event, "registered");
    await client.close();
  });

  test("ends with its explicit session", async () => {
    await using session = await observer.openSession();
    const registration = await session.services.register("explicit", "1", spec);
    await observer.call("DELETE", `/sessions/${session.id}`);
    await assert.rejects(registration.update({ weight: 2 }), { code: "lock-lost" });
  });

  test("forgets an invalid update, and keeps one that has timed out", async (t) => {
    const relay = await startRelay(t, cluster.url);
    await using client = new Wardlock(relay.url, { ttl: 600_000 });
    const registration = await client.services.register("kept", "1", spec);
    await assert.rejects(registration.update({ port: 0 }), { code: "invalid-field" });
    relay.silent = true;
    await assert.rejects(registration.update({ health: "critical" }, { timeout: 50 }), { code: "unavailable" });
    relay.silent = false;
    relay.disconnect();
    await eventually(async () => (await listed("kept"))[0]?.health === "critical");
  });

  test("ends at a refusal that no retry cures", async (t) => {
    const puts = [undefined, problem(410, "session-ended"), problem(403, "access-denied")];
    const ok = { status: 200, body: { sessionId: "1" } };
    const { url } = await mockGateway(t, ({ method }) => (method === "PUT" && puts.shift()) || ok);
    await using client = new Wardlock(url, { ttl: 600_000 });
    const registration = await client.services.register("denied", "1", spec);
    await registration.update({ weight: 2 });
    await aborted(registration.signal);
    assert.match(registration.signal.reason.message, /access-denied/);
  });
});

describe("a cache of services", () => {
  test("reads about as much as has changed, and stays equal to the list", async (t) => {
    const register = (id: string, port = 80) =>
      observer.services.register("many", id, { ...spec, port, metadata: { id } });
    const registrations = await Promise.all(Array.from({ length: 300 }, (_, index) => register(`${index}`)));
    const relay = await startRelay(t, cluster.url);
    await using client = new Wardlock(relay.url);
    using cache = await client.cache("service", "many");
    const listBytes = relay.bytes;
    const changes = [
      () => registrations[0]?.release(),
      () => registrations[1]?.update({ health: "critical" }),
      () => registrations[2]?.update({ metadata: { zone: "b" } }),
      ...["10a", "\u{1f512}", "\uff21"].map((id) => () => register(id)),
    ];
    for (const change of changes) {
      const before = cache.get("many");
      await change();
      await eventually(() => cache.get("many") !== before);
      assert.deepEqual(cache.get("many"), await listed("many"));
    }
    assert(relay.bytes - listBytes < listBytes / 4, `${relay.bytes - listBytes} bytes for a list of ${listBytes}`);
  });

  test("ignores old events, and reads the list if a page names most instances", async (t) => {
    const instance = (instanceId: string, revision: number) => ({ instanceId, revision, ...spec });
    const event = (name: string, kind: string, instanceId: string, revision: number) => ({
      ...instance(instanceId, revision),
      ...{ kind: "service", name, event: kind, health: "critical" },
    });
    const ids = ["a", "b", "c"];
    const pages = [
      [event("old", "registered", "a", 3), event("old", "health", "a", 4), event("old", "deregistered", "a", 5)],
      [event("old", "registered", "gone", 10), ...ids.map((id, index) => event("new", "registered", id, 11 + index))],
    ];
    const bodies: Record<string, object> = {
      "/services": { services: [{ service: "old" }] },
      "/services/old": { instances: [instance("a", 9)] },
      "/services/new": { instances: ids.map((id) => instance(id, 20)) },
    };
    const reads: string[] = [];
    const { url } = await mockGateway(t, (call) => {
      const [path = ""] = call.path.split("?");
      if (path === "/watch") return pages[0] && { status: 200, body: { events: pages.shift(), next: "t" } };
      reads.push(path);
      const body = bodies[path];
      return body ? { status: 200, body: { ...body, next: null, token: "t" } } : problem(404, "no-such-instance");
    });
    await using client = new Wardlock(url);
    using cache = await client.cache("service");
    await eventually(() => cache.get("new"));
    const defaults = { tags: [], weight: 1, metadata: {}, health: "passing" };
    assert.deepEqual(cache.get("old"), [{ service: "old", ...instance("a", 9), ...defaults }]);
    assert.deepEqual(reads, ["/services", "/services/old", "/services/old/instances/gone", "/services/new"]);
  });
});

test("a cache of locks reads neither a long queue nor all holders after a release", async (t) => {
  await using owner = new Wardlock(cluster.url, { ttl: 600_000 });
  const sessions = await Promise.all(Array.from({ length: 100 }, () => owner.openSession()));
  const readers = await Promise.all(sessions.map(({ locks }) => locks.acquire("busy/read", { mode: "shared" })));
  const writer = await observer.locks.acquire("busy/write");
  void Promise.allSettled(sessions.map(({ locks }) => locks.acquire("busy/write")));
  await eventually(async () => (await observer.locks.get("busy/write"))?.queueLength === 100);
  const relay = await startRelay(t, cluster.url);
  await using client = new Wardlock(relay.url);
  using cache = await client.cache("lock", "busy/");
  assert.equal(cache.get("busy/read")?.holders.length, 100);

  relay.bytes = 0;
  await Promise.all([readers[0]?.release(), writer.release()]);
  await eventually(() => cache.get("busy/read")?.holderCount === 99 && cache.get("busy/write")?.queueLength === 99);
  assert(relay.bytes < 8000, `${relay.bytes} bytes`);
});

describe("the changes of a cache", () => {
  test("are merged for a slow loop, and end with the client or the signal", async () => {
    const client = new Wardlock(cluster.url);
    const cache = await client.cache("config", "heard");
    const changes = cache.changes();
    assert.equal((await changes.next()).value?.size, 0);
    for (const value of [1, 2, 3]) await observer.config.put("heard", value);
    await eventually(() => cache.get("heard")?.value === 3);
    assert.equal((await changes.next()).value?.get("heard")?.value, 3);
    const next = changes.next();
    await observer.config.delete("heard");
    assert.equal((await next).value?.size, 0);

    const limited = cache.changes({ signal: AbortSignal.timeout(100) });
    await assert.rejects(Promise.all([limited.next(), limited.next()]), { name: "TimeoutError" });
    const last = changes.next();
    await client.close();
    assert.equal((await last).done, true);
  });

  test("keep the process alive only while it waits for them", async (t) => {
    const code = `const cache = await client.cache("config", "awaited");
      for await (const { size } of cache.changes()) { console.log(size); if (size > 0) break; }`;
    const { lines, exited } = runNode(t, cluster.url, withClient(code));
    await eventually(() => lines.length > 0);
    await observer.config.put("awaited", 1);
    assert.deepEqual([await exited, lines], [0, ["0", "1"]]);
  });
});
