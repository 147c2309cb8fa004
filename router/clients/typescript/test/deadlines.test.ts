// Callers with deadlines, in an outage and in an overload.

import assert from "node:assert/strict";
import { describe, type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Wardlock } from "wardlock";
import { aborted, eventually, type MockAnswer, type MockCall, mockGateway, problem, sendAnswers } from "./support.js";

const granted = { status: 200, body: { sessionId: "1", lockId: "1", fencingToken: 1, waitedMs: 0, locks: [] } };
const isAcquire = ({ path, body }: MockCall) => path.endsWith("/acquire") && !body?.cancel;
const isCancel = ({ body }: MockCall) => body?.cancel === true;
const sum = (counts: number[]) => counts.reduce((total, count) => total + count, 0);

/** Starts a gateway that grants all calls but those for which `isSpecial` holds. They get `answer`. */
function gatewayWith(t: TestContext, isSpecial: (call: MockCall) => boolean, answer?: MockAnswer) {
  return mockGateway(t, (call) => (isSpecial(call) ? answer : granted));
}

describe("in an outage", { concurrency: true }, () => {
  test("an acquire that was sent is unavailable, abandoned and cancelled", async (t) => {
    const { url, messages, abandoned, failed } = await gatewayWith(t, isAcquire);
    await using client = new Wardlock(url);
    await assert.rejects(client.locks.acquire("a", { wait: 2000 }), { code: "unavailable" });
    await eventually(() => messages.flat().some(isCancel));
    const { id, timeout = "" } = messages.flat().find(isAcquire) ?? assert.fail();
    assert.deepEqual([abandoned, failed], [[id], []]);
    assert(Number.parseInt(timeout, 10) <= 901, timeout);
  });

  test("an acquire that was only refused is not cancelled", async (t) => {
    const { url, messages } = await gatewayWith(t, isAcquire, problem(503, "disk-full"));
    await using client = new Wardlock(url);
    await assert.rejects(client.locks.acquire("a"), { code: "disk-full" });
    await client.config.get("a");
    assert(!messages.flat().some(isCancel));
  });

  test("the acquires that no gateway has seen are reported", async (t) => {
    const { url, failed } = await gatewayWith(t, ({ path }) => path === "/sessions");
    await using client = new Wardlock(url);
    await assert.rejects(client.locks.acquire("a", { signal: AbortSignal.abort() }), { name: "AbortError" });
    await assert.rejects(client.locks.acquire("a", { signal: AbortSignal.timeout(200) }), { name: "TimeoutError" });
    await assert.rejects(client.locks.acquire("a", { wait: 1 }), { code: "unavailable" });
    await eventually(() => sum(failed) >= 2);
    assert.equal(sum(failed), 2);
  });

  test("a wait behind an acquire that has no answer is no timeout of a busy lock", async (t) => {
    const { url } = await gatewayWith(t, ({ path }) => path.endsWith("/acquire"));
    await using client = new Wardlock(url);
    const { locks } = await client.openSession();
    for (const _ of [1, 2]) await assert.rejects(locks.acquire("a", { wait: 100 }), { code: "unavailable" });
  });

  test("each kind of release returns soon after its signal, and goes on", async (t) => {
    const isRelease = ({ path }: MockCall) => /release|resign/.test(path);
    const { url, messages } = await gatewayWith(t, isRelease);
    await using client = new Wardlock(url, { ttl: 600_000 });
    const { locks } = client;
    const releases: ((signal: AbortSignal, abort: () => void) => Promise<unknown>)[] = [
      (signal, abort) => locks.request("before", { signal }, abort),
      (signal, abort) => locks.request(["during"], { signal }, () => void setTimeout(abort, 20)),
      (signal, abort) => locks.acquire("bare", { signal }).then((lock) => Promise.all([abort(), lock.release()])),
      (signal, abort) => locks.acquire("own").then((lock) => Promise.all([lock.release({ signal }), abort()])),
    ];
    for (const release of releases) {
      const controller = new AbortController();
      const late = aborted(controller.signal).then(() => sleep(1000, "late"));
      const released = release(controller.signal, () => controller.abort());
      assert.notEqual(await Promise.race([released, late]), "late");
    }
    await eventually(() => messages.flat().filter(isRelease).length === releases.length);
  });

  test("a signal that has aborted long ago does not limit the release of a bare guard", async (t) => {
    const { url } = await mockGateway(t, ({ id, path }, socket) => {
      if (!path.endsWith("/release")) return granted;
      return void setTimeout(() => sendAnswers(socket, [{ id, ...problem(410, "expired") }]), 200);
    });
    await using client = new Wardlock(url, { ttl: 600_000 });
    const controller = new AbortController();
    const lock = await client.locks.acquire("a", { signal: controller.signal });
    controller.abort();
    await sleep(1100);
    await assert.rejects(lock.release(), { code: "lock-lost" });
  });

  test("a lost session is deleted after its work and its lock delay, however long that takes", async (t) => {
    const deletions: number[] = [];
    const { url } = await mockGateway(t, ({ method, path }) => {
      if (method === "DELETE") deletions.push(performance.now());
      const isBack = deletions.length > 0 && performance.now() - Math.min(...deletions) > 5500;
      return !isBack && path.startsWith("/sessions/") ? problem(503, "unavailable") : granted;
    });
    const holdUntilLost = async (lockDelay: number, stopTime: number) => {
      let lostAt = 0;
      const work = async ({ signal }: { signal: AbortSignal }) => {
        await aborted(signal);
        lostAt = performance.now();
        await sleep(stopTime);
      };
      const client = new Wardlock(url, { ttl: 3000 });
      t.after(() => client.close());
      await assert.rejects(client.locks.request("a", { lockDelay }, work), { code: "lock-lost" });
      return lostAt;
    };
    const losses = await Promise.all([holdUntilLost(500, 0), holdUntilLost(0, 500)]);
    await eventually(() => Math.max(...deletions) - Math.min(...deletions) > 5500);
    assert(Math.min(...deletions) - Math.min(...losses) > 400);
  });
});

