/**
 * Carries calls to some gateway, and retries them until they are answered or must be given up (rules 4 and 5).
 *
 * A call is serialized once, so each retry is the same request. Only a stream continues where it was. A call's timer is
 * all that keeps the process alive: sockets and pauses never do, so an idle client lets the process exit.
 *
 * The gateway limits the calls in flight on a socket. Beyond the client's share of that, short calls queue, and those
 * that may wait go over a further socket, because they could hold up a queue for ever.
 *
 * @module
 */

import { randomUUID } from "node:crypto";
import { onAbort } from "./abort.js";
import type { Attachments } from "./attached.js";
import { type Answer, Connection } from "./connection.js";
import { Dialer } from "./dial.js";
import type { Ending } from "./ending.js";
import { fromProblem, hasCode, messageOf, type Problem, WardlockError } from "./errors.js";
import type { Settings } from "./settings.js";
import { Spread, shuffled } from "./spread.js";
import { MAX_SILENCE, type Stream } from "./stream.js";
import {
  afterReading,
  backoff,
  checkDuration,
  clearInterval,
  keepingProcess,
  now,
  randomBetween,
  setInterval,
  sleep,
} from "./time.js";
import { Window } from "./window.js";

/** A call that has changed nothing is given up after this long without service. */
export const GIVE_UP = 5000;
export const DEFAULT_TIMEOUT = 30_000;
/** The time for which a change with a key is sent again: half of the time for which the cluster knows the key. */
const RESEND_LIMIT = 300_000;
/** The budget of retries after "overloaded", which would otherwise multiply the load, and the time to earn one more. */
const RETRY_BURST = 10_000;
const RETRY_INTERVAL = 5;
const MAX_CALL_BYTES = 5 * 2 ** 20 - 64;
/** The gateway counts this for each call beside its size, and allows 64 MiB on a socket. */
const CALL_OVERHEAD_BYTES = 4096;
const MAX_SHORT_BYTES = 6 * 2 ** 20;
const MAX_WAITING_BYTES = 32 * 2 ** 20;
/** About 250 waits, and as many releases and cancels, are sent ahead of the cluster's answers. */
const MAX_BURST_BYTES = 2 ** 20;
/** The time limit of a connection attempt is counted in steps, so that a blocked event loop uses up only one. */
const DIAL_TIMEOUT_STEPS = 8;
const MAX_DIAL_BACKOFF = 500;
/** A gateway that closes a younger socket, without having served a call on it, may be closing every socket. */
const MIN_SOCKET_AGE = 1000;

export type Method = "GET" | "POST" | "PUT" | "DELETE";

/** The limits of one call. */
export interface CallOptions {
  /** Ends the call early. */
  signal?: AbortSignal;
  /** The maximum time for the call and its retries in milliseconds, by default 30,000. */
  timeout?: number;
}

export interface Request extends CallOptions {
  method: Method;
  path: string;
  /** A string is the body's JSON. */
  body?: object | string;
  attached?: Attachments;
  key?: string;
  /** Gets all answers of a call that has several. The call resolves with the last. */
  stream?: Stream;
  /**
   * By default a `GET` is `harmless`, and any other call is a `change`.
   *
   * - `harmless` is given up after 5 s without service, because it does not matter whether it was applied.
   * - `change` is given up like that only if no attempt can have been applied.
   * - `once` is a change that the API cannot recognize when it comes again, so it is not retried after such an attempt.
   * - `persistent` is retried until its timeout or a signal ends it.
   */
  retry?: "harmless" | "change" | "once" | "persistent";
  /** The gateway may hold the call, so a late response does not mean that there was no service. */
  waits?: boolean;
  /** The connection is replaced if an attempt has no answer for this long. */
  maxSilence?: number;
  /** The call never queues behind others. */
  urgent?: boolean;
  /** The call does not keep the process alive. */
  background?: boolean;
  /** The call keeps a session alive or finishes earlier work, and so outlives `close`. */
  ending?: boolean;
}

