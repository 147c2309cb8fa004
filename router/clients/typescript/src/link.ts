/**
 * Keeps a socket to some gateway open for as long as there are calls (rule 4).
 *
 * A socket that works is given up only when a better one is open.
 *
 * @module
 */

import { type Answer, Connection } from "./connection.js";
import { type Dialed, Dialer } from "./dial.js";
import { hasCode, messageOf, WardlockError } from "./errors.js";
import { Move } from "./move.js";
import type { Settings } from "./settings.js";
import { Spread, shuffled } from "./spread.js";
import { backoff, now, sleep } from "./time.js";

const MAX_DIAL_BACKOFF = 500;
/** A gateway that is slow to accept a socket gets this long from the second round on. */
const PATIENT_DIAL_TIMEOUT = 5000;
/** A gateway that closes a younger socket, without having served a call on it, may be closing every socket. */
const MIN_SOCKET_AGE = 1000;
/** The minimum time between two searches for a gateway that serves. */
const ESCAPE_INTERVAL = 5000;
/** The failures of this many milliseconds are reported together. */
const REPORT_DELAY = 250;
const MAX_REPORTED = 1_000_000;

/** The owner of the calls that a link carries. */
export interface Caller<Call> {
  hasCalls(): boolean;
  onConnected(): void;
  /** All gateways have failed in this round, which counts from 0. */
  onDialFailure(failure: WardlockError, round: number): void;
  onAnswer(call: Call, answer: Answer, attached: Buffer): void;
  onBreak(inFlight: Call[], isPlanned: boolean): void;
}

export class Link<Call> {
  connection: Connection<Call> | undefined;
  /** The time at which the latest connection was made. */
  connectedAt: number | undefined;
  /** The reason why the last attempt to connect has failed. */
  failure: WardlockError | undefined;

  readonly #settings: Settings;
  readonly #caller: Caller<Call>;
  readonly #spread = new Spread();
  readonly #dialers: Dialer[];
  readonly #closing = new AbortController();
  #dialer: Dialer | undefined;
  #move: Move | undefined;
  #escapedAt = Number.NEGATIVE_INFINITY;
  #connecting = false;
  /** Whether a call was served on the current connection. */
  #hasServed = false;
  /** The number of sockets in a row that a gateway has closed on purpose before they were of any use. */
  #earlyCloses = 0;
  /** The delay before the next connection. */
  #reconnectDelay = 0;
  #unreported = 0;

  constructor(settings: Settings, caller: Caller<Call>) {
    this.#settings = settings;
    this.#caller = caller;
    this.#dialers = settings.gateways.map((gateway) => new Dialer(gateway, settings, this.#spread));
  }

