import { onAbort, pause } from "./abort.js";
import { acquire, admit, notGranted, type WaitOptions } from "./acquire.js";
import type { CallOptions } from "./call.js";
import { hasCode, ignore, messageOf } from "./errors.js";
import { Guard, PERSISTENT } from "./guard.js";
import { checkOptions, WARNING_INTERVAL, warnEachTime } from "./options.js";
import { route } from "./paths.js";
import type { Pool, Slot } from "./pool.js";
import { backoff, MAX_BACKOFF, now } from "./time.js";
import { eagerly, runGuarded } from "./work.js";

const LEAD_OPTIONS = ["signal", "candidate", "priority", "metadata"];
/** The failures of a campaign that pass without a change of the program or its settings. */
const TRANSIENT = ["unavailable", "outcome-unknown", "lock-lost", "disk-full", "over-quota", "internal", "no-socket"];
/** Before the first term, these are more likely a wrong setting than an outage. */
const REFUSALS = ["tls", "unauthenticated", "credential-expired"];

/** The options of a campaign. */
export interface CampaignOptions extends WaitOptions {
  /** Others see this as the leader's id, so it is often an address. By default it is the client id. */
  candidate?: string;
  /** The waiting candidate with the highest priority is the next leader. It does not preempt the current one. */
  priority?: number;
  metadata?: Record<string, string>;
}

/** The options of {@link Elections.lead}. */
export interface LeadOptions extends Omit<CampaignOptions, "wait"> {
  /** Ends the campaign, or stops the callback and resigns. The call then rejects with the signal's reason. */
  signal?: AbortSignal;
}

/** The leader of an election. */
export interface Leader {
  /** The candidate, or the last value that it has proclaimed. */
  leaderId: string;
  fencingToken: number;
  /** The time of the election in RFC 3339 format. */
  electedAt: string;
}

type Outcome = { isLeader: true; lockId: string; fencingToken: number } | { isLeader: false; leaderId: string | null };

/** An election that you have won. Release it to resign. */
export class Leadership extends Guard {
  readonly name: string;
  /** The fencing token, which is higher than that of every earlier leader. */
  readonly token: number;
  readonly #lockId: string;

  /** @internal */
  constructor(slot: Slot, name: string, lockId: string, token: number) {
    super(slot, name, `the leadership of ${JSON.stringify(name)}`);
    this.name = name;
    this.token = token;
    this.#lockId = lockId;
  }

  /** Replaces the leader's id without a new election. */
  async proclaim(value: string, options: CallOptions = {}): Promise<void> {
    checkOptions("proclaim", options);
    const { signal, timeout } = options;
    const body = { lockId: this.#lockId, value };
    await this.whileHeld(() => this.session.post(route`/leader/${this.name}/proclaim`, body, { signal, timeout }));
  }

  /** @internal */
  override async verify(): Promise<void> {
    const leads = await this.session
      .send<Leader>({ method: "GET", path: route`/leader/${this.name}`, urgent: true, background: true })
      .then(
        ({ body }) => body.fencingToken === this.token,
        (error) => !hasCode(error, "no-leader"),
      );
    if (!leads) this.lose("the cluster has ended it");
  }

  /** @internal */
  protected override giveBack(): Promise<unknown> {
    return this.session.post(route`/leader/${this.name}/resign`, { lockId: this.#lockId }, PERSISTENT);
  }
}

/** Leader elections. To follow one, use `client.watch({ election: name })`. */
export class Elections {
  readonly #pool: Pool;

  /** @internal */
  constructor(pool: Pool) {
    this.#pool = pool;
  }

  /**
   * Waits until you lead. You then lead until you release the leadership or lose it.
   *
   * @example
   * ```ts
   * await using leadership = await client.elections.campaign("scheduler", { candidate: "10.0.0.7:8080" });
   * await schedule({ signal: leadership.signal });
   * ```
   */
  async campaign(name: string, options: CampaignOptions = {}): Promise<Leadership> {
    checkOptions("elections.campaign", options, [...LEAD_OPTIONS, "wait"]);
    const { candidate = this.#pool.clientId, priority, metadata } = options;
    const leadership = await acquire<Outcome, Leadership>(this.#pool, options, {
      name,
      patience: admit(this.#pool, name, options),
      names: [`election ${name}`],
      holds: [{ kind: "election", name, mode: "exclusive" }],
      priority,
      path: route`/leader/election/${name}`,
      body: { candidateId: candidate, priority, metadata },
      guard(slot, { body }, wait) {
        if (body.isLeader) return new Leadership(slot, name, body.lockId, body.fencingToken);
        throw notGranted(wait, `${body.leaderId ?? "another candidate"} leads ${JSON.stringify(name)}`);
      },
    });
    return leadership.limitPromptRelease(options.signal);
  }

  /**
   * Runs `callback` whenever you lead. At a loss the leadership's signal aborts, and when the callback has settled, the
   * client campaigns again, also through outages, of which it warns.
   *
   * @returns The result or the error of a callback that ends while you still lead. The client resigns first.
   * @example
   * ```ts
   * await client.elections.lead("scheduler", ({ token, signal }) => schedule(token, { signal }));
   * ```
   */
  lead<T>(name: string, callback: (leadership: Leadership) => T): Promise<Awaited<T>>;
  lead<T>(name: string, options: LeadOptions, callback: (leadership: Leadership) => T): Promise<Awaited<T>>;
  async lead(name: string, ...rest: unknown[]): Promise<unknown> {
    const callback = rest.pop() as (leadership: Leadership) => unknown;
    if (typeof callback !== "function") throw new TypeError("the last argument must be a callback; see also campaign");
    checkOptions("elections.lead", rest[0], LEAD_OPTIONS);
    const { signal, candidate, priority, metadata } = (rest[0] ?? {}) as LeadOptions;
    let retried = TRANSIENT;
    let warnedAt = Number.NEGATIVE_INFINITY;
    const tolerate = (error: unknown): undefined => {
      if (!hasCode(error, ...retried)) throw error;
      if (now() - warnedAt < WARNING_INTERVAL) return;
      warnedAt = now();
      warnEachTime(`cannot campaign in ${JSON.stringify(name)}, and keeps trying: ${messageOf(error)}`);
    };
    for (let failures = 0; ; failures++) {
      const leadership = await this.campaign(name, { signal, candidate, priority, metadata }).catch(tolerate);
      if (leadership) {
        const unsubscribe = onAbort(signal, () => leadership.stop("it was aborted"));
        const term = runGuarded(leadership, () => signal?.aborted || eagerly(callback(leadership)), signal);
        await term.then(unsubscribe, unsubscribe);
        if (!leadership.interrupted && !signal?.aborted) return term;
        retried = [...TRANSIENT, ...REFUSALS];
        failures = 0;
      }
      await pause(backoff(failures, MAX_BACKOFF), signal);
    }
  }

  /** Returns the leader, or `undefined` if there is none. */
  async leader(name: string, options?: CallOptions): Promise<Leader | undefined> {
    checkOptions("elections.leader", options);
    return this.#pool.transport.get<Leader>(route`/leader/${name}`, options).catch(ignore("no-leader"));
  }
}
