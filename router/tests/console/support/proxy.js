// A reverse proxy between the browser and a gateway, which can lose responses.

import { once } from "node:events";
import { createServer, request } from "node:http";

export class ReverseProxy {
  /** @type {{path: string, authorization: string | undefined}[]} */
  requests = [];
  /**
   * If it returns true for a call that the gateway has answered, the browser gets 502 instead.
   * @type {(method: string, path: string) => Promise<boolean> | boolean}
   */
  loses = () => false;
  #server;

  /** @param {import("./gateway.js").Gateway} gateway It is served below every prefix of one segment. */
  constructor({ origin }) {
    this.#server = createServer((incoming, outgoing) => {
      const { method = "", url: path = "", headers } = incoming;
      this.requests.push({ path, authorization: headers.authorization });
      const forwarded = request(origin, { method, path: path.replace(/^\/[^/]+/, ""), headers }, async (response) => {
        if (await this.loses(method, path)) response.resume().on("end", () => outgoing.writeHead(502).end());
        else response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers));
      });
      incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
    });
  }

  /**
   * Starts a proxy that ends with the test.
   * @param {import("node:test").TestContext} test
   * @param {import("./gateway.js").Gateway} gateway
   */
  static async start(test, gateway) {
    const proxy = new ReverseProxy(gateway);
    await once(proxy.#server.listen(0, "127.0.0.1"), "listening");
    test.after(() => proxy.#server.close().closeAllConnections());
    return proxy;
  }

  /**
   * The address of a page of the console.
   * @param {string} route
   */
  page(route, prefix = "wardlock") {
    const { port } = /** @type {import("node:net").AddressInfo} */ (this.#server.address());
    return `http://127.0.0.1:${port}/${prefix}/ui/#/${route}`;
  }
}