export interface Reply<T> {
  body: T;
  /** The bytes that are attached to the answer. */
  attached: Buffer;
  /** No attempt was sent before this time. */
  firstSentAt: number;
  /** The attempt that was answered was not sent before this time. */
  sentAt: number;
}

interface Call {
  readonly request: Request;
  readonly retry: NonNullable<Request["retry"]>;
  readonly json: string;
  readonly sessionId: string | undefined;
  readonly bytes: number;
  readonly deadline: number;
  readonly resolve: (reply: Reply<unknown>) => void;
  readonly reject: (error: unknown) => void;
  /** The id of the attempt that is in flight on the current connection. */
  id?: number;
  firstSentAt?: number;
  sentAt: number;
  /** The latest attempt of a stream has had an answer. */
  hasAnswer?: boolean;
  /** Stops the timer of the deadline. */
  stopTimeout?: () => void;
  /** Limits the silence of an attempt, or ends the pause before the next one. */
  stopTimer?: () => void;
  /** This is set while the call queues for room on the socket. */
  leaveQueue?: () => void;
  /** An attempt that is over may have been applied. */
  uncertain?: boolean;
  unservedSince?: number;
  failure?: WardlockError;
}

export class Transport {
  readonly report: Settings["report"];
  readonly #settings: Settings;
  readonly #spread = new Spread();
  readonly #dialers: Dialer[];
  readonly #calls = new Set<Call>();
  readonly #shortCalls = new Window<Call>(MAX_SHORT_BYTES, this.#attempt.bind(this));
  readonly #waits = new Window<Call>(MAX_BURST_BYTES, this.#attempt.bind(this), this.#probe.bind(this));
  readonly #cleanups = new Window<Call>(MAX_BURST_BYTES, this.#attempt.bind(this), this.#probe.bind(this));
  readonly #endings = new Map<Ending, Promise<void>>();
  #waitingBytes = 0;
  #overflow: Transport | undefined;
  #dialFailure: WardlockError | undefined;
  #connection: Connection<Call> | undefined;
  #dialing: AbortController | undefined;
  #connecting = false;
  #connectedAt: number | undefined;
  /** Whether a call was served on the current connection. */
  #hasServed = false;
  /** The number of sockets in a row that a gateway has closed on purpose before they were of any use. */
  #earlyCloses = 0;
  /** The delay before the next connection. */
  #reconnectDelay = 0;
  #budgetFullAt = 0;
  #closed: WardlockError | undefined;
  /** Whether `close` has finished, so that not even an ending is sent. */
  #isDisconnected = false;

  constructor(settings: Settings) {
    this.report = settings.report;
    this.#settings = settings;
    this.#dialers = settings.gateways.map((url) => new Dialer(url, settings, this.#spread));
  }

  /** Reads a document. */
  async get<T>(path: string, options: CallOptions & { background?: boolean } = {}): Promise<T> {
    const { signal, timeout, background } = options;
    return (await this.send<T>({ method: "GET", path, signal, timeout, background })).body;
  }

  /** Makes a change once, by means of an idempotency key. */
  change<T>(
    method: Method,
    path: string,
    { body, attached }: Pick<Request, "body" | "attached">,
    { signal, timeout }: CallOptions = {},
  ): Promise<Reply<T>> {
    return this.send<T>({ method, path, body, attached, key: randomUUID(), signal, timeout });
  }

