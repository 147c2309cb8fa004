import { acquire, notGranted, type WaitOptions } from "./acquire.js";
import { hasCode, ignore } from "./errors.js";
import { Guard, PERSISTENT } from "./guard.js";
import { route } from "./paths.js";
import type { Pool, Slot } from "./pool.js";
import type { CallOptions } from "./transport.js";

/** The options of a campaign. */
export interface CampaignOptions extends WaitOptions {
  /** Others see this as the leader's id, so it is often an address. By default it is the client id. */
  candidate?: string;
  /** The waiting candidate with the highest priority is the next leader. It does not preempt the current one. */
  priority?: number;
  metadata?: Record<string, string>;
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
    super(slot, `the leadership of ${JSON.stringify(name)}`);
    this.name = name;
    this.token = token;
    this.#lockId = lockId;
  }

  /** Replaces the leader's id without a new election. */
  async proclaim(value: string, { signal, timeout }: CallOptions = {}): Promise<void> {
    const body = { lockId: this.#lockId, value };
    await this.whileHeld(() => this.session.post(route`/leader/${this.name}/proclaim`, body, { signal, timeout }));
  }

  /** @internal */
  override async verify(): Promise<void> {
    const leads = await this.session
      .send<Leader>({ method: "GET", path: route`/leader/${this.name}`, background: true })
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
    const { candidate = this.#pool.clientId, priority, metadata } = options;
    return acquire<Outcome, Leadership>(this.#pool, options, {
      names: [`election ${name}`],
      path: route`/leader/election/${name}`,
      body: { candidateId: candidate, priority, metadata },
      guard(slot, { body }, wait) {
        if (body.isLeader) return new Leadership(slot, name, body.lockId, body.fencingToken);
        throw notGranted(wait, `${body.leaderId ?? "another candidate"} leads ${JSON.stringify(name)}`);
      },
    });
  }

  /** Returns the leader, or `undefined` if there is none. */
  async leader(name: string, options?: CallOptions): Promise<Leader | undefined> {
    return this.#pool.transport.get<Leader>(route`/leader/${name}`, options).catch(ignore("no-leader"));
  }
}
