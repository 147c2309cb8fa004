// Calls with several answers, against a gateway whose answers the test sends one by one.

import assert from "node:assert/strict";
import { describe, type TestContext, test } from "node:test";
import { type Cache, type ConfigEntry, Wardlock } from "wardlock";
import { eventually, type MockAnswer, mockGateway, problem, sendAnswers } from "./support.js";

/** The body of an answer, with its attached bytes. */
type Body = Record<string, unknown> & { bytes?: Buffer };

interface OpenCall {
  id: number;
  query: URLSearchParams;
  /** Sends an answer that is not the last. */
  part(body: Body): void;
  end(answer: MockAnswer): void;
  disconnect(code: number): void;
}

async function connect(t: TestContext) {
  const calls: OpenCall[] = [];
  const gateway = await mockGateway(t, ({ id, path }, socket) => {
    if (path.startsWith("/config/")) return problem(404, "no-such-path");
    if (path.startsWith("/locks?")) return { status: 200, body: { locks: [], next: null, token: "listed" } };
    const end = (answer: MockAnswer) => sendAnswers(socket, [{ id, ...answer }]);
    const part = (body: Body) => end({ ...success(body), more: true });
    calls.push({
      id,
      query: new URLSearchParams(path.split("?")[1]),
      part,
      end,
      disconnect: (code) => socket.close(code),
    });
    return undefined;
  });
  const client = new Wardlock(gateway.url);
  t.after(() => client.close());
  const nextCall = async () => {
    await eventually(() => calls.length > 0);
    return calls.shift() as OpenCall;
  };
  /** Resolves when the client has read all that the gateway has sent. */
  const settled = () => client.config.get("probe");
  return { ...gateway, client, calls, nextCall, settled };
}

function success({ bytes, ...body }: Body) {
  return { status: 200, body, bytes };
}

function values(texts: Record<string, string>): Body {
  const paths = Object.keys(texts);
  return {
    paths,
    versions: paths.map(() => 1),
    sizes: Object.values(texts).map(({ length }) => length),
    contentTypes: paths.map(() => "text/plain"),
    bytes: Buffer.from(Object.values(texts).join("")),
  };
}

function put(version: number, length: number) {
  const content = { value: [0, length], encoding: "attached", contentType: "text/plain" };
  return { kind: "config", event: "put", name: "a", version, ...content };
}

const contents = (entries: Iterable<[string, ConfigEntry]>) => [...entries].map(([path, { value }]) => path + value);

