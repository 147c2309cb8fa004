import dns, { type LookupAddress } from "node:dns";
import type { IncomingMessage } from "node:http";
import type { LookupFunction, Socket } from "node:net";
import { json } from "node:stream/consumers";
import type { SecureContextOptions } from "node:tls";
import WebSocket from "ws";
import { abortable, onAbort } from "./abort.js";
import { fromProblem, messageOf, type Problem, WardlockError } from "./errors.js";
import { hostOf, tunnel } from "./proxy.js";
import type { Gateway, Settings } from "./settings.js";
import { type Spread, shuffled } from "./spread.js";
import { clearInterval, setInterval, sleep } from "./time.js";

/** Matches the error codes of Node.js and OpenSSL for a failed TLS handshake. */
const TLS_ERROR = /CERT|SSL|TLS|SIGNATURE|EPROTO|INVALID_CA|INVALID_PURPOSE/;
/** The time that an IP address gets before the next one is tried beside it, and a lookup before the last one is used. */
const FALLBACK_DELAY = 250;
/** The time limit of a connection attempt is counted in steps, so that a blocked event loop uses up only one. */
const TIMEOUT_STEPS = 8;
/** The gateway knows by these that this client survives a planned close, and that it moves when it is asked to. */
const HEADERS = { "user-agent": "wardlock-typescript", "wardlock-features": "move" };

/** An open socket. */
export interface Dialed {
  readonly socket: WebSocket;
  readonly dialer: Dialer;
  /** The IP address of the gateway, or the address of the proxy. */
  readonly address: string;
}

/** One way to reach a gateway. */
interface Route {
  readonly address: string;
  /** The options for `ws`. */
  readonly options: object;
}

/** Opens sockets to one URL, whose host may have several IP addresses. */
export class Dialer {
  readonly url: URL;
  readonly #proxy: URL | undefined;
  readonly #settings: Settings;
  readonly #spread: Spread;
  #addresses: LookupAddress[] = [];
  #lookup: Promise<void> | undefined;
  #lastTried = "";

  constructor({ url, proxy }: Gateway, settings: Settings, spread: Spread) {
    this.url = url;
    this.#proxy = proxy;
    this.#settings = settings;
    this.#spread = spread;
  }

  /** Puts this gateway and one of its IP addresses behind the others, by default the one that was tried last. */
  onFailure(address = this.#lastTried): void {
    this.#spread.onFailure(this.url.href, address);
  }

  /**
   * Opens a socket with freshly read credentials. It does not keep the process alive.
   *
   * @throws WardlockError with the code `unavailable` if a retry may help, and otherwise with the cause.
   */
  async dial(timeout: number, signal: AbortSignal): Promise<Dialed> {
    const dialing = new AbortController();
    let steps = 0;
    const timer = setInterval(() => ++steps === TIMEOUT_STEPS && dialing.abort(), timeout / TIMEOUT_STEPS).unref();
    const unsubscribe = onAbort(signal, () => dialing.abort());
    try {
      return await this.#race(dialing.signal);
    } finally {
      clearInterval(timer);
      unsubscribe();
    }
  }

