import { onAbort, within } from "./abort.js";
import { ANSWER_GRACE, acquire, admit, type Claim, isRefusal, MAX_WAIT, type WaitOptions } from "./acquire.js";
import type { CallOptions } from "./call.js";
import { ignore, WardlockError } from "./errors.js";
import { Guard, PERSISTENT } from "./guard.js";
import type { Hold } from "./holds.js";
import { Jobs, type OnceOptions } from "./jobs.js";
import { type Listing, list } from "./lists.js";
import { checkOptions } from "./options.js";
import { route } from "./paths.js";
import type { Pool, Slot } from "./pool.js";
import type { Fence, LiveSession } from "./session.js";
import { afterReading, checkDuration, countDown, duration, lessDrift, now } from "./time.js";
import { GIVE_UP } from "./transport.js";
import { runGuarded } from "./work.js";

const MIN_LEASE = 100;
const ACQUIRE_OPTIONS = [
  "signal",
  "wait",
  "mode",
  "permits",
  "lease",
  "priority",
  "lockDelay",
  "metadata",
  "hierarchy",
];
const REQUEST_OPTIONS = [...ACQUIRE_OPTIONS, "ifAvailable"];

/** The way in which a lock is held. The intent modes exist only in hierarchies. */
export type LockMode =
  "exclusive" | "shared" | "semaphore" | "intent-shared" | "intent-exclusive" | "shared-intent-exclusive";

/** The options of a request for one or several locks. */
export interface LockOptions extends WaitOptions {
  /** By default `exclusive`, or `semaphore` if there are `permits`. */
  mode?: LockMode;
  /**
   * The number of holders that a semaphore may have. If its clients give different numbers, a request is granted
   * only while it keeps within its own number and those of all holders.
   */
  permits?: number;
  /** The lock expires after this many milliseconds unless you renew it. By default it lasts as long as its session. */
  lease?: number;
  /** Higher priorities are served first, and equal ones in order of arrival. The default is 0. */
  priority?: number;
  /** The lock stays unavailable for this many milliseconds if you lose it instead of releasing it. */
  lockDelay?: number;
  /** Notes for those who look at the lock or wait for it. */
  metadata?: Record<string, string>;
  /**
   * The lock is part of the hierarchy that its name describes. Two such locks exclude each other as if two processes
   * held them. To lock a name below one that you hold in an intent mode, take both in one {@link Session}.
   */
  hierarchy?: boolean;
}

/** One lock of a set: its name, or its name with a mode of its own. */
export type SetMember = string | { name: string; mode?: "exclusive" | "shared" | "semaphore"; permits?: number };

/** The holders and the queue of a lock. Times are in RFC 3339 format. */
export interface LockInfo {
  lockName: string;
  mode: LockMode | null;
  holderCount: number;
  /** For a lock with very many holders, only the first are listed. */
  holders: { holder: string; fencingToken: number; acquiredAt: string; metadata: Record<string, string> }[];
  queueLength: number;
  /** For a long queue, only the first waiters are listed. */
  queue: { holder: string; mode: LockMode; priority: number; waitingSince: string }[];
}

/** @internal */
export interface Grant {
  lockId: string;
  fencingToken: number;
  waitedMs: number;
}

/** A lock that you hold. */
export class Lock extends Guard {
  readonly name: string;
  #mode: LockMode;
  #lease: number | undefined;
  #lockId: string;
  #fence: Fence;
  #converting = false;
  /** Renewals and conversions run one at a time, so that the cluster applies them in order. */
  #previous: Promise<unknown> = Promise.resolve();

  /** @internal */
  constructor(slot: Slot, name: string, grant: Grant, options: LockOptions) {
    super(slot, name, `the lock ${JSON.stringify(name)}`);
    this.name = name;
    this.#mode = modeOf(options);
    this.#lease = options.lease;
    this.#lockId = grant.lockId;
    this.#fence = { name, fencingToken: grant.fencingToken };
  }