describe("a watch", { concurrency: true }, () => {
  test("gives up the call of a slow reader, and continues from the last kept page", async (t) => {
    const { client, calls, nextCall, abandoned, settled } = await connect(t);
    const watch = client.watch({ prefix: "" });
    const first = await nextCall();
    first.part({ events: [], next: "0" });
    await watch.ready;
    const page = (version: number) => ({
      events: [put(version, 200_000)],
      next: `${version}`,
      bytes: Buffer.alloc(200_000),
    });
    for (let version = 1; version <= 20; version++) first.part(page(version));
    await eventually(() => abandoned.includes(first.id));
    await settled();
    assert.equal(calls.length, 0);

    const versions: number[] = [];
    const reading = (async () => {
      for await (const event of watch) if (event.event === "put" && versions.push(event.version) === 10) break;
    })();
    const second = await nextCall();
    assert.equal(second.query.get("since"), `${versions.length}`);
    for (let version = versions.length + 1; version <= 10; version++) second.part(page(version));
    await reading;
    assert.deepEqual(versions, [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    await eventually(() => abandoned.includes(second.id));
  });

  test("continues after a planned close, and reports a gap after the events before it", async (t) => {
    const { client, nextCall } = await connect(t);
    const events = client.watch({ prefix: "", since: "0" })[Symbol.asyncIterator]();
    const next = events.next();
    const first = await nextCall();
    first.part({ events: [put(1, 0)], next: "1" });
    first.disconnect(1001);
    assert.equal((await next).value.value, "");
    const second = await nextCall();
    assert.equal(second.query.get("since"), "1");
    second.part({ events: [{ ...put(2, 0), value: undefined, encoding: undefined }], next: "2" });
    second.end(problem(410, "compacted"));
    const { version, value, bytes } = (await events.next()).value;
    assert.deepEqual([version, value, bytes], [2, undefined, undefined]);
    await assert.rejects(events.next(), { code: "compacted" });
  });

  test("that is silent is made again on a new connection", async (t) => {
    const { client, nextCall, agents } = await connect(t);
    client.watch({ prefix: "" });
    (await nextCall()).part({ events: [], next: "1" });
    assert.equal((await nextCall()).query.get("since"), "1");
    assert.equal(agents.length, 2);
  });

  test("is refused as a plain call", async (t) => {
    const { client, nextCall, abandoned } = await connect(t);
    const refused = assert.rejects(client.call("GET", "/watch?prefix="), /has several answers/);
    const call = await nextCall();
    call.part({ events: [], next: "1" });
    await refused;
    await eventually(() => abandoned.includes(call.id));
  });
});

test("a snapshot that is cut off starts again", async (t) => {
  const { client, nextCall } = await connect(t);
  const snapshot = client.config.snapshot();
  const first = await nextCall();
  first.part(values({ a: "1" }));
  first.disconnect(1011);
  const second = await nextCall();
  second.part(values({ b: "2" }));
  second.end(success({ ...values({ c: "2" }), token: "t" }));
  const { entries, token } = await snapshot;
  assert.deepEqual([contents(entries), token], [["b2", "c2"], "t"]);
});

describe("a cache of values", { concurrency: true }, () => {
  async function open(t: TestContext) {
    const gateway = await connect(t);
    const opening = gateway.client.cache("config");
    const call = await gateway.nextCall();
    call.part({ ...values({ a: "1", b: "1" }), token: "1", replace: true, completeAfterMs: 0 });
    const cache: Cache<ConfigEntry> = await opening;
    return { ...gateway, call, cache };
  }

  test("drops an update that is cut off, and shows no half of one", async (t) => {
    const { cache, call, nextCall, settled } = await open(t);
    const earlier = cache[Symbol.iterator]();
    call.part(values({ lost: "2" }));
    call.disconnect(1011);
    const second = await nextCall();
    assert.equal(second.query.get("since"), "1");
    second.part(values({ a: "2" }));
    await settled();
    assert.deepEqual(contents(cache), ["a1", "b1"]);
    second.part({ ...values({}), deleted: ["b"], token: "2" });
    await settled();
    assert.deepEqual([contents(cache), contents(earlier)], [["a2"], ["a1", "b1"]]);
  });

  test("wakes nobody for an empty update, and abandons its call when it is closed", async (t) => {
    const { cache, call, settled, abandoned } = await open(t);
    const changes = cache.changes();
    await changes.next();
    const next = changes.next();
    call.part({ ...values({}), token: "2", completeAfterMs: 3_600_000 });
    await settled();
    assert(cache.age >= 0);
    cache.close();
    assert.equal((await next).done, true);
    await eventually(() => abandoned.includes(call.id));
  });

  test("continues when its call ends, but loads anew after a refused credential", async (t) => {
    const { cache, call, nextCall } = await open(t);
    call.end(success({ ...values({}), token: "2" }));
    const second = await nextCall();
    assert.equal(second.query.get("since"), "2");
    second.end(problem(401, "credential-expired"));
    const third = await nextCall();
    assert.equal(third.query.get("since"), null);
    third.part({ ...values({ c: "3" }), token: "3", replace: true });
    await eventually(() => cache.get("c"));
    assert.deepEqual(contents(cache), ["c3"]);
  });

  test("abandons a first load that takes too long", async (t) => {
    const { client, nextCall, abandoned, settled } = await connect(t);
    await settled();
    await assert.rejects(client.cache("config", "", { timeout: 200 }), { code: "unavailable" });
    const { id } = await nextCall();
    await eventually(() => abandoned.includes(id));
  });
});

test("only a confirmation makes a cache of locks younger", async (t) => {
  const { client, nextCall, settled } = await connect(t);
  using cache = await client.cache("lock");
  const call = await nextCall();
  assert.deepEqual([call.query.get("confirm"), call.query.get("since")], ["true", "listed"]);
  await eventually(() => cache.age > 1000);
  call.part({ events: [], next: "1" });
  await settled();
  assert(cache.age > 1000);
  call.part({ events: [], next: "2", completeAfterMs: 3_600_000 });
  await eventually(() => cache.age < 1000);
});
