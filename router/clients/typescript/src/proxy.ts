/**
 * Reaches gateways through the proxy that the environment names.
 *
 * The agents of Node.js do not serve here. They use CONNECT only for HTTPS, although proxies drop the upgrade from a
 * plain request, and they do not tell whether the proxy or the client has to resolve a name.
 *
 * @module
 */

import { type IncomingMessage, request } from "node:http";
import { BlockList, isIP, type Socket } from "node:net";
import { unescape as percentDecode } from "node:querystring";
import { type ConnectionOptions, connect } from "node:tls";
import { splitList, variable } from "./environment.js";
import { messageOf, WardlockError } from "./errors.js";

const LOCAL_HOSTS = ["localhost", "127.0.0.0/8", "::1"];

/** Returns the proxy for a gateway, unless the client is to connect directly. */
export function proxyFor(gateway: URL): URL | undefined {
  const name = gateway.protocol === "https:" ? "HTTPS_PROXY" : "HTTP_PROXY";
  const value = inEitherCase(name);
  const exceptions = [...LOCAL_HOSTS, ...splitList(inEitherCase("NO_PROXY")?.toLowerCase())];
  if (!value || exceptions.some((pattern) => matches(pattern, gateway))) return undefined;
  const proxy = URL.parse(value.includes("://") ? value : `http://${value}`);
  // The message leaves out the value, which may have a password.
  if (proxy?.protocol !== "http:")
    throw new WardlockError("invalid", `${name} must be a URL such as http://proxy:3128`);
  return proxy;
}

/** Returns a URL's host name, or its IP address without brackets. */
export function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, "");
}

/** Connects to a gateway through a proxy, with TLS if its URL asks for that. The tunnel keeps no process alive. */
export async function tunnel(proxy: URL, gateway: URL, tls: ConnectionOptions, signal: AbortSignal): Promise<Socket> {
  const socket = await requestTunnel(proxy, `${gateway.hostname}:${portOf(gateway)}`, signal);
  if (gateway.protocol === "http:") return socket;
  const host = hostOf(gateway);
  try {
    return connect({ servername: isIP(host) ? undefined : host, ...tls, socket, host });
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

function requestTunnel(proxy: URL, target: string, signal: AbortSignal): Promise<Socket> {
  const headers: Record<string, string> = { host: target };
  if (proxy.username) {
    const credentials = Buffer.from(percentDecode(`${proxy.username}:${proxy.password}`));
    headers["proxy-authorization"] = `Basic ${credentials.toString("base64")}`;
  }
  return new Promise((resolve, reject) => {
    const onResponse = ({ statusCode: status = 0 }: IncomingMessage, socket: Socket) => {
      if (status >= 200 && status < 300) return resolve(socket.unref());
      socket.destroy();
      const code = status >= 500 || status === 429 ? "unavailable" : "no-socket";
      reject(new WardlockError(code, `the proxy ${proxy.host} refused a tunnel with status ${status}`));
    };
    const onError = (cause: unknown) =>
      reject(new WardlockError("unavailable", `the proxy ${proxy.host} failed: ${messageOf(cause)}`, { cause }));
    request({
      host: hostOf(proxy),
      port: portOf(proxy),
      method: "CONNECT",
      path: target,
      headers,
      agent: false,
      signal,
    })
      .on("connect", onResponse)
      .on("error", onError)
      .end();
  });
}

function inEitherCase(name: string): string | undefined {
  return variable(name) ?? variable(name.toLowerCase());
}

function portOf(url: URL): string {
  return url.port || (url.protocol === "https:" ? "443" : "80");
}

/** Tells whether an item of `NO_PROXY` covers a gateway. */
function matches(pattern: string, gateway: URL): boolean {
  if (pattern === "*" || pattern === `${gateway.hostname}:${portOf(gateway)}`) return true;
  const host = hostOf(gateway);
  if (isIP(host)) return isInNetwork(host, pattern);
  return host === pattern || host.endsWith(`.${pattern.replace(/^\*?\./, "")}`);
}

/** `network` is an IP address, with or without the length of a prefix. */
function isInNetwork(address: string, network: string): boolean {
  const [base = "", length] = network.replace(/^\[|\]$/g, "").split("/");
  if (isIP(base) !== isIP(address)) return false;
  const [family, bits] = isIP(address) === 4 ? (["ipv4", 32] as const) : (["ipv6", 128] as const);
  const prefix = Number.parseInt(length ?? `${bits}`, 10);
  if (!(prefix >= 0 && prefix <= bits)) return false;
  const list = new BlockList();
  list.addSubnet(base, prefix, family);
  return list.check(address, family);
}
