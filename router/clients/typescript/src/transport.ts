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
import { BusySet } from "./busy-map.js";
import {
  CALL_OVERHEAD_BYTES,
  type Call,
  type CallOptions,
  isLate,
  latencyOf,
  type Method,
  mayOutliveKey,
  type Reply,
  type Request,
  serialize,
  serializeAttempt,
  wasServed,
  withoutService,
} from "./call.js";
import type { Answer } from "./connection.js";
import type { Ending } from "./ending.js";
import { fromProblem, messageOf, overloadError, type Problem, WardlockError } from "./errors.js";
import { Intake } from "./intake.js";
import { Link } from "./link.js";
import { Patience } from "./patience.js";
import type { Settings } from "./settings.js";
import { MAX_SILENCE } from "./stream.js";
import { afterReading, checkDuration, keepingProcess, MAX_BACKOFF, now, randomBetween } from "./time.js";
import { type Outlet, Window } from "./window.js";

/** A call that has changed nothing is given up after this long without service. */
export const GIVE_UP = 5000;
export const DEFAULT_TIMEOUT = 30_000;
/** The budget of retries after "overloaded", which would otherwise multiply the load, and the time to earn one more. */
const RETRY_BURST = 10_000;
const RETRY_INTERVAL = 5;
const MAX_CALL_BYTES = 5 * 2 ** 20 - 64;
const MAX_SHORT_BYTES = 6 * 2 ** 20;
const MAX_WAITING_BYTES = 32 * 2 ** 20;
/** About 250 waits, and as many releases and cancels, are sent ahead of the cluster's answers. */
const MAX_BURST_BYTES = 2 ** 20;
/** A longer time limit stands for none. */
const MAX_LIMIT = 3_600_000;