  /** Tries the gateways in turn, until one accepts a socket or no call is left. */
  async connect(): Promise<void> {
    if (this.#connecting) return;
    this.#connecting = true;
    if (this.#reconnectDelay > 0) await sleep(this.#reconnectDelay);
    let dialed: Dialed | undefined;
    for (let round = 0; !dialed && this.#caller.hasCalls(); round++) {
      const result = await this.#dialEach(round);
      if (result instanceof WardlockError) {
        this.failure = result;
        this.#caller.onDialFailure(result, round);
        await sleep(backoff(round, MAX_DIAL_BACKOFF));
      } else dialed = result;
    }
    this.#connecting = false;
    if (dialed) this.#use(dialed);
  }

  /** Leaves a gateway that has just refused a call, if another one is ready. Otherwise it looks for one. */
  escape(): void {
    const { connection } = this;
    // Right after a refusal the call is not in flight, so its outcome stays known. The other answers are read first.
    if (this.#move?.hasSpare) void Promise.resolve().then(() => connection?.drop());
    else if (now() - this.#escapedAt >= ESCAPE_INTERVAL) {
      this.#escapedAt = now();
      void this.#findSpare(this.#inTurn().filter((dialer) => dialer !== this.#dialer));
    }
  }

  /** Adds an acquire that has failed, and that no gateway has seen fail, to the gateway's metrics. */
  reportFailure(): void {
    if (this.#unreported++ === 0) void sleep(REPORT_DELAY).then(() => this.#sendReport());
  }

  close(): void {
    this.#closing.abort();
    this.#move?.end();
    this.#sendReport();
    this.connection?.flush();
    this.connection?.drop();
  }

  /** Connects to the first gateway that works, or returns an error with the failure of each. */
  async #dialEach(round: number): Promise<Dialed | WardlockError> {
    const timeout = round === 0 ? this.#dialTimeout : PATIENT_DIAL_TIMEOUT;
    const errors: WardlockError[] = [];
    const messages: string[] = [];
    for (const dialer of this.#inTurn()) {
      if (!this.#caller.hasCalls()) break;
      try {
        return await dialer.dial(timeout, this.#closing.signal);
      } catch (error) {
        dialer.onFailure();
        errors.push(error as WardlockError);
        messages.push(`${dialer.url.origin}: ${messageOf(error)}`);
      }
    }
    // While one gateway is merely down, a retry may succeed.
    const cause = errors.find((error) => hasCode(error, "unavailable")) ?? errors[0];
    const message = `cannot connect to ${messages.join("; ")}`;
    return new WardlockError(cause?.code ?? "unavailable", message, { cause, problem: cause?.problem });
  }

  /** A silent gateway must not use up the sessions' time. */
  get #dialTimeout(): number {
    return Math.min(Math.max(this.#settings.ttl / 6, 1000), 2000);
  }

  #inTurn(): Dialer[] {
    return this.#spread.order(this.#settings.inOrder ? this.#dialers : shuffled(this.#dialers), ({ url }) => url.href);
  }

  #use(dialed: Dialed): void {
    this.connection = new Connection<Call>(dialed.socket, {
      onAnswer: (call, answer, attached) => this.#onAnswer(call, answer, attached),
      onMove: () => void this.#onMove(),
      onBreak: (inFlight, goingAway) => this.#onBreak(dialed, inFlight, goingAway),
    });
    this.connectedAt = now();
    this.failure = undefined;
    this.#dialer = dialed.dialer;
    this.#hasServed = false;
    this.#settings.report?.({ kind: "connected", address: dialed.dialer.url.origin });
    this.#sendReport();
    this.#caller.onConnected();
  }

  async #onMove(): Promise<void> {
    const { connection } = this;
    if (await this.#findSpare(this.#inTurn())) connection?.tell({ drain: true });
  }

  async #findSpare(dialers: Dialer[]): Promise<boolean> {
    if (!this.connection || this.#move?.isOver === false) return false;
    this.#move = new Move();
    return this.#move.search(dialers, this.#dialTimeout);
  }

  #onAnswer(call: Call, answer: Answer, attached: Buffer): void {
    // A refusal such as "held" is service, too.
    if (!this.#hasServed && answer.status < 500 && answer.status !== 401) {
      this.#hasServed = true;
      this.#spread.onServed();
    }
    this.#caller.onAnswer(call, answer, attached);
  }

  #onBreak({ dialer, address }: Dialed, inFlight: Call[], goingAway: boolean): void {
    const spare = this.#move?.take();
    this.connection = undefined;
    const isEarly = goingAway && !spare && !this.#hasServed && now() - (this.connectedAt ?? 0) < MIN_SOCKET_AGE;
    this.#earlyCloses = isEarly ? this.#earlyCloses + 1 : 0;
    const isPlanned = goingAway && this.#earlyCloses <= 1;
    // The delay spreads out the clients of a gateway that has died, and slows a loop if each connection breaks at once.
    this.#reconnectDelay = isPlanned ? 0 : backoff(this.#earlyCloses, MAX_DIAL_BACKOFF);
    if (!isPlanned) dialer.onFailure(address);
    // The calls that are handed back ask for a connection, which the spare already is.
    this.#connecting = spare !== undefined;
    this.#caller.onBreak(inFlight, isPlanned);
    if (!spare) return;
    this.#connecting = false;
    this.#use(spare);
  }

  #sendReport(): void {
    while (this.connection && this.#unreported > 0) {
      const failed = Math.min(this.#unreported, MAX_REPORTED);
      this.connection.tell({ failed });
      this.#unreported -= failed;
    }
  }
}
