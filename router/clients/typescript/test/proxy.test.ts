// Gateways behind a proxy. The shared suite checks the other settings.

import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import { createServer } from "node:http";
import { type AddressInfo, connect } from "node:net";
import { type TestContext, test } from "node:test";
import { Wardlock } from "wardlock";
import { mockGateway, runNode, withClient } from "./support.js";

/** Starts a gateway named `wl.example.test`, and a proxy that knows that name. */
async function startProxy(t: TestContext) {
  const port = Number(new URL((await mockGateway(t, () => ({ status: 200, body: {} }))).url).port);
  const targets: (string | undefined)[] = [];
  const server = createServer().on("connect", ({ url, headers }, near) => {
    targets.push(url);
    near.on("error", () => {});
    if (headers["proxy-authorization"] !== `Basic ${btoa("me:p@ss")}`) return void near.end("HTTP/1.1 407 No\r\n\r\n");
    near.write("HTTP/1.1 200 OK\r\n\r\n");
    near.pipe(connect(port, "127.0.0.1").on("error", () => {})).pipe(near);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const environment = process.env;
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  process.env = { HTTP_PROXY: `me:p%40ss@${address}` };
  t.after(() => {
    process.env = environment;
    server.close();
  });
  return { address, port, targets, url: `http://wl.example.test:${port}` };
}

async function read(url: string): Promise<void> {
  await using client = new Wardlock(url);
  await client.config.get("a");
}

test("a tunnel carries the calls, and does not keep an idle process alive", async (t) => {
  const { url, port, targets } = await startProxy(t);
  assert.equal(await runNode(t, url, withClient('await client.config.get("a");')).exited, 0);
  assert.deepEqual(targets, [`wl.example.test:${port}`]);
});

test("a proxy that refuses, or that is no HTTP proxy, is named", async (t) => {
  const { url, address } = await startProxy(t);
  process.env.HTTP_PROXY = `http://${address}`;
  await assert.rejects(read(url), { code: "no-socket", message: /the proxy .* status 407/ });
  process.env.HTTP_PROXY = `socks5://${address}`;
  await assert.rejects(read(url), { code: "invalid", message: /HTTP_PROXY/ });
});

test("NO_PROXY takes names, ports and networks, and loopback needs no entry", async (t) => {
  const { port, targets } = await startProxy(t);
  t.mock.method(dns, "lookup", (_host: string, _options: object, done: (...args: unknown[]) => void) =>
    setImmediate(done, null, [{ address: "127.0.0.1", family: 4 }]),
  );
  const isDirect = async (host: string, exceptions: string) => {
    process.env.no_proxy = exceptions;
    targets.length = 0;
    await read(`http://${host}:${port}`);
    return targets.length === 0;
  };
  for (const exceptions of ["*", "a, Example.TEST,", ".example.test", "*.example.test", `wl.example.test:${port}`]) {
    assert(await isDirect("wl.example.test", exceptions), exceptions);
  }
  for (const exceptions of ["", "ample.test", ".wl.example.test", "wl.example.test:1", "10.0.0.0/99"]) {
    assert(!(await isDirect("wl.example.test", exceptions)), exceptions);
  }
  for (const host of ["localhost", "wl.localhost", "127.0.0.1"]) assert(await isDirect(host, ""), host);
  // An address is matched as the client is created, and only a proxy in use is checked.
  Object.assign(process.env, { HTTP_PROXY: "socks5://unusable", no_proxy: "192.0.2.0/25,2001:db8::1" });
  for (const host of ["192.0.2.127", "[2001:db8::1]"]) await new Wardlock(`http://${host}`).close();
  assert.throws(() => new Wardlock("http://192.0.2.128"), { code: "invalid" });
});
