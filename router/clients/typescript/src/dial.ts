import type { IncomingMessage } from "node:http";
import { json } from "node:stream/consumers";
import WebSocket from "ws";
import { abortable } from "./abort.js";
import { fromProblem, messageOf, type Problem, WardlockError } from "./errors.js";
import type { Settings } from "./settings.js";

/** Matches the error codes of Node.js and OpenSSL for a failed TLS handshake. */
const TLS_ERROR = /CERT|SSL|TLS|SIGNATURE|EPROTO|INVALID_CA|INVALID_PURPOSE/;

/**
 * Opens the socket of a gateway, with freshly read credentials. The socket does not keep the process alive.
 *
 * @throws WardlockError with the code `unavailable` if a retry may help, and otherwise with the cause.
 */
export async function dial(gateway: URL, settings: Settings, signal: AbortSignal): Promise<WebSocket> {
  let socket: WebSocket | undefined;
  try {
    const token = await abortable(settings.readToken(), signal);
    const tls = gateway.protocol === "https:" ? await abortable(settings.readCertificates(), signal) : {};
    const path = gateway.pathname.replace(/(\/api\/v1)?\/*$/, "");
    socket = new WebSocket(`${gateway.origin.replace("http", "ws")}${path}/api/v1/socket`, {
      ...tls,
      headers: token ? { authorization: `Bearer ${token}` } : {},
      perMessageDeflate: false,
    });
    await abortable(handshake(socket), signal);
    return socket;
  } catch (cause) {
    socket?.terminate();
    if (cause instanceof WardlockError) throw cause;
    if (signal.aborted) throw new WardlockError("unavailable", "the gateway did not respond in time");
    if (TLS_ERROR.test((cause as NodeJS.ErrnoException).code ?? "")) {
      // The message of an error from OpenSSL buries its reason in codes and file names.
      const reason = messageOf(cause).replace(/^.*SSL routines:[^:]*:([^:]+).*$/s, "$1");
      throw new WardlockError("tls", `the TLS handshake failed: ${reason}`, { cause });
    }
    throw new WardlockError("unavailable", messageOf(cause), { cause });
  }
}

function handshake(socket: WebSocket): Promise<void> {
  return new Promise((resolve, reject) => {
    // This listener stays, because an error without one ends the process. A `close` event follows each error.
    socket.on("error", reject);
    socket.once("unexpected-response", (_, response) => refusal(response).then(reject));
    socket.once("upgrade", (response) => response.socket.unref());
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
  const advice = "the gateway is older than Wardlock 0.2.0, or a proxy does not pass WebSockets";
  return new WardlockError("no-socket", `there is no socket (status ${status}): ${advice}`);
}
