// Wrong input, and gateways that are missing or misbehave.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { describe, type TestContext, test } from "node:test";
import { Wardlock } from "wardlock";
import { startCluster } from "wardlock/testing";
import { aborted, eventually, mockGateway, problem, runNode, withClient } from "./support.js";

const ok = { status: 200, body: { version: 1 } };

async function listen(t: TestContext, server: Server): Promise<string> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const answering = (t: TestContext, status: number) =>
  listen(
    t,
    createServer((_, response) => response.writeHead(status).end()),
  );

describe("failures", { concurrency: true }, () => {
  test("wrong arguments are named", async (t) => {
    assert.throws(() => new Wardlock("wl1:7400"), /"wl1:7400" is not the URL of a gateway/);
    assert.throws(() => new Wardlock([7400] as never), /must be the URL of a gateway/);
    const { url, messages } = await mockGateway(t, () => ok);
    assert.throws(() => new Wardlock(url, { ttl: 10 }), /ttl must be a number of milliseconds, at least 1000/);
    const { locks } = new Wardlock(url);
    await assert.rejects(locks.acquire(""), /a name must be a string that is not empty/);
    await assert.rejects(locks.acquire("a", { wait: Number.NaN }), /wait must be a number/);
    await assert.rejects(locks.acquire("a", { lease: 30 }), /lease must be a number of milliseconds, at least 100/);
    // @ts-expect-error The callback is missing.
    await assert.rejects(locks.request("a", {}), /must be a callback/);
    assert.deepEqual(messages, []);
  });

  test("without a gateway a call is unavailable, and the error names each address", async (t) => {
    const hangsUp = await listen(
      t,
      createServer().on("connection", (socket) => socket.destroy()),
    );
    const addresses = [hangsUp, await answering(t, 502)];
    const client = new Wardlock(
      addresses.map((address) => `http://${address}`),
      { inOrder: true },
    );
    await assert.rejects(client.locks.acquire("a"), { code: "unavailable", message: RegExp(addresses.join(".*")) });
  });

  test("a port without a socket or TLS, and missing credentials have their own codes", async (t) => {
    const address = await answering(t, 404);
    const fails = (scheme: string, options: object, code: string, message: RegExp) =>
      assert.rejects(new Wardlock(`${scheme}://${address}`, options).config.get("a"), { code, message });
    await fails("http", {}, "no-socket", /does not pass WebSockets/);
    await fails("https", {}, "tls", /the TLS handshake failed/);
    await fails("https", { certs: "/no/such/directory" }, "tls", /ca\.pem/);
    await fails("http", { tokenFile: "/no/such/file" }, "unauthenticated", /no\/such\/file/);
  });

  test("calls that are ready share a message, up to the gateway's limit", async (t) => {
    const { url, messages } = await mockGateway(t, () => ok);
    await using client = new Wardlock(url);
    await Promise.all(Array.from({ length: 1200 }, () => client.config.get("a")));
    assert.deepEqual(
      messages.map((calls) => calls.length),
      [1000, 200],
    );
  });

  test("a refused token is read again", async (t) => {
    const { url, tokens } = await mockGateway(t, () => (tokens.length > 1 ? ok : problem(401, "credential-expired")));
    await using client = new Wardlock(url, { token: () => `\ufefftoken-${tokens.length}\r\n` });
    await client.config.put("a", 1);
    assert.deepEqual(tokens, ["Bearer token-0", "Bearer token-1"]);
  });

  test("a change without a response keeps its key, and ends as outcome-unknown", async (t) => {
    const controller = new AbortController();
    const { url, messages } = await mockGateway(t, (_, socket) => {
      if (messages.length === 1) socket.terminate();
      if (messages.length === 4) controller.abort();
      return messages.length === 2 ? problem(504, "outcome-unknown") : problem(503, "disk-full");
    });
    await using client = new Wardlock(url);
    await assert.rejects(client.config.put("a", 1, { signal: controller.signal }), { code: "outcome-unknown" });
    const [key, ...repeated] = messages.flat().map((call) => call.key);
    assert(key);
    assert.deepEqual(repeated, [key, key, key]);
    await assert.rejects(client.config.put("a", 1), { code: "disk-full" });
  });

  test("a wait whose retry is over quota is cancelled, because its first attempt may be in the queue", async (t) => {
    const cancelled = new AbortController();
    let attempts = 0;
    const { url } = await mockGateway(t, ({ path, body }) => {
      if (body?.cancel) cancelled.abort();
      if (!path.endsWith("/acquire") || body?.cancel) return { status: 200, body: { sessionId: "1" } };
      return attempts++ === 0 ? problem(504, "outcome-unknown") : problem(429, "over-quota");
    });
    await using client = new Wardlock(url);
    await assert.rejects(client.locks.acquire("a"), { code: "outcome-unknown", message: /over-quota/ });
    await aborted(cancelled.signal);
  });

  test("an event loop that is blocked while the client connects is no outage", async (t) => {
    const { url } = await mockGateway(t, () => ok);
    const code = `const read = client.config.get("a"); Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5500);
      console.log((await read).version);`;
    const { lines, exited } = runNode(t, url, withClient(code));
    assert.deepEqual([await exited, lines], [0, ["1"]]);
  });

  test("a break is not repeated", async (t) => {
    const { url, messages } = await mockGateway(t, () => problem(504, "outcome-unknown"));
    await using client = new Wardlock(url);
    await assert.rejects(client.call("POST", "/locks/a/break", { reason: "test" }), { code: "outcome-unknown" });
    assert.equal(messages.length, 1);
  });

  test("a client without a session leaves a gateway that is silent or cannot serve", async (t) => {
    const silent = await mockGateway(t, (_, socket) => void socket.pause());
    const cutOff = await mockGateway(t, () => problem(503, "unavailable"));
    const working = await mockGateway(t, () => ok);
    const read = async (first: string) => {
      await using client = new Wardlock([first, working.url], { inOrder: true });
      return (await client.config.get("a"))?.version;
    };
    assert.deepEqual(await Promise.all([read(silent.url), read(cutOff.url)]), [1, 1]);
  });

  test("a gateway that answers pings but no keep-alive is replaced", async (t) => {
    const granted = { status: 200, body: { sessionId: "1", lockId: "1", fencingToken: 1 } };
    const deaf = await mockGateway(t, ({ path }) => (path.endsWith("/keepalive") ? undefined : granted));
    const working = await mockGateway(t, () => granted);
    await using client = new Wardlock([deaf.url, working.url], { inOrder: true, ttl: 15_000 });
    await client.locks.acquire("a");
    await eventually(() => working.messages.flat().some(({ path }) => path.endsWith("/keepalive")));
  });

  test("the fixture explains a missing program", async () => {
    await assert.rejects(startCluster({ binary: "/no/such/wardlock" }), /cannot run .* set WARDLOCK_BINARY/);
  });
});
