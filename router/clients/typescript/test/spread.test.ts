// The choice of a gateway, and closes that a gateway has planned.

import assert from "node:assert/strict";
import dns from "node:dns";
import { type TestContext, test } from "node:test";
import { type ClientEvent, type ClientOptions, Wardlock } from "wardlock";
import { eventually, mockGateway, problem, startRelay } from "./support.js";

const ok = { status: 200, body: { version: 1, sessionId: "1", lockId: "1", fencingToken: 7, waitedMs: 0 } };
/** The chance that so many clients all miss one of three addresses is below 10^-10. */
const CLIENTS = 60;

async function readOnce(addresses: string[], options?: ClientOptions): Promise<void> {
  await using client = new Wardlock(addresses, options);
  await client.config.get("a");
}

/** Starts gateways that end a socket at the first read of `break` or `leave`, and tell their number as the version. */
async function startGateways(t: TestContext) {
  const seen = new Set<string>();
  const start = (version: number) =>
    mockGateway(t, ({ path }, socket) => {
      const isNew = !seen.has(path);
      seen.add(path);
      if (isNew && path.includes("break")) return void socket.terminate();
      if (isNew && path.includes("leave")) return void socket.close(1001);
      return { status: 200, body: { ...ok.body, version } };
    });
  const gateways = await Promise.all([0, 1, 2].map(start));
  return { gateways, urls: gateways.map(({ url }) => url) };
}

test("clients spread over the gateways, and name themselves", async (t) => {
  const { gateways, urls } = await startGateways(t);
  for (let count = 0; count < CLIENTS; count++) await readOnce(urls);
  for (const { agents } of gateways) assert.deepEqual(new Set(agents), new Set(["wardlock-typescript"]));
});

test("clients spread over the IP addresses of a host, and leave one that has failed", async (t) => {
  const { url } = await mockGateway(t, () => ok);
  const first = await startRelay(t, url, "127.0.0.2");
  const second = await startRelay(t, url, "127.0.0.3", first.port);
  const addresses = ["127.0.0.2", "127.0.0.3"].map((address) => ({ address, family: 4 }));
  t.mock.method(dns, "lookup", (_host: string, _options: object, done: (...args: unknown[]) => void) =>
    setImmediate(done, null, addresses),
  );
  const name = `http://gateways.test:${first.port}`;
  for (let count = 0; count < CLIENTS; count++) await readOnce([name], { inOrder: true });
  assert(first.connections > 5 && second.connections > 5);

  await using client = new Wardlock(name);
  first.connections = second.connections = 0;
  for (let round = 0; round < 20; round++) {
    await client.config.get("a");
    first.disconnect();
    second.disconnect();
  }
  assert(first.connections >= 10 && second.connections >= 10);
});

test("the variable asks for the listed order, and the option goes before it", async (t) => {
  const { gateways, urls } = await startGateways(t);
  t.after(() => delete process.env.WARDLOCK_SERVER_ORDER);
  process.env.WARDLOCK_SERVER_ORDER = " Listed ";
  for (let count = 0; count < 20; count++) await readOnce(urls);
  process.env.WARDLOCK_SERVER_ORDER = "nearest";
  assert.throws(() => new Wardlock(urls), { code: "invalid", message: /must be random or listed, not "nearest"/ });
  await readOnce(urls, { inOrder: true });
  assert.deepEqual(
    gateways.map(({ agents }) => agents.length),
    [21, 0, 0],
  );
});

test("in the listed order, a client leaves a gateway that has failed and returns after a planned close", async (t) => {
  const { urls } = await startGateways(t);
  await using client = new Wardlock(urls, { inOrder: true });
  const served = [];
  for (const path of ["a", "leave1", "break1", "leave2"]) served.push((await client.config.get(path))?.version);
  assert.deepEqual(served, [0, 0, 1, 0]);
});

test("two gateways that accept sockets but serve nothing do not hide a third", async (t) => {
  const broken = await Promise.all([0, 1].map(() => mockGateway(t, (_, socket) => void socket.terminate())));
  const working = await mockGateway(t, () => ok);
  await readOnce(
    [...broken, working].map(({ url }) => url),
    { inOrder: true },
  );
  assert.deepEqual(
    broken.map(({ agents }) => agents.length),
    [1, 1],
  );
});

test("a planned close is no retry, and an open try gets its result", async (t) => {
  const { gateways, urls } = await startGateways(t);
  const events: ClientEvent["kind"][] = [];
  const client = new Wardlock(urls, { inOrder: true, ttl: 600_000, onEvent: ({ kind }) => events.push(kind) });
  assert.equal((await client.locks.acquire("leave", { wait: 0 })).token, 7);
  await eventually(() => events.includes("waited"));
  assert.deepEqual(events, ["connected", "connected", "waited"]);
  const [first, second] = gateways[0]?.messages.flat().filter(({ path }) => path.endsWith("/acquire")) ?? [];
  assert.deepEqual(second?.body, first?.body);
  await client.close();
});

test("a gateway that closes every socket is not asked in a tight loop", async (t) => {
  const { url, agents } = await mockGateway(t, (_, socket) => {
    setImmediate(() => socket.close(1001));
    return problem(503, "unavailable");
  });
  await using client = new Wardlock(url);
  await assert.rejects(client.config.get("a", { timeout: 1500 }), { code: "unavailable" });
  assert(agents.length <= 12, `${agents.length} sockets`);
});

const MOVE = JSON.stringify([{ id: null, move: true }]);

test("a client that is asked to move keeps its socket until another one is ready", async (t) => {
  let readiness = problem(503, "unavailable");
  const { url, sockets } = await mockGateway(t, ({ path }, socket) =>
    path === "/readyz" ? readiness : { status: 200, body: { version: sockets.indexOf(socket) } },
  );
  const events: ClientEvent["kind"][] = [];
  await using client = new Wardlock(url, { onEvent: ({ kind }) => events.push(kind) });
  const socketInUse = async () => (await client.config.get("a"))?.version;
  const hasClosed = (index: number) => eventually(() => sockets[index]?.readyState === WebSocket.CLOSED);
  await socketInUse();

  sockets[0]?.send(MOVE);
  await hasClosed(1);
  assert.equal(await socketInUse(), 0);

  readiness = ok;
  sockets[0]?.send(MOVE);
  await hasClosed(0);
  assert.equal(await socketInUse(), 2);
  await eventually(() => events.length >= 2);
  assert.deepEqual(events, ["connected", "connected"]);
});

test("a client keeps a socket that refuses calls while no other gateway is ready", async (t) => {
  const current = await mockGateway(t, () => problem(503, "unavailable"));
  const other = await mockGateway(t, () => problem(503, "unavailable"));
  await using client = new Wardlock([current.url, other.url], { inOrder: true });
  await assert.rejects(client.config.get("a"), { code: "unavailable" });
  assert.equal(current.sockets[0]?.readyState, WebSocket.OPEN);
  assert(other.messages.flat().every(({ path }) => path === "/readyz"));
});