describe("in an overload", () => {
  /** Fills the window of short calls with reads that get no answer. */
  async function overloaded(t: TestContext) {
    const gateway = await gatewayWith(t, ({ path }) => path === "/config/slow");
    const client = new Wardlock(gateway.url);
    t.after(() => client.close());
    await client.config.get("a");
    const controller = new AbortController();
    const { signal } = controller;
    const reads = Array.from({ length: 2000 }, () => client.config.get("slow", { signal }));
    void Promise.allSettled(reads);
    const answerOneRead = async () => {
      const isRead = ({ path }: MockCall) => path === "/config/slow";
      await eventually(() => gateway.messages.flat().some(isRead));
      const { id } = gateway.messages.flat().find(isRead) ?? assert.fail();
      sendAnswers(gateway.sockets[0] ?? assert.fail(), [{ id, ...problem(404, "no-such-path") }]);
      await Promise.allSettled(reads.slice(0, 1));
    };
    const sent = () => gateway.messages.flat().map(({ path }) => path);
    return { config: client.config, sent, answerOneRead, makeRoom: () => controller.abort() };
  }

  test("a call that cannot be served in time is refused, and never sent", async (t) => {
    const { config, sent, makeRoom } = await overloaded(t);
    await sleep(300);
    await assert.rejects(config.put("refused", 1, { timeout: 1000 }), { code: "unavailable", message: /overloaded/ });
    const patient = config.put("patient", 1);
    makeRoom();
    await patient;
    assert(!sent().includes("/config/refused"));
  });

  test("the newest calls go first once callers give up in the queue", async (t) => {
    const { config, sent, makeRoom } = await overloaded(t);
    const writes = ["old", "new"].map((path) => config.put(path, 1));
    await assert.rejects(config.put("aborted", 1, { signal: AbortSignal.timeout(50) }), { name: "TimeoutError" });
    makeRoom();
    await Promise.all(writes);
    assert.deepEqual(
      sent().filter((path) => /old|new|aborted/.test(path)),
      ["/config/new", "/config/old"],
    );
  });

  test("calls with a signal are refused at once while many callers give up, but not after one caller has", async (t) => {
    const { config } = await overloaded(t);
    const put = (signal: AbortSignal) => config.put("a", 1, { signal }).catch(({ name, code }) => `${name} ${code}`);
    const times = <T>(length: number, task: () => T) => Array.from({ length }, task);
    void Promise.allSettled(times(2000, () => config.get("slow")));
    const shared = AbortSignal.timeout(50);
    await Promise.all(times(100, () => put(shared)));
    const outcomes = await Promise.all(times(100, () => put(AbortSignal.timeout(50))));
    assert(outcomes.every((outcome) => `${outcome}`.startsWith("TimeoutError")));
    assert.equal(await put(AbortSignal.timeout(50)), "WardlockError unavailable");
  });

  test("earlier signals show the deadline of a call, unless it is part of a batch", async (t) => {
    const { config, answerOneRead } = await overloaded(t);
    const put = (signal: AbortSignal) => config.put("a", 1, { signal }).catch(({ name, code }) => `${name} ${code}`);
    // The pause lets the client forget the signal of the reads, which shows a patient caller.
    await sleep(300);
    // These are too few to count as many callers that give up.
    for (let i = 0; i < 10; i++) assert.match(`${await put(AbortSignal.timeout(40))}`, /TimeoutError/);
    await answerOneRead();
    const signal = AbortSignal.timeout(40);
    const [first, second] = await Promise.all([put(signal), put(signal)]);
    assert.equal(first, "WardlockError unavailable");
    assert.match(`${second}`, /TimeoutError/);
  });

  test("a retry after `overloaded` is made only while half of the time is left", async (t) => {
    const { url } = await mockGateway(t, () => problem(503, "overloaded"));
    await using client = new Wardlock(url);
    await assert.rejects(client.config.put("a", 1, { timeout: 4000 }), { message: "Refused: overloaded" });
  });
});