  /** Tries the routes one after another, without ending the earlier attempts. */
  async #race(signal: AbortSignal): Promise<Dialed> {
    const sockets: WebSocket[] = [];
    let winner: Dialed | undefined;
    try {
      const token = await abortable(this.#settings.readToken(), signal);
      const tls = this.url.protocol === "https:" ? this.#settings.readCertificates() : {};
      const path = this.url.pathname.replace(/(\/api\/v1)?\/*$/, "");
      const headers: Record<string, string> = { ...HEADERS };
      if (token) headers.authorization = `Bearer ${token}`;
      const attempts: Promise<void>[] = [];
      for (const { address, options: route } of await abortable(this.#routes(tls, signal), signal)) {
        // The substitute for `ws` in Bun takes the certificates as `tls`.
        const options = { ...tls, tls, headers, perMessageDeflate: false, ...route };
        const socket = new WebSocket(`${this.url.origin.replace("http", "ws")}${path}/api/v1/socket`, options);
        const attempt = handshake(socket).then(() => {
          winner ??= { socket, dialer: this, address };
        });
        sockets.push(socket);
        attempts.push(attempt);
        this.#lastTried = address;
        await abortable(
          Promise.race([attempt, Promise.any(attempts), sleep(FALLBACK_DELAY)]).catch(() => {}),
          signal,
        );
        if (winner) break;
      }
      await abortable(Promise.any(attempts), signal);
      return winner as Dialed;
    } catch (error) {
      winner = undefined;
      if (signal.aborted) throw new WardlockError("unavailable", "the gateway did not respond in time");
      const errors = (error instanceof AggregateError ? error.errors : [error]).map(classify);
      // A gateway that refuses says more than an address at which nothing listens, such as `::1` of `localhost`.
      throw errors.find(({ code }) => code !== "unavailable") ?? errors[0];
    } finally {
      for (const socket of sockets) if (socket !== winner?.socket) socket.terminate();
    }
  }

  async #routes(tls: SecureContextOptions, signal: AbortSignal): Promise<Route[]> {
    const proxy = this.#proxy;
    if (!proxy)
      return (await this.#resolve()).map((ip) => ({ address: ip.address, options: { lookup: resolveTo(ip) } }));
    const createConnection = (_: unknown, done: (error: unknown, socket?: Socket) => void) =>
      void tunnel(proxy, this.url, tls, signal).then((socket) => done(null, socket), done);
    return [{ address: proxy.host, options: { createConnection } }];
  }

  /** Returns the host's addresses. Their order is random, except that those which have failed go last. */
  async #resolve(): Promise<LookupAddress[]> {
    this.#lookup ??= new Promise<void>((resolve, reject) => {
      dns.lookup(hostOf(this.url), { all: true }, (error, addresses) => {
        if (error) return reject(error);
        this.#addresses = addresses;
        resolve();
      });
    }).finally(() => {
      this.#lookup = undefined;
    });
    // A lookup needs the name server and a free thread of the pool. Held locks must depend on neither.
    if (this.#addresses.length > 0) await Promise.race([this.#lookup.catch(() => {}), sleep(FALLBACK_DELAY)]);
    else await this.#lookup;
    return this.#spread.order(shuffled(this.#addresses), ({ address }) => address);
  }
}

/** The answer is asynchronous, because a socket that fails at once would have no listener for its error yet. */
function resolveTo(target: LookupAddress): LookupFunction {
  return (_, { all }, callback) =>
    void Promise.resolve().then(() => (all ? callback(null, [target]) : callback(null, target.address, target.family)));
}

function classify(cause: unknown): WardlockError {
  if (cause instanceof WardlockError) return cause;
  if (!TLS_ERROR.test((cause as NodeJS.ErrnoException).code ?? "")) {
    return new WardlockError("unavailable", messageOf(cause), { cause });
  }
  // The message of an error from OpenSSL buries its reason in codes and file names.
  const reason = messageOf(cause).replace(/^.*SSL routines:[^:]*:([^:]+).*$/s, "$1");
  return new WardlockError("tls", `the TLS handshake failed: ${reason}`, { cause });
}

function handshake(socket: WebSocket): Promise<void> {
  return new Promise((resolve, reject) => {
    // This listener stays, because an error without one ends the process. A `close` event follows each error.
    socket.on("error", reject);
    socket.once("unexpected-response", (_, response) => refusal(response).then(reject));
    // The substitute for `ws` that Bun has built in shows no socket.
    socket.once("upgrade", (response) => response.socket?.unref());
    socket.once("open", resolve);
  });
}

async function refusal(response: IncomingMessage): Promise<WardlockError> {
  const status = response.statusCode ?? 0;
  const problem = (await json(response).catch(() => undefined)) as Problem | undefined;
  if (status >= 500 || status === 429) {
    return new WardlockError("unavailable", problem?.detail ?? `status ${status}`);
  }
  if (status === 401 || status === 403) {
    const code = status === 401 ? "unauthenticated" : "access-denied";
    return problem?.code ? fromProblem(problem) : new WardlockError(code, `a proxy refused with status ${status}`);
  }
  const advice = "either the address is not a Wardlock gateway, or a proxy does not pass WebSockets";
  return new WardlockError("no-socket", `there is no socket (status ${status}): ${advice}`);
}
