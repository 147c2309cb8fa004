// A value comes back as it was stored.

import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { inspect } from "node:util";
import { type ConfigEntry, type Value, Wardlock } from "wardlock";
import { startCluster } from "wardlock/testing";
import { mockGateway, runNode, sendAnswers, withClient } from "./support.js";

const cluster = await startCluster({ args: ["--shards", "2"] });
const client = new Wardlock(cluster.url);
const { config } = client;
after(() => client.close().then(cluster.close));

const JSON_TYPE = { contentType: "application/json" };

async function read(path: string): Promise<ConfigEntry> {
  return (await config.get(path)) ?? assert.fail(`${path} has no value`);
}

async function storeJson(path: string, text: string): Promise<ConfigEntry> {
  await config.put(path, Buffer.from(text), JSON_TYPE);
  return read(path);
}

async function holds(path: string, value: Value, contentType?: string): Promise<boolean> {
  return (await config.transaction({ compare: [{ path, value, contentType }] })).succeeded;
}

test("a value and its type can be compared and stored again", async () => {
  const texts = [
    '// comment\n{"a":1}',
    '{"a":1,}',
    "\ufeff{}",
    "",
    '"a"',
    "null",
    "1234567890123456789",
    '{"b":1.0,"2":"\\u00e9","pi":3.14159265358979323846}',
  ];
  for (const text of texts) {
    const { value, contentType } = await storeJson("again", text);
    assert(await holds("again", value, contentType), text);
    await config.put("again", value, { contentType });
    const stored = await read("again");
    assert.deepEqual([stored.bytes, stored.contentType], [Buffer.from(text), contentType]);
  }
});

test("white space counts in a comparison with bytes, and not in one with JSON", async () => {
  const { value, bytes } = await storeJson("spaced", '{"max": 5}\n');
  const values = [value, { max: 5 }, bytes, Buffer.from('{"max":5}'), { max: 6 }];
  assert.deepEqual(await Promise.all(values.map((each) => holds("spaced", each))), [true, true, true, false, false]);
});

test("large integers survive a change of the value around them", async () => {
  const text =
    '{"id":1234567890123456789,"__proto__":[-9007199254740993,9007199254740991],"s":"\\"1234567890123456789"}';
  const value = (await storeJson("ids", text)).value as Record<string, bigint | number>;
  assert.equal(value.id, 1234567890123456789n);
  value.zero = -0;
  await config.put("ids", value);
  assert.deepEqual((await read("ids")).bytes, Buffer.from(text.replace(/}$/, ',"zero":-0}')));
});

test("what JSON cannot hold is refused", async () => {
  const cycle: unknown[] = [];
  cycle.push(cycle);
  const misfits = [new Map(), new Set(), new Date(), Number.NaN, 1 / 0, undefined, () => {}, new ArrayBuffer(1), cycle];
  const nested = [...misfits, Buffer.from("a")].flatMap((misfit) => [{ misfit }, [misfit]]);
  const refusal = { name: "TypeError", message: /cannot be stored as JSON/ };
  for (const value of [...misfits, ...nested] as Value[]) {
    await assert.rejects(config.put("misfit", value), refusal);
    await assert.rejects(config.transaction({ success: [{ op: "put", path: "misfit", value }] }), refusal);
  }
  assert.equal(await config.get("misfit"), undefined);
});

test("bytes keep the type of their path, and a string is text", async () => {
  await config.put("typed", [1]);
  await config.put("typed", Buffer.from("[2]"));
  assert.deepEqual((await read("typed")).value, [2]);
  await config.transaction({ success: [{ op: "put", path: "typed", value: Buffer.from("[3]") }] });
  const [result] = (await config.transaction({ success: [{ op: "get", path: "typed" }] })).results;
  assert.deepEqual([result?.value, result?.bytes], [[3], Buffer.from("[3]")]);
  await config.put("typed", "[4]");
  assert.equal((await read("typed")).value, "[4]");
});

test("JSON that is put again loses only the white space between its tokens", async () => {
  await config.put("compact", (await storeJson("compact", '{ "b": 1.0,\n "a": " \\" " }')).value);
  assert.equal(`${(await read("compact")).bytes}`, '{"b":1.0,"a":" \\" "}');
});

test("each value is attached to its own call, as it was when the call was made", async (t) => {
  const { url, messages } = await mockGateway(t, () => ({ status: 200, body: { version: 1 } }));
  await using mocked = new Wardlock(url);
  const reused = Buffer.from("bytes");
  const puts = [reused, "\0ü", "", { a: 1 }].map((value) => mocked.config.put("a", value));
  reused.fill(0);
  await Promise.all(puts);
  assert.deepEqual(
    messages[0]?.map(({ body, bytes }) => [body?.value, `${bytes}`]),
    [
      [[0, 5], "bytes"],
      [[0, 3], "\0ü"],
      [[0, 0], ""],
      [[0, 7], '{"a":1}'],
    ],
  );
});

