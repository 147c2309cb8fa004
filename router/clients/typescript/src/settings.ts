import { readFileSync } from "node:fs";
import { hostname } from "node:os";
import type { SecureContextOptions } from "node:tls";
import { readCertificates } from "./certificates.js";
import { splitList, variable } from "./environment.js";
import { messageOf, WardlockError } from "./errors.js";
import { type ClientEvent, queueEvents, type Report } from "./events.js";
import { checkOptions } from "./options.js";
import { proxyFor } from "./proxy.js";
import { checkDuration } from "./time.js";

const DEFAULT_SERVER = "http://127.0.0.1:7400";
const CLIENT_OPTIONS = ["inOrder", "clientId", "ttl", "stopTimeout", "certs", "tls", "tokenFile", "token", "onEvent"];

/** The options of a {@link Wardlock} client. */
export interface ClientOptions {
  /**
   * Tries the gateways in the listed order for each new connection, so that you can put the nearest one first. By
   * default the order is random, which spreads a fleet over the gateways, unless `WARDLOCK_SERVER_ORDER` is `listed`.
   * In both cases a gateway that has just failed goes last.
   */
  inOrder?: boolean;
  /** Others see this as the holder of your locks. By default it is the host name and the process id. */
  clientId?: string;
  /**
   * The time to live of the client's sessions in milliseconds, by default 10,000. The locks of a dead process are free
   * after this time. An outage, or a blocked event loop, of two thirds of it can cost a live process its locks.
   */
  ttl?: number;
  /** The milliseconds for which `close` waits for callbacks that have not settled, by default 10,000. */
  stopTimeout?: number;
  /**
   * A directory with `ca.pem` and, for a client certificate, `client.pem` and `client.key`. It is read for each new
   * connection. The default is `WARDLOCK_CERTS`, or else the CAs that Node.js trusts.
   */
  certs?: string;
  /** Certificates that you have in memory, such as `ca`, `cert` and `key`. They take the place of `certs`. */
  tls?: SecureContextOptions;
  /** A file with a bearer token or JWT, which is read for each new connection. The default is `WARDLOCK_TOKEN_FILE`. */
  tokenFile?: string;
  /** A bearer token or JWT, or a function that is asked for one at each new connection. It replaces `tokenFile`. */
  token?: string | (() => string | Promise<string>);
  /**
   * Gets the client's events, for logs and metrics. It runs in a later turn of the event loop, and an error in it is
   * only a warning. If it falls behind by 10,000 events, further ones are dropped.
   */
  onEvent?: (event: ClientEvent) => unknown;
}

/** A gateway, and the proxy through which the client reaches it. */
export interface Gateway {
  readonly url: URL;
  readonly proxy: URL | undefined;
}

/**
 * The options, checked and completed by the environment and the defaults.
 *
 * Files are read synchronously. They are small, and a new connection must not wait for a busy thread pool.
 */
export class Settings {
  readonly gateways: readonly Gateway[];
  readonly inOrder: boolean;
  readonly clientId: string;
  readonly ttl: number;
  readonly stopTimeout: number;
  readonly report: Report | undefined;
  readonly #options: ClientOptions;

  constructor(addresses: string | readonly string[] | undefined, options: ClientOptions) {
    const given = [addresses ?? []].flat();
    if (given.some((address) => typeof address !== "string")) {
      throw new TypeError("the first argument must be the URL of a gateway, or an array of them");
    }
    const lists = [splitList(given.join()), splitList(variable("WARDLOCK_SERVER"))];
    const urls = (lists.find(({ length }) => length > 0) ?? [DEFAULT_SERVER]).map(parseAddress);
    checkOptions("Wardlock", options, CLIENT_OPTIONS);
    checkDuration("ttl", options.ttl, 1000);
    checkDuration("stopTimeout", options.stopTimeout);
    this.gateways = urls.map((url) => ({ url, proxy: proxyFor(url) }));
    this.inOrder = options.inOrder ?? isListedOrder(variable("WARDLOCK_SERVER_ORDER"));
    this.clientId = options.clientId ?? `${hostname()}:${process.pid}`;
    this.ttl = options.ttl ?? 10_000;
    this.stopTimeout = options.stopTimeout ?? 10_000;
    this.report = options.onEvent ? queueEvents(options.onEvent) : undefined;
    this.#options = {
      ...options,
      certs: options.certs ?? variable("WARDLOCK_CERTS"),
      tokenFile: options.tokenFile ?? variable("WARDLOCK_TOKEN_FILE"),
    };
  }

  readCertificates(): SecureContextOptions {
    const { tls, certs } = this.#options;
    // Without this, OpenSSL trusts no intermediate CA whose root it lacks.
    return { allowPartialTrustChain: true, ...(tls ?? (certs ? readCertificates(certs) : {})) };
  }

  async readToken(): Promise<string | undefined> {
    const { token, tokenFile } = this.#options;
    if (token === undefined && !tokenFile) return undefined;
    try {
      // The function may use the client, so it must not run inside the call that needs the connection.
      const text =
        typeof token === "function"
          ? await Promise.resolve().then(token)
          : (token ?? readFileSync(tokenFile ?? "", "utf8"));
      // This also removes a byte order mark.
      const trimmed = text.trim();
      if (!/^[!-~]+$/.test(trimmed)) throw new Error("it is empty, or is not one word of ASCII");
      return trimmed;
    } catch (cause) {
      throw new WardlockError("unauthenticated", `cannot read the token: ${messageOf(cause)}`, { cause });
    }
  }
}

function isListedOrder(value = "random"): boolean {
  const order = value.toLowerCase();
  if (order !== "random" && order !== "listed") {
    throw new WardlockError("invalid", `WARDLOCK_SERVER_ORDER must be random or listed, not ${JSON.stringify(value)}`);
  }
  return order === "listed";
}

function parseAddress(address: string): URL {
  // The parser would make up for missing slashes, and take the path of a URL without a host for its host.
  const url = /^https?:\/\/[^/\\]/i.test(address) ? URL.parse(address) : null;
  if (url && url.port !== "0" && url.href === url.origin + url.pathname) return url;
  const shown = JSON.stringify(address.replace(/[^/]*@/, "***@"));
  throw new TypeError(`${shown} is not the URL of a gateway, such as https://wl1:7400`);
}