  /**
   * The fencing token, which is higher than that of every earlier grant. Send it with each write, and have your storage
   * refuse a lower one than it has seen. The cluster keeps tokens below 2⁵³, so a `number` is exact.
   */
  get token(): number {
    return this.#fence.fencingToken;
  }

  get mode(): LockMode {
    return this.#mode;
  }

  /** Starts the lease again, for `lease` milliseconds or for as long as before. The fencing token stays. */
  async renew(lease?: number, options: CallOptions = {}): Promise<void> {
    checkOptions("renew", options);
    checkDuration("lease", lease, MIN_LEASE);
    const limits = countDown(options);
    await this.#inTurn(limits, async () => {
      const { signal, timeout } = limits;
      const length = lease ?? this.#lease;
      // A shorter lease counts from now on, because it may be applied without a response.
      if (length) this.expireAt(Math.min(this.leaseEnd, now() + lessDrift(length)));
      const body = { lockId: this.#lockId, timeout: duration(length) };
      const { firstSentAt } = await this.session.post(route`/locks/${this.name}/renew`, body, { signal, timeout });
      this.#lease = length;
      if (length) this.expireAt(firstSentAt + lessDrift(length));
    });
  }

  /**
   * Changes the mode without releasing the lock, and gets a new fencing token.
   * After an abort it settles as soon as the cluster has said which mode you hold, and resolves if that is the new one.
   *
   * If the cluster has not said so 1 s after the abort or 5 s after the wait, this fails with `outcome-unknown`.
   * The lock is then lost, unless the new mode is `exclusive`: any other one may let in holders that you do not expect.
   */
  async convert(mode: Exclude<LockMode, "semaphore">, options: WaitOptions = {}): Promise<void> {
    const { signal, wait = MAX_WAIT } = options;
    checkOptions("convert", options, ["signal", "wait"]);
    checkDuration("wait", wait);
    const end = now() + Math.min(wait, MAX_WAIT);
    const timeLeft = () => end - now() + GIVE_UP;
    const waiting = new AbortController();
    const cleanups = [signal, this.signal].map((source) => onAbort(source, (reason) => waiting.abort(reason)));
    await new Promise<void>((resolve, reject) => {
      const giveUp = () => {
        waiting.abort();
        if (mode !== "exclusive") this.lose("its conversion has no response");
        reject(new WardlockError("outcome-unknown", `the lock ${JSON.stringify(this.name)} may have been converted`));
      };
      this.#inTurn({ signal, timeout: timeLeft() }, () => {
        signal?.throwIfAborted();
        cleanups.push(afterReading(timeLeft(), giveUp));
        cleanups.push(onAbort(signal, () => cleanups.push(afterReading(ANSWER_GRACE, giveUp))));
        return this.#convert(mode, wait === 0 ? 0 : Math.max(end - now(), 1), waiting.signal);
      }).then(resolve, reject);
    }).finally(() => {
      for (const cleanup of cleanups) cleanup();
    });
  }

  /** @internal */
  get id(): string {
    return this.#lockId;
  }

  /** @internal */
  override revoke(): Promise<unknown> {
    return breakLock(this.session, this.name, this.#lockId);
  }

  /** @internal */
  override fences(): readonly Fence[] {
    return this.#converting ? [] : [this.#fence];
  }

  /** @internal */
  protected override async giveBack(): Promise<unknown> {
    // A conversion that is being cancelled may yet replace the grant.
    if (this.#converting) await this.#previous;
    return this.session.post(route`/locks/${this.name}/release`, { lockId: this.#lockId }, PERSISTENT);
  }

  /** Runs until the cluster has said which mode the lock has. */
  async #convert(mode: LockMode, wait: number, signal: AbortSignal): Promise<void> {
    const { session } = this;
    const body = { lockId: this.#lockId, mode, wait: duration(wait), ...session.number() };
    const request = { method: "POST", path: route`/locks/${this.name}/convert`, body, ...PERSISTENT } as const;
    this.#converting = true;
    try {
      const { body: grant } = await session.send<Grant>({ ...request, signal }).catch(async (error) => {
        if (isRefusal(error)) throw error;
        const reply = await session.send<Grant>({ ...request, body: { ...body, cancel: true } });
        if (reply.body.lockId) return reply;
        throw signal.aborted ? signal.reason : error;
      });
      this.#mode = mode;
      this.holds = this.holds.map((hold) => ({ ...hold, mode }));
      this.#lockId = grant.lockId;
      this.#fence = { name: this.name, fencingToken: grant.fencingToken };
    } finally {
      this.#converting = false;
      session.forget(body.seq);
    }
  }

  /** `limits` apply to the wait for the turn. */
  async #inTurn(limits: CallOptions, call: () => Promise<void>): Promise<void> {
    this.check();
    const previous = this.#previous;
    const turn = within(previous, limits, () => this.session.transport.timeoutError()).then(() => this.whileHeld(call));
    this.#previous = turn.catch(() => previous);
    await turn;
    this.check();
  }
}

/** Several locks that you hold together. The set is lost when one of them is. */
export class LockSet extends Guard {
  /** The fencing token of each lock, by its name. */
  readonly tokens: ReadonlyMap<string, number>;
  readonly #locks: { lockName: string; lockId: string }[];
  readonly #fences: Fence[];

  /** @internal */
  constructor(slot: Slot, name: string, grants: (Grant & { lockName: string })[]) {
    super(slot, name, `the set of ${grants.map(({ lockName }) => JSON.stringify(lockName)).join(", ")}`);
    this.tokens = new Map(grants.map(({ lockName, fencingToken }) => [lockName, fencingToken]));
    this.#locks = grants.map(({ lockName, lockId }) => ({ lockName, lockId }));
    this.#fences = grants.map(({ lockName, fencingToken }) => ({ name: lockName, fencingToken }));
  }

  /** @internal */
  override fences(): readonly Fence[] {
    return this.#fences;
  }

  /** @internal */
  protected override giveBack(): Promise<unknown> {
    return this.session.post("/locks:release", { locks: this.#locks }, PERSISTENT);
  }

  /** @internal */
  override revoke(): Promise<unknown> {
    return Promise.all(this.#locks.map(({ lockName, lockId }) => breakLock(this.session, lockName, lockId)));
  }
}

function nameOf(member: SetMember): string {
  return typeof member === "string" ? member : member.name;
}

function modeOf({ mode, permits }: LockOptions): LockMode {
  return mode ?? (permits ? "semaphore" : "exclusive");
}

function holdOf(name: string, options: LockOptions): Hold {
  const { mode, permits, hierarchy } = options;
  return { kind: "lock", name, mode: modeOf(options), permits, hierarchy: hierarchy || mode?.includes("intent") };
}

function breakLock(session: LiveSession, name: string, lockId: string): Promise<unknown> {
  return session.send({ method: "POST", path: route`/locks/${name}/break`, body: { lockId, reason: "test" } });
}

/**
 * Distributed locks, in the shape of the Web Locks API.
 *
 * Locks are not reentrant. A request that would wait for the lock of a callback from which it was made fails with
 * `already-held`.
 */
export class Locks {
  readonly #pool: Pool;
  readonly #jobs: Jobs;

  /** @internal */
  constructor(pool: Pool) {
    this.#pool = pool;
    this.#jobs = new Jobs(pool);
  }

  /**
   * Waits for a lock, runs `callback`, and releases the lock when the callback has settled. If it is a generator
   * function, the lock is held until you have iterated to the end or left the loop.
   *
   * @returns The result of the callback.
   * @throws {@link WardlockError} `lock-lost` if the lock was lost meanwhile and the callback did not throw.
   * @example
   * ```ts
   * await client.locks.request("orders/42", { signal: AbortSignal.timeout(5000) }, async (lock) => {
   *   await store.write(lock.token, order, { signal: lock.signal });
   * });
   * ```
   */
  request<T>(name: string, callback: (lock: Lock) => T): Promise<Awaited<T>>;
  request<T>(
    name: string,
    options: LockOptions & { ifAvailable?: false },
    callback: (lock: Lock) => T,
  ): Promise<Awaited<T>>;
  /** With `ifAvailable`, the callback gets `null` instead of waiting for a lock that is held. */
  request<T>(
    name: string,
    options: LockOptions & { ifAvailable: boolean },
    callback: (lock: Lock | null) => T,
  ): Promise<Awaited<T>>;
  /** With up to 64 names, the callback gets all locks or none. Two such requests cannot deadlock each other. */
  request<T>(names: readonly SetMember[], callback: (locks: LockSet) => T): Promise<Awaited<T>>;
  request<T>(
    names: readonly SetMember[],
    options: LockOptions & { ifAvailable?: false },
    callback: (locks: LockSet) => T,
  ): Promise<Awaited<T>>;
  request<T>(
    names: readonly SetMember[],
    options: LockOptions & { ifAvailable: boolean },
    callback: (locks: LockSet | null) => T,
  ): Promise<Awaited<T>>;
  async request(target: string | readonly SetMember[], ...rest: unknown[]): Promise<unknown> {
    const callback = rest.pop() as (guard: Guard | null) => unknown;
    if (typeof callback !== "function") throw new TypeError("the last argument must be a callback; see also acquire");
    const options = (rest[0] ?? {}) as LockOptions & { ifAvailable?: boolean };
    checkOptions("locks.request", options, REQUEST_OPTIONS);
    const guard = options.ifAvailable
      ? await this.#acquire(target, { ...options, wait: 0 }).catch(ignore("held"))
      : await this.#acquire(target, options);
    return guard ? runGuarded(guard, callback, options.signal) : callback(null);
  }

  /**
   * Runs a scheduled job on one of the hosts that call this, as {@link Locks.request | request} does.
   *
   * The job is skipped while another run holds the lock, and until `atLeast` milliseconds have passed since the last run
   * began, even if that run has failed or its process has exited. The cluster records whether the callback has thrown, so
   * one that stops early must throw. Access rules must also allow the lock `NAME:once`.
   *
   * While another host is about to run the job, this waits, and takes the job over if that host ends first. In the same
   * way, it leaves the job to the other hosts if the client is closed before the callback begins.
   *
   * @returns Whether the job ran here.
   */
  async once(name: string, options: OnceOptions, callback: (lock: Lock) => unknown): Promise<boolean> {
    if (typeof callback !== "function") throw new TypeError("once takes a name, { atLeast }, and a callback");
    checkOptions("locks.once", options, ["atLeast", "atMost"]);
    const { atLeast, atMost } = options;
    checkDuration("atLeast", atLeast ?? 0, MIN_LEASE);
    checkDuration("atMost", atMost, MIN_LEASE);
    return this.#jobs.run(name, { atLeast, atMost }, () => this.#claimJob(name, atLeast, atMost), callback);
  }

  /** Deletes the record of a job, so that it is due at once. That needs the right to break `NAME:once`. */
  async resetJob(name: string, options?: CallOptions): Promise<void> {
    checkOptions("locks.resetJob", options);
    await this.#pool.transport.change("DELETE", route`/jobs/${name}`, {}, options).catch(ignore("no-such-job"));
  }

  /**
   * Waits for a lock that you release yourself, for work that does not fit into a callback.
   *
   * @example
   * ```ts
   * await using lock = await client.locks.acquire("orders/42", { wait: 5000 });
   * ```
   */
  acquire(name: string, options?: LockOptions): Promise<Lock>;
  /** With up to 64 names, you get all locks or none. */
  acquire(names: readonly SetMember[], options?: LockOptions): Promise<LockSet>;
  acquire(target: string | readonly SetMember[], options: LockOptions = {}): Promise<Guard> {
    checkOptions("locks.acquire", options, ACQUIRE_OPTIONS);
    return this.#acquire(target, options).then((guard) => guard.limitPromptRelease(options.signal));
  }

  /** Shows a lock, or returns `undefined` if no client holds it or waits for it. */
  async get(name: string, options?: CallOptions): Promise<LockInfo | undefined> {
    checkOptions("locks.get", options);
    return this.#pool.transport.get<LockInfo>(route`/locks/${name}`, options).catch(ignore("lock-free"));
  }

  /** Lists the locks under a prefix that are held or waited for. */
  list(prefix = "", options?: CallOptions): Promise<Listing<LockInfo>> {
    checkOptions("locks.list", options);
    return list(this.#pool.transport, "/locks", "locks", { prefix }, options);
  }

  #claimJob(name: string, atLeast: number, lease: number | undefined): Promise<Lock> {
    const claim: Claim<Grant, Lock> = {
      name,
      names: [`lock ${name}`],
      holds: [holdOf(name, {})],
      patience: Number.POSITIVE_INFINITY,
      terms: `job ${atLeast}`,
      path: route`/jobs/${name}/acquire`,
      body: { timeout: duration(lease), atLeast: duration(atLeast) },
      guard: (slot, { body, firstSentAt }) => {
        const lock = new Lock(slot, name, body, { lease });
        if (lease) lock.expireAt(firstSentAt + lessDrift(body.waitedMs + lease));
        return lock;
      },
    };
    return acquire(this.#pool, { wait: 0 }, claim);
  }

  async #acquire(target: string | readonly SetMember[], options: LockOptions): Promise<Guard> {
    const { mode, permits, hierarchy, lease, priority, lockDelay, metadata } = options;
    checkDuration("lease", lease, MIN_LEASE);
    checkDuration("lockDelay", lockDelay);
    const name = Array.isArray(target) ? target.map(nameOf).join() : (target as string);
    const patience = admit(this.#pool, name, options);
    const terms = { timeout: duration(lease), priority, lockDelay: duration(lockDelay), metadata, hierarchy };
    const leased = (guard: Guard, firstSentAt: number, waitedMs: number) => {
      if (lease) guard.expireAt(firstSentAt + lessDrift(waitedMs + lease));
      return guard;
    };

    if (!Array.isArray(target)) {
      const hold = holdOf(name, options);
      return acquire<Grant, Guard>(this.#pool, options, {
        name,
        names: [`lock ${name}`],
        holds: [hold],
        patience,
        lockDelay,
        root: hold.hierarchy ? `root ${name.slice(0, name.indexOf("}") + 1)}` : undefined,
        terms: `${mode} ${permits} ${priority} ${hierarchy}`,
        priority,
        path: route`/locks/${name}/acquire`,
        body: { mode, permits, ...terms },
        guard: (slot, { body, firstSentAt }) =>
          leased(new Lock(slot, name, body, { mode, permits, lease }), firstSentAt, body.waitedMs),
      });
    }
    for (const member of target) {
      if (typeof member !== "string") checkOptions("a member of a set", member, ["name", "mode", "permits"]);
    }
    const locks = target.map((member: SetMember) =>
      typeof member === "string"
        ? { lockName: member, mode, permits }
        : { lockName: member.name, mode: member.mode, permits: member.permits },
    );
    return acquire<{ locks: (Grant & { lockName: string })[]; waitedMs: number }, Guard>(this.#pool, options, {
      name,
      names: locks.map(({ lockName }) => `lock ${lockName}`),
      holds: locks.map((member) => holdOf(member.lockName, member)),
      patience,
      lockDelay,
      terms: JSON.stringify([locks, priority]),
      priority,
      path: "/locks:acquire",
      body: { ...terms, locks },
      guard: (slot, { body, firstSentAt }) => leased(new LockSet(slot, name, body.locks), firstSentAt, body.waitedMs),
    });
  }
}