  /** Makes a call. `owner` is the signal of the session to which the call belongs. */
  send<T>(request: Request, owner?: AbortSignal, sessionId?: string): Promise<Reply<T>> {
    if (request.waits && this.#waitingBytes >= MAX_WAITING_BYTES) {
      this.#overflow ??= new Transport(this.#settings);
      return this.#overflow.send(request, owner, sessionId);
    }
    return new Promise((resolve, reject) => {
      const { method, path, signal, timeout = DEFAULT_TIMEOUT } = request;
      if (!request.ending || this.#isDisconnected) this.throwIfClosed();
      checkDuration("timeout", timeout);
      signal?.throwIfAborted();
      owner?.throwIfAborted();
      if (timeout === 0) throw this.timeoutError();
      const json = serialize(request);
      const room = MAX_CALL_BYTES - (request.attached?.length ?? 0);
      // The gateway would close the socket, and do so again at each retry.
      if (json.length > room / 3 && Buffer.byteLength(json) > room) {
        throw new WardlockError("too-large", `${method} ${path} has more than 5 MiB`);
      }

      const startedAt = now();
      const leaveSignal = onAbort(signal, (reason) => this.#giveUp(call, reason));
      const leaveOwner = onAbort(owner, (reason) => call.reject(reason));
      const finish = () => {
        if (!this.#calls.delete(call)) return;
        window?.delete(call);
        if (request.waits) this.#waitingBytes -= call.bytes;
        call.stopTimeout?.();
        call.stopTimer?.();
        leaveSignal();
        leaveOwner();
        // A stream would occupy the gateway. A wait for a lock is ended by its cancel.
        if (call.id) this.#connection?.forget(call.id, method === "GET");
      };
      const call: Call = {
        request,
        retry: request.retry ?? (method === "GET" ? "harmless" : "change"),
        json,
        sessionId,
        bytes: json.length + (request.attached?.length ?? 0) + CALL_OVERHEAD_BYTES,
        deadline: startedAt + timeout,
        sentAt: startedAt,
        resolve: (reply) => {
          finish();
          resolve(reply as Reply<T>);
        },
        reject: (error) => {
          finish();
          reject(error);
        },
      };
      this.#limitTime(call, timeout);
      this.#calls.add(call);
      if (request.waits) this.#waitingBytes += call.bytes;
      const window = this.#windowOf(call);
      if (window) window.add(call);
      else this.#attempt(call);
    });
  }

  /** Returns the error for a caller whose time has run out, with the last failure as its cause. */
  timeoutError(cause = this.#dialFailure): WardlockError {
    return new WardlockError("unavailable", `no response in time${cause ? `; ${cause.message}` : ""}`, { cause });
  }

  throwIfClosed(): void {
    if (this.#closed) throw this.#closed;
  }

  /** Whether the caller is a callback that the end of a session waits for. */
  get waitsForCaller(): boolean {
    return [...this.#endings.keys()].some(({ session }) => session.work.isCaller);
  }

  /** Stays connected until a closed session has ended. Resolves when its close may return. */
  end(ending: Ending, { background = false } = {}): Promise<void> {
    const waiting = ending.wait(this.#settings.stopTimeout);
    this.#endings.set(ending, waiting);
    void Promise.all([waiting, ending.ended]).then(() => this.#endings.delete(ending));
    return background ? waiting : keepingProcess(waiting);
  }

  /** Fails all open and later calls, and disconnects when the sessions have ended. */
  async close(error: WardlockError, endings: Ending[]): Promise<void> {
    this.#closed = error;
    for (const call of this.#calls) {
      if (call.request.ending) this.#limitTime(call, call.deadline - now());
      else call.reject(error);
    }
    for (const ending of endings) void this.end(ending);
    const open = [...this.#endings.keys()];
    await keepingProcess(Promise.all([...this.#endings.values(), this.#overflow?.close(error, [])]));
    const disconnected = Promise.all(open.map(({ ended }) => ended)).then(() => this.#disconnect(error));
    if (!open.some(({ isInUse }) => isInUse)) await keepingProcess(disconnected);
  }

  /** Sets the timer by which a call keeps the process alive. After a close, no call does that (rule 9). */
  #limitTime(call: Call, timeout: number): void {
    const background = call.request.background || this.#closed !== undefined;
    const timeOut = () => this.#giveUp(call, this.timeoutError(call.failure));
    call.stopTimeout?.();
    call.stopTimeout = afterReading(timeout, timeOut, { background });
  }

  #disconnect(error: WardlockError): void {
    this.#isDisconnected = true;
    for (const call of this.#calls) call.reject(error);
    this.#dialing?.abort();
    this.#connection?.drop();
  }

  #windowOf({ request, retry, sessionId }: Call): Window<Call> | undefined {
    if (request.urgent) return undefined;
    if (request.waits) return sessionId ? this.#waits : undefined;
    return retry === "persistent" && sessionId ? this.#cleanups : this.#shortCalls;
  }

  /** An extra keep-alive, whose answer moves no deadline. */
  #probe({ sessionId }: Call): Promise<unknown> {
    const path = `/sessions/${sessionId}/keepalive`;
    return this.send({ method: "POST", path, retry: "harmless", urgent: true, background: true, timeout: GIVE_UP });
  }

  #attempt(call: Call): void {
    call.stopTimer?.();
    const connection = this.#connection;
    if (!connection) {
      call.unservedSince ??= now();
      if (!this.#connecting) void this.#connect();
      return;
    }
    if (mayOutliveKey(call)) {
      this.#giveUp(call, this.timeoutError(call.failure));
      return;
    }
    call.sentAt = now();
    call.firstSentAt ??= call.sentAt;
    const { method, attached, stream, maxSilence } = call.request;
    call.id = connection.send(
      call,
      stream ? serialize({ method, path: stream.begin(), attached }) : call.json,
      attached,
    );
    call.hasAnswer = false;
    if (stream) this.#limitSilence(call, stream.firstSilence ?? MAX_SILENCE);
    if (!maxSilence) return;
    // The program may block the rest of this turn of the event loop, and the answer can arrive meanwhile.
    connection.flush();
    this.#limitSilence(call, maxSilence);
  }

  #limitSilence(call: Call, limit: number): void {
    const connection = this.#connection;
    call.stopTimer?.();
    call.stopTimer = afterReading(limit, () => connection?.drop(), { background: true });
  }

  #onAnswer(call: Call, { status, body, more, retryAfterMs }: Answer, attached: Buffer): void {
    if (!more) call.id = undefined;
    // A refusal such as "held" is service, too.
    if (!this.#hasServed && status < 500 && status !== 401) {
      this.#hasServed = true;
      this.#spread.onServed();
    }
    if (status === 401 || status === 403) call.request.stream?.onDenied?.();
    const retryable = [401, 503, 504].includes(status) || (retryAfterMs && call.retry === "persistent");
    if (status < 400) this.#onSuccess(call, body, attached, more);
    else if (retryable) this.#retry(call, status, fromProblem(body as Problem), retryAfterMs);
    // These refusals come before the check for a retry, so they say nothing of an earlier attempt.
    else if (status === 403 || status === 429) this.#giveUp(call, fromProblem(body as Problem));
    else if (call.request.key && (body as Problem).code === "request-too-old") {
      call.uncertain = true;
      this.#giveUp(call, fromProblem(body as Problem));
    } else call.reject(fromProblem(body as Problem));
  }

  #onSuccess(call: Call, body: unknown, attached: Buffer, more: boolean | undefined): void {
    const { request, sentAt, firstSentAt = sentAt } = call;
    if (more && request.stream) {
      call.hasAnswer = true;
      call.failure = undefined;
      this.#limitSilence(call, MAX_SILENCE);
    } else if (more) {
      call.reject(new TypeError(`${request.path} has several answers: use watch, cache or config.snapshot`));
    }
    try {
      request.stream?.onAnswer(body, attached, sentAt);
    } catch (cause) {
      call.reject(new WardlockError("internal", `the answer to ${request.path} is malformed`, { cause }));
    }
    if (!more) call.resolve({ body, attached, firstSentAt, sentAt });
  }

  #retry(call: Call, status: number, error: WardlockError, retryAfterMs: number | undefined): void {
    call.unservedSince = wasServed(call) ? now() : (call.unservedSince ?? call.sentAt);
    call.uncertain ||= status === 504;
    const refusedAgain = status === 401 && call.failure?.problem?.status === 401;
    const pause = refusedAgain ? 500 : (retryAfterMs ?? randomBetween(10, 100));
    call.stopTimer?.();
    call.stopTimer = afterReading(pause, () => this.#attempt(call), { background: true });
    this.#onFailure(call, error, refusedAgain || error.code === "disk-full");
    if (this.#calls.has(call)) this.report?.({ kind: "retry", code: error.code });

    // Only a new connection carries a new token. Another gateway may reach the cluster, or have room.
    const hasAlternative = this.#settings.gateways.length > 1 && error.code !== "disk-full";
    const failingFor = now() - Math.max(call.unservedSince, this.#connectedAt ?? 0);
    if (status === 401 || (hasAlternative && failingFor >= (call.request.maxSilence ?? GIVE_UP / 2))) {
      // The other answers of this message are read first.
      const connection = this.#connection;
      void Promise.resolve().then(() => connection?.drop());
    }
  }

  #onBreak(dialer: Dialer, inFlight: Call[], goingAway: boolean): void {
    this.#connection = undefined;
    const isEarly = goingAway && !this.#hasServed && now() - (this.#connectedAt ?? 0) < MIN_SOCKET_AGE;
    this.#earlyCloses = isEarly ? this.#earlyCloses + 1 : 0;
    const isPlanned = goingAway && this.#earlyCloses <= 1;
    const error = new WardlockError("unavailable", "the connection broke");
    // The delay spreads out the clients of a gateway that has died, and slows a loop if each connection breaks at once.
    this.#reconnectDelay = isPlanned ? 0 : backoff(this.#earlyCloses, MAX_DIAL_BACKOFF);
    if (!isPlanned) dialer.onFailure();
    if (!isPlanned && inFlight.length > 0) this.report?.({ kind: "retry", code: error.code });
    for (const call of inFlight) {
      call.id = undefined;
      call.uncertain = true;
      if (wasServed(call)) call.unservedSince = now();
      this.#attempt(call);
      if (!isPlanned || call.retry === "once") this.#onFailure(call, error, false);
    }
  }

  /** Ends a call after a failed attempt, unless it is to be retried. */
  #onFailure(call: Call, error: WardlockError, final: boolean): void {
    call.failure = error;
    if (call.retry === "once" && call.uncertain) this.#giveUp(call, error);
    else if (call.retry === "persistent" || (call.retry === "change" && call.uncertain)) return;
    else if (final) call.reject(error);
    else if (now() - (call.unservedSince ?? now()) >= GIVE_UP) call.reject(withoutService(error));
    else if (error.code === "overloaded" && !this.#takeRetry(now())) call.reject(withoutService(error));
  }

  #takeRetry(time: number): boolean {
    const used = Math.max(this.#budgetFullAt - time, 0) + RETRY_INTERVAL;
    if (used > RETRY_BURST * RETRY_INTERVAL) return false;
    this.#budgetFullAt = time + used;
    return true;
  }

  #giveUp(call: Call, cause: unknown): void {
    const { method, path } = call.request;
    const message = `${method} ${path} may or may not have been applied: ${messageOf(cause)}`;
    const mayBeApplied = call.retry !== "harmless" && (call.uncertain || call.id);
    call.reject(mayBeApplied ? new WardlockError("outcome-unknown", message, { cause }) : cause);
  }

  /** Tries the gateways in turn for as long as there are calls, then sends them all. */
  async #connect(): Promise<void> {
    this.#connecting = true;
    if (this.#reconnectDelay > 0) await sleep(this.#reconnectDelay);
    for (let round = 0; this.#calls.size > 0; round++) {
      const failure = await this.#dialEach(round);
      this.#dialFailure = failure;
      if (!failure) break;
      // A client that has worked before gets time for its token or certificate to be renewed.
      const final = failure.code !== "unavailable" && !this.#connectedAt;
      for (const call of this.#calls) {
        call.unservedSince ??= now();
        // The first round may have failed only because the event loop was blocked.
        if (final || round > 0) this.#onFailure(call, failure, final);
        else call.failure = failure;
      }
      if (this.#calls.size > 0) this.report?.({ kind: "retry", code: failure.code });
      await sleep(backoff(round, MAX_DIAL_BACKOFF));
    }
    this.#connecting = false;
    if (this.#closed && this.#calls.size === 0) this.#connection?.drop();
    if (!this.#connection) return;
    // Keep-alives go first: the other calls may be what has delayed them on the last connection.
    const keepAlives = [...this.#calls].filter(({ request }) => request.maxSilence);
    for (const call of [...keepAlives, ...this.#calls]) {
      if (!call.failure || call.leaveQueue) call.unservedSince = undefined;
      if (!call.id && !call.leaveQueue) this.#attempt(call);
    }
  }

  /** Connects to the first gateway that works, or returns an error with the failure of each. */
  async #dialEach(round: number): Promise<WardlockError | undefined> {
    const { inOrder, ttl } = this.#settings;
    // A silent gateway must not use up the sessions' time, and a slow one must get its chance.
    const timeout = round === 0 ? Math.min(Math.max(ttl / 6, 1000), 2000) : GIVE_UP;
    const errors: WardlockError[] = [];
    const messages: string[] = [];
    for (const dialer of this.#spread.order(inOrder ? this.#dialers : shuffled(this.#dialers), ({ url }) => url.href)) {
      if (this.#calls.size === 0) break;
      const dialing = new AbortController();
      let steps = 0;
      const step = () => ++steps === DIAL_TIMEOUT_STEPS && dialing.abort();
      const timer = setInterval(step, timeout / DIAL_TIMEOUT_STEPS).unref();
      this.#dialing = dialing;
      try {
        const socket = await dialer.dial(dialing.signal);
        this.#connection = new Connection<Call>(socket, this.#onAnswer.bind(this), this.#onBreak.bind(this, dialer));
        this.#connectedAt = now();
        this.#hasServed = false;
        this.report?.({ kind: "connected", address: dialer.url.origin });
        return undefined;
      } catch (error) {
        dialer.onFailure();
        errors.push(error as WardlockError);
        messages.push(`${dialer.url.origin}: ${messageOf(error)}`);
      } finally {
        clearInterval(timer);
      }
    }
    // While one gateway is merely down, a retry may succeed.
    const cause = errors.find((error) => hasCode(error, "unavailable")) ?? errors[0];
    const message = `cannot connect to ${messages.join("; ")}`;
    return new WardlockError(cause?.code ?? "unavailable", message, { cause, problem: cause?.problem });
  }
}

function serialize(request: Request): string {
  const { method, path, body, key } = request;
  const attached = request.attached?.length;
  if (typeof body !== "string") return JSON.stringify({ method, path, body, key, attached });
  return `${JSON.stringify({ method, path, key, attached }).slice(0, -1)},"body":${body}}`;
}

/** Tells whether the last attempt was a wait or a stream that the gateway had accepted, and so failed only now. */
function wasServed(call: Call): boolean {
  if (call.request.stream) return call.hasAnswer === true;
  return call.request.waits === true && now() - call.sentAt > 1000;
}

/** Keeps an error that names a cause on the caller's side, such as a refused token. All others are `unavailable`. */
function withoutService(error: WardlockError): WardlockError {
  if ((error.problem?.status ?? 0) < 500) return error;
  // Only a harmless call is given up after a 504, whose advice to retry would mislead.
  const message = error.problem?.status === 504 ? "the cluster did not respond in time" : error.message;
  return new WardlockError("unavailable", message, { cause: error, problem: error.problem });
}

/** Whether the cluster may no longer recognize a retry. A wait is recognized by its place in the queue or its grant. */
function mayOutliveKey({ request, retry, uncertain, firstSentAt }: Call): boolean {
  if (!uncertain || !request.key || request.waits || retry !== "change") return false;
  return firstSentAt !== undefined && now() - firstSentAt >= RESEND_LIMIT;
}
