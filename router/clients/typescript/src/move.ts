/**
 * The search for a better socket, while the current one keeps working (rule 4).
 *
 * If it fails, nothing else happens: it causes no warning and no event, and puts no address behind the others.
 *
 * @module
 */

import { on } from "node:events";
import type WebSocket from "ws";
import { parseAnswers } from "./connection.js";
import type { Dialed, Dialer } from "./dial.js";
import { afterReading } from "./time.js";

const SEARCH_TIMEOUT = 5000;
/** A spare takes a place at its gateway, so it is closed if the current socket does not end. */
const MAX_UNUSED = 10_000;

export class Move {
  readonly #ending = new AbortController();
  #stopTimer = afterReading(SEARCH_TIMEOUT, () => this.end(), { background: true });
  #spare: Dialed | undefined;

  get isOver(): boolean {
    return this.#ending.signal.aborted;
  }

  get hasSpare(): boolean {
    return this.#spare !== undefined;
  }

  /** Opens a spare socket to the first of these gateways that is ready to serve. Tells whether there is one. */
  async search(dialers: Dialer[], dialTimeout: number): Promise<boolean> {
    const { signal } = this.#ending;
    for (const dialer of dialers) {
      const dialed = await dialer.dial(dialTimeout, signal).catch(() => undefined);
      if (dialed && (await isReady(dialed.socket, signal).catch(() => false)) && !this.isOver) {
        this.#spare = dialed;
        this.#stopTimer();
        this.#stopTimer = afterReading(MAX_UNUSED, () => this.end(), { background: true });
        return true;
      }
      dialed?.socket.terminate();
      if (this.isOver) break;
    }
    this.end();
    return false;
  }

  /** Ends the move, and returns the spare if that is still open. */
  take(): Dialed | undefined {
    const spare = this.#spare;
    this.#spare = undefined;
    this.end();
    return spare && spare.socket.readyState === spare.socket.OPEN ? spare : undefined;
  }

  end(): void {
    this.#stopTimer();
    this.#ending.abort();
    this.#spare?.socket.terminate();
    this.#spare = undefined;
  }
}

/** A gateway also accepts sockets while it stops, or is cut off from the cluster. */
async function isReady(socket: WebSocket, signal: AbortSignal): Promise<boolean> {
  const messages = on(socket, "message", { signal, close: ["close"] });
  socket.send(JSON.stringify([{ id: 0, method: "GET", path: "/readyz" }]));
  for await (const [message] of messages) {
    const answer = parseAnswers(String(message))?.find((each) => each?.id === 0);
    if (answer) return answer.status === 200;
  }
  return false;
}
