import { randomUUID } from "node:crypto";
import { opened } from "./acquire.js";
import { hasCode, WardlockError } from "./errors.js";
import { Guard, PERSISTENT } from "./guard.js";
import { type Listing, list } from "./lists.js";
import { CALL_OPTIONS, checkOptions } from "./options.js";
import { route, withQuery } from "./paths.js";
import type { Pool, Slot } from "./pool.js";
import { countDown, now } from "./time.js";
import { type CallOptions, GIVE_UP, type Request } from "./transport.js";

/** An update that was given up longer ago is no longer on its way. */
const MAX_TRANSIT = 30_000;

/** The health of an instance. All but `critical` count as healthy. */
export type Health = "passing" | "warning" | "critical";

/** The description of an instance that you register. */
export interface InstanceSpec {
  /** An IP address or a host name. */
  address: string;
  port: number;
  tags?: readonly string[];
  /** The instance's share of the answers of DNS, by default 1. */
  weight?: number;
  /** By default `passing`. */
  health?: Health;
  metadata?: Record<string, string>;
}

/** A registered instance of a service. */
export interface Instance extends Required<InstanceSpec> {
  service: string;
  instanceId: string;
}

/** An instance that stays registered until you release it or its session is lost. */
export class Registration extends Guard {
  readonly #path: string;
  /** The updates that may still be on their way, each with the time at which it was given up. */
  readonly #unanswered = new Map<Request, number>();
  #spec: InstanceSpec;

  /** @internal */
  constructor(slot: Slot, service: string, instanceId: string, spec: InstanceSpec) {
    super(slot, `${service}/${instanceId}`, `the instance ${JSON.stringify(instanceId)} of ${JSON.stringify(service)}`);
    this.#path = route`/services/${service}/instances/${instanceId}`;
    this.#spec = spec;
  }

  /** Changes some fields of the instance, such as its `health`. */
  async update(changes: Partial<InstanceSpec>, options: CallOptions = {}): Promise<void> {
    checkOptions("update", options);
    const { signal, timeout } = options;
    const spec = { ...this.#spec, ...changes };
    const body = { ...spec, sessionId: this.session.id };
    const request = { method: "PUT", path: this.#path, body, key: randomUUID() } as const;
    await this.whileHeld(async () => {
      this.#unanswered.set(request, Number.POSITIVE_INFINITY);
      await this.session.send({ ...request, signal, timeout }).catch((error) => {
        if (hasCode(error, "outcome-unknown")) this.#unanswered.set(request, now());
        else this.#unanswered.delete(request);
        throw error;
      });
      this.#unanswered.delete(request);
    });
    this.#spec = spec;
  }

  /** @internal */
  protected override async giveBack(): Promise<unknown> {
    // An update that arrived after the deletion would register the instance again. A copy of an answered one does not.
    const recent = [...this.#unanswered].filter(([, endedAt]) => now() - endedAt < MAX_TRANSIT);
    if (recent.length > 0 && !(await this.#hasSuccessor())) {
      await Promise.allSettled(recent.map(([request]) => this.session.send({ ...request, ...PERSISTENT })));
    }
    const path = withQuery(this.#path, { sessionId: this.session.id });
    return this.session.send({ method: "DELETE", path, key: randomUUID(), ...PERSISTENT });
  }

  /** Whether another session has the id by now. Repeating an update that never arrived would replace its instance. */
  #hasSuccessor(): Promise<boolean> {
    return this.session.send<{ sessionId: string }>({ method: "GET", path: this.#path, ...PERSISTENT }).then(
      ({ body }) => body.sessionId !== this.session.id,
      () => false,
    );
  }
}

/** Service discovery. */
export class Services {
  readonly #pool: Pool;

  /** @internal */
  constructor(pool: Pool) {
    this.#pool = pool;
  }

  /** Registers an instance. If two clients register the same id, the last one has it. */
  async register(
    service: string,
    instanceId: string,
    spec: InstanceSpec,
    options: CallOptions = {},
  ): Promise<Registration> {
    checkOptions("services.register", options);
    const limits = countDown(options);
    const path = route`/services/${service}/instances/${instanceId}`;
    const slot = await this.#pool.reserve({ names: [path] }, 0, GIVE_UP, limits.signal);
    if (!slot) throw new WardlockError("held", `this process has already registered ${instanceId} of ${service}`);
    slot.answered();
    await opened(slot, limits);
    const registration = new Registration(slot, service, instanceId, spec);
    try {
      await registration.update({}, { signal: limits.signal, timeout: limits.timeout });
      return registration;
    } catch (error) {
      // The instance may have been registered without a response.
      registration.release().catch(() => {});
      throw error;
    }
  }

  /** Lists the instances of a service: all of them, the `healthy` ones, or those with a `tag`. */
  async instances(
    service: string,
    options: CallOptions & { healthy?: boolean; tag?: string } = {},
  ): Promise<Listing<Instance>> {
    checkOptions("services.instances", options, [...CALL_OPTIONS, "healthy", "tag"]);
    const { healthy, tag } = options;
    return list(this.#pool.transport, route`/services/${service}`, "instances", { healthy, tag }, options);
  }

  /** Lists the services under a prefix, each with its number of instances and of healthy ones. */
  list(prefix = "", options?: CallOptions): Promise<Listing<{ service: string; total: number; healthy: number }>> {
    checkOptions("services.list", options);
    return list(this.#pool.transport, "/services", "services", { prefix }, options);
  }
}