test("an answer to a call that was given up does not shift the bytes of the others", async (t) => {
  const { url } = await mockGateway(t, ({ id }, socket) => {
    const body = { value: [1, 2], encoding: "attached", contentType: "text/plain" };
    const answer = (id: number, text: string) => ({ id, status: 200, body, bytes: Buffer.from(text) });
    sendAnswers(socket, [answer(id + 1, "late"), answer(id, "-ok-")]);
    return undefined;
  });
  await using mocked = new Wardlock(url);
  assert.equal((await mocked.config.get("a"))?.value, "ok");
});

test("a value that is cut off is an error", async (t) => {
  const body = { value: [0, 5], encoding: "attached", contentType: "text/plain" };
  const { url } = await mockGateway(t, () => ({ status: 200, body, bytes: Buffer.from("cut") }));
  await using mocked = new Wardlock(url);
  await assert.rejects(mocked.config.get("a"), { code: "internal" });
});

test("bytes that were read share their memory with nothing", async () => {
  const stored = [Buffer.of(1), Buffer.alloc(100, 2), Buffer.alloc(300_000, 3)];
  const puts = stored.map((value, index) => ({ op: "put", path: `own/${index}`, value }) as const);
  await config.transaction({ success: puts });
  const { results } = await config.transaction({ success: puts.map(({ path }) => ({ op: "get", path })) });
  const { entries } = await config.snapshot("own/");
  for (const group of [results, [...entries.values()], await Promise.all(puts.map(({ path }) => read(path)))]) {
    const memories = group.map(({ value }) => Buffer.from((value as Buffer).buffer));
    assert.deepEqual(memories, stored);
    for (const memory of memories) memory.fill(0);
    assert.deepEqual(
      group.map(({ bytes }) => Buffer.from((bytes as Buffer).buffer)),
      stored,
    );
  }
});

describe("a small value does not keep a large one of its message in memory", () => {
  const readers = {
    "as a result": `kept.push((await config.transaction({ success: paths.map((path) => ({ op: "get", path })) })).results[0])`,
    "as an entry of a cache": `using cache = await client.cache("config", prefix); kept.push(cache.get(paths[0]))`,
    "in a cache, after the large one is deleted": `const cache = await client.cache("config", prefix);
      await config.delete(paths[1]);
      for await (const { size } of cache.changes()) if (size === 1) break;
      kept.push(cache)`,
  };
  for (const [name, reader] of Object.entries(readers)) {
    test(name, async (t) => {
      const code = `const { config } = client;
        const kept = [];
        while (kept.length < 10) {
          const prefix = crypto.randomUUID();
          const paths = [prefix + "/1", prefix + "/2"];
          await Promise.all([config.put(paths[0], Uint8Array.of(1)), config.put(paths[1], Buffer.alloc(500_000))]);
          ${reader};
        }
        await config.get("other");
        gc();
        gc();
        console.log(process.memoryUsage().arrayBuffers, kept.length);`;
      const { lines, exited } = runNode(t, cluster.url, ["--expose-gc", ...withClient(code)]);
      await exited;
      assert(Number.parseInt(lines[0] ?? "", 10) < 3_000_000, lines[0]);
    });
  }
});

test("a raw call gets its value in the document", async () => {
  await config.put("raw", { a: 1 });
  assert.deepEqual((await client.call<{ value: Value }>("GET", "/config/raw")).value, { a: 1 });
});

test("a watch from a snapshot gets a large value whole", async () => {
  await config.put("whole/small", 1);
  const { entries, token } = await config.snapshot("whole/");
  assert.deepEqual([...entries.keys()], ["whole/small"]);
  const large = "x".repeat(2 ** 20);
  await config.put("whole/large", large);
  const events = client.watch({ prefix: "whole/", since: token })[Symbol.asyncIterator]();
  assert.equal((await events.next()).value.value, large);
  await events.return?.();
  assert.deepEqual((await config.list("whole/")).items, [
    { path: "whole/large", version: 1, contentType: "text/plain; charset=utf-8" },
    { path: "whole/small", version: 1, ...JSON_TYPE },
  ]);
});

test("no caller changes a cache for the others", async () => {
  await config.put("shared/json", { list: [1] });
  await config.put("shared/bytes", Uint8Array.of(1));
  await storeJson("shared/deep", `${"[".repeat(100_000)}1234567890123456789${"]".repeat(100_000)}`);
  await using _lock = await client.locks.acquire("shared/lock");
  await using _instance = await client.services.register("shared/web", "1", { address: "10.0.0.7", port: 80 });
  using values = await client.cache("config", "shared/");
  using locks = await client.cache("lock", "shared/");
  using services = await client.cache("service", "shared/");

  const json = values.get("shared/json");
  const shared = [
    json,
    Object(json?.value).list,
    Object(values.get("shared/deep")?.value)[0],
    locks.get("shared/lock")?.holders[0],
    services.get("shared/web")?.[0]?.metadata,
  ];
  for (const part of shared) assert.throws(() => Object.assign(part, { changed: true }), /not extensible/);
  const binary = values.get("shared/bytes") ?? assert.fail();
  (binary.value as Uint8Array).fill(0);
  binary.bytes.fill(0);
  assert.deepEqual([binary.value, binary.bytes], [Buffer.of(1), Buffer.of(1)]);
  assert.match(inspect(json), /list: \[ 1 \]/);
});