export class Transport {
  readonly report: Settings["report"];
  readonly patience = new Patience();
  readonly #settings: Settings;
  readonly #link: Link<Call>;
  readonly #calls = new BusySet<Call>();
  readonly #outlet: Outlet<Call> = {
    start: (call) => this.#attempt(call),
    refuse: (call) => call.reject(overloadError()),
    connectedSince: () => (this.#link.connection && this.#link.connectedAt) ?? Number.POSITIVE_INFINITY,
  };
  readonly #shortCalls = new Window(MAX_SHORT_BYTES, this.#outlet);
  readonly #waits = new Window(MAX_BURST_BYTES, this.#outlet, this.#probe.bind(this));
  readonly intake = new Intake(this.#waits, this.patience);
  readonly #cleanups = new Window(MAX_BURST_BYTES, this.#outlet, this.#probe.bind(this));
  /** Cancels pile up for a shard that is down, and must not hold up the releases for the others. */
  readonly #cancels = new Window(MAX_BURST_BYTES, this.#outlet, this.#probe.bind(this));
  readonly #endings = new Map<Ending, Promise<void>>();
  #waitingBytes = 0;
  #overflow: Transport | undefined;
  #budgetFullAt = 0;
  #closed: WardlockError | undefined;
  /** Whether `close` has finished, so that not even an ending is sent. */
  #isDisconnected = false;

  constructor(settings: Settings) {
    this.report = settings.report;
    this.#settings = settings;
    this.#link = new Link<Call>(settings, {
      hasCalls: () => this.#calls.size > 0,
      onConnected: this.#onConnected.bind(this),
      onDialFailure: this.#onDialFailure.bind(this),
      onAnswer: this.#onAnswer.bind(this),
      onBreak: this.#onBreak.bind(this),
    });
  }

  get isConnected(): boolean {
    return this.#link.connection !== undefined;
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
      const { method, path, signal, acquire, timeout = DEFAULT_TIMEOUT } = request;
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
      const retry = request.retry ?? (method === "GET" ? "harmless" : "change");
      const hasLimit = request.timeout !== undefined && timeout < MAX_LIMIT && retry !== "persistent";
      const limit = hasLimit ? timeout : Number.POSITIVE_INFINITY;
      const patience = acquire?.patience ?? this.patience.of(startedAt, retry === "persistent" ? undefined : signal);
      const leaveSignal = onAbort(signal, (reason) => {
        window?.onAbort(call);
        this.#giveUp(call, reason);
      });
      const leaveOwner = onAbort(owner, (reason) => call.reject(reason));
      const finish = () => {
        if (!this.#calls.delete(call)) return;
        window?.delete(call);
        if (request.waits) this.#waitingBytes -= call.bytes;
        call.stopTimeout?.();
        call.stopTimer?.();
        leaveSignal();
        leaveOwner();
        if (acquire) acquire.mayBeApplied ||= Boolean(call.uncertain || call.id);
        const late = acquire?.isCounted === false && isLate(call);
        if (acquire) acquire.isCounted ||= Boolean(call.id);
        // A stream would occupy the gateway, and an acquire belongs in its metrics.
        if (call.id) this.#link.connection?.forget(call.id, method === "GET" || acquire !== undefined, late);
      };
      const call: Call = {
        request,
        retry,
        json,
        sessionId,
        bytes: json.length + (request.attached?.length ?? 0) + CALL_OVERHEAD_BYTES,
        startedAt,
        deadline: startedAt + timeout,
        limit,
        patience: Math.min(patience, limit),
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
  timeoutError(cause = this.#link.failure): WardlockError {
    return new WardlockError("unavailable", `no response in time${cause ? `; ${cause.message}` : ""}`, { cause });
  }

  /** Tells a gateway of an acquire that has failed without its knowledge. */
  reportFailure(): void {
    this.#link.reportFailure();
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
    this.#link.close();
  }

  #windowOf({ request, retry, sessionId }: Call): Window<Call> | undefined {
    if (request.urgent) return undefined;
    if (request.cancels) return this.#cancels;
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
    const { connection } = this.#link;
    if (!connection) {
      call.unservedSince ??= now();
      void this.#link.connect();
      return;
    }
    if (mayOutliveKey(call)) {
      this.#giveUp(call, this.timeoutError(call.failure));
      return;
    }
    call.sentAt = now();
    call.firstSentAt ??= call.sentAt;
    const { attached, stream, maxSilence } = call.request;
    call.id = connection.send(call, serializeAttempt(call), attached);
    call.hasAnswer = false;
    if (stream) this.#limitSilence(call, stream.firstSilence ?? MAX_SILENCE);
    if (!maxSilence) return;
    // The program may block the rest of this turn of the event loop, and the answer can arrive meanwhile.
    connection.flush();
    this.#limitSilence(call, maxSilence);
  }

  #limitSilence(call: Call, limit: number): void {
    const { connection } = this.#link;
    call.stopTimer?.();
    call.stopTimer = afterReading(limit, () => connection?.drop(), { background: true });
  }

  #onAnswer(call: Call, { status, body, more, retryAfterMs }: Answer, attached: Buffer): void {
    if (!more) call.id = undefined;
    this.#noteAnswer(call, status, body);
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

  #noteAnswer(call: Call, status: number, body: unknown): void {
    const { acquire } = call.request;
    if (acquire && status >= 500) acquire.isCounted = true;
    // The other refusals that have changed nothing are told by their errors.
    if (acquire && status !== 503) acquire.mayBeApplied = true;
    const latency = status < 500 ? latencyOf(call, body) : undefined;
    if (latency !== undefined) this.#windowOf(call)?.onAnswer(call, latency);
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
    const pause = refusedAgain ? 500 : Math.min(retryAfterMs ?? randomBetween(10, 100), MAX_BACKOFF);
    call.stopTimer?.();
    call.stopTimer = afterReading(pause, () => this.#attempt(call), { background: true });
    const isTooLate = error.code === "overloaded" && now() + pause - (call.firstSentAt ?? 0) > call.limit / 2;
    if (isTooLate && !call.uncertain) call.reject(withoutService(error));
    else this.#onFailure(call, error, refusedAgain || error.code === "disk-full");
    if (this.#calls.has(call)) this.report?.({ kind: "retry", code: error.code });

    const { connection, connectedAt = 0 } = this.#link;
    const failingFor = now() - Math.max(call.unservedSince, connectedAt);
    // Only a new connection carries a new token. The other answers of this message are read first.
    if (status === 401) void Promise.resolve().then(() => connection?.drop());
    // Another gateway may reach the cluster, or have room.
    else if (error.code !== "disk-full" && failingFor >= (call.request.maxSilence ?? GIVE_UP / 2)) this.#link.escape();
  }

  #onBreak(inFlight: Call[], isPlanned: boolean): void {
    const error = new WardlockError("unavailable", "the connection broke");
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
    // The client cancels an acquire, so one that has run out of time or was aborted leaves no doubt.
    const isUndone = call.request.acquire && !(cause instanceof WardlockError && cause.problem);
    if (call.retry === "harmless" || isUndone || !(call.uncertain || call.id)) call.reject(cause);
    else {
      const message = `${method} ${path} may or may not have been applied: ${messageOf(cause)}`;
      call.reject(new WardlockError("outcome-unknown", message, { cause }));
    }
  }

  #onDialFailure(failure: WardlockError, round: number): void {
    // A client that has worked before gets time for its token or certificate to be renewed.
    const final = failure.code !== "unavailable" && !this.#link.connectedAt;
    for (const call of this.#calls) {
      call.unservedSince ??= now();
      // The first round may have failed only because the event loop was blocked.
      if (final || round > 0) this.#onFailure(call, failure, final);
      else call.failure = failure;
    }
    if (this.#calls.size > 0) this.report?.({ kind: "retry", code: failure.code });
  }

  #onConnected(): void {
    if (this.#closed && this.#calls.size === 0) this.#link.connection?.drop();
    // Keep-alives go first: the other calls may be what has delayed them on the last connection.
    const keepAlives = [...this.#calls].filter(({ request }) => request.maxSilence);
    for (const call of [...keepAlives, ...this.#calls]) {
      if (!call.failure || call.leaveQueue) call.unservedSince = undefined;
      if (!call.id && !call.leaveQueue) this.#attempt(call);
    }
  }
}
