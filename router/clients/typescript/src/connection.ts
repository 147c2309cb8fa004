import type WebSocket from "ws";
import { type Attachments, joinMessage, NO_BYTES, splitMessage } from "./attached.js";
import { BusyMap } from "./busy-map.js";
import { clearInterval, setImmediate, setInterval } from "./time.js";

const MAX_CALLS = 1000;
/** At three bytes for each UTF-16 code unit, this stays below the gateway's limit of 5 MiB for a message. */
const MAX_LENGTH = 2 ** 20;
const HEARTBEAT_INTERVAL = 500;
/** The silent heartbeats until a ping, and until the connection is given up. That leaves a call time for a new one. */
const PROMPT = { ping: 2, drop: 6 };
/** Waits are silent by nature, and a ping queues behind a large message, so both get more time. */
const PATIENT = { ping: 8, drop: 16 };
const LARGE_LENGTH = 2 ** 14;
/** The close code of a gateway that shuts down, or that has drained a socket. */
const GOING_AWAY = 1001;

export interface Listener<Call> {
  /** Gets an answer with its attached bytes. */
  onAnswer(call: Call, answer: Answer, attached: Buffer): void;
  /** Hears that the gateway asks the client to move to a new socket. */
  onMove(): void;
  /** Gets the calls that are in flight, and whether the gateway has closed the socket on purpose. */
  onBreak(inFlight: Call[], goingAway: boolean): void;
}

/** An answer to a call. */
export interface Answer {
  id: number | null;
  status: number;
  body: unknown;
  /** The call stays in flight, and gets further answers. */
  more?: boolean;
  retryAfterMs?: number;
  /** The number of its attached bytes. */
  attached?: number;
  /** This is no answer, but a request to move. */
  move?: boolean;
}

/** Stands in for an answer that makes no sense, so that only its own call is retried. */
const MALFORMED: Answer = {
  id: null,
  status: 504,
  body: { status: 504, code: "outcome-unknown", title: "Malformed answer", detail: "it has no status or no body" },
};

/** One open socket. It sends the calls that are ready in one message, and matches each answer to its call. */
export class Connection<Call> {
  readonly #socket: WebSocket;
  #inFlight = new BusyMap<number, Call>();
  readonly #listener: Listener<Call>;
  readonly #heartbeat: NodeJS.Timeout;
  #outbox: string[] = [];
  #outboxValues: Buffer[] = [];
  #outboxLength = 0;
  #lastId = 0;
  #silentBeats = 0;
  /** The length of all that was sent since the last sign of life. */
  #unanswered = 0;
  #broken = false;

  constructor(socket: WebSocket, listener: Listener<Call>) {
    this.#socket = socket;
    this.#listener = listener;
    this.#heartbeat = setInterval(() => this.#beat(), HEARTBEAT_INTERVAL).unref();
    socket.on("close", (code) => this.drop(code === GOING_AWAY));
    socket.on("pong", () => this.#onLife());
    socket.on("message", (data, isBinary) => this.#read(...splitMessage(data as Buffer, isBinary)));
  }

  /** Sends a call, given as a JSON object without `id`, and returns the id that it gets. */
  send(call: Call, json: string, attached: Attachments | undefined): number {
    const id = ++this.#lastId;
    this.#inFlight.set(id, call);
    this.#write(`{"id":${id},${json.slice(1)}`, attached);
    return id;
  }

  /** Sends an item that gets no answer. */
  tell(item: { drain: true } | { failed: number }): void {
    this.#write(JSON.stringify({ id: ++this.#lastId, ...item }));
  }

  /** Drops the answers to a call. With `abandon`, the gateway also stops working on it. A `late` acquire has failed. */
  forget(id: number, abandon: boolean, late = false): void {
    if (this.#inFlight.delete(id) && abandon) this.#write(`{"id":${id},"abandon":true${late ? ',"late":true' : ""}}`);
  }

  /** Closes the socket at once, and hands back the calls that are in flight. */
  drop(goingAway = false): void {
    if (this.#broken) return;
    this.#broken = true;
    clearInterval(this.#heartbeat);
    this.#socket.close(1000);
    this.#socket.terminate();
    const inFlight = [...this.#inFlight.values()];
    this.#inFlight = new BusyMap();
    this.#listener.onBreak(inFlight, goingAway);
  }

  #read(json: string, bytes: Buffer): void {
    this.#onLife();
    const answers = parseAnswers(json);
    if (answers?.reduce((sum, answer) => sum + (answer?.attached ?? 0), 0) !== bytes.length) {
      this.drop();
      return;
    }
    let end = 0;
    for (const answer of answers) {
      const start = end;
      end += answer?.attached ?? 0;
      if (answer?.move && !this.#broken) this.#listener.onMove();
      const id = answer?.id ?? 0;
      const call = this.#inFlight.get(id);
      if (!call) continue;
      const isSound = answer.status > 0 && answer.body;
      if (!isSound || !answer.more) this.forget(id, answer.more === true);
      this.#listener.onAnswer(call, isSound ? answer : MALFORMED, end > start ? bytes.subarray(start, end) : NO_BYTES);
    }
  }

  #write(item: string, attached?: Attachments): void {
    const length = item.length + (attached?.length ?? 0);
    if (this.#outbox.length === MAX_CALLS || this.#outboxLength + length > MAX_LENGTH) this.flush();
    // All calls of this turn of the event loop travel together.
    if (this.#outbox.push(item) === 1) setImmediate(() => this.flush());
    if (attached) for (const value of attached.values) this.#outboxValues.push(value);
    this.#outboxLength += length;
    if (this.#unanswered === 0) this.#silentBeats = 0;
    this.#unanswered += length;
  }

  /** Writes the calls that are ready, without waiting for the end of this turn of the event loop. */
  flush(): void {
    if (this.#outbox.length > 0 && !this.#broken) {
      this.#socket.send(joinMessage(`[${this.#outbox.join()}]`, this.#outboxValues));
    }
    this.#outbox = [];
    this.#outboxValues = [];
    this.#outboxLength = 0;
  }

  /** Finds a dead peer even when no session sends keep-alives, as in a process that only watches. */
  #beat(): void {
    if (this.#inFlight.size === 0 && this.#unanswered === 0) return;
    const { ping, drop } = this.#unanswered > 0 && this.#unanswered < LARGE_LENGTH ? PROMPT : PATIENT;
    if (++this.#silentBeats >= drop) this.drop();
    else if (this.#silentBeats >= ping) this.#socket.ping();
  }

  #onLife(): void {
    this.#silentBeats = 0;
    this.#unanswered = 0;
  }
}

/** Returns nothing if the text is no JSON array. */
export function parseAnswers(text: string): Answer[] | undefined {
  try {
    const answers = JSON.parse(text);
    return Array.isArray(answers) ? answers : undefined;
  } catch {
    return undefined;
  }
}
