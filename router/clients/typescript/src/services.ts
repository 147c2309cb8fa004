import type { CallOptions } from "./call.js";
import { type Listing, list } from "./lists.js";
import { CALL_OPTIONS, checkOptions } from "./options.js";
import { route } from "./paths.js";
import type { Pool } from "./pool.js";
import { Registration, type Registrations } from "./registration.js";
import { countDown } from "./time.js";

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

/** @internal An instance with the revision of its last change, by which a cache knows the events that are older. */
export type Revised = Instance & { revision: number };

/** @internal An instance as the API sends it. A brief list leaves out the fields that have their defaults. */
export type Brief = InstanceSpec & Pick<Revised, "instanceId" | "revision">;

/** @internal */
export function toInstance(service: string, brief: Brief): Revised {
  const { instanceId, address, port, tags = [], weight = 1, metadata = {}, health = "passing", revision } = brief;
  return { service, instanceId, address, port, tags, weight, metadata, health, revision };
}

/** Service discovery. */
export class Services {
  readonly #pool: Pool;
  readonly #registrations: Registrations;

  /** @internal */
  constructor(pool: Pool, registrations: Registrations) {
    this.#pool = pool;
    this.#registrations = registrations;
  }

  /**
   * Registers an instance, and keeps it registered through outages. If two clients register the same id, the last one
   * has it, and the other returns when that is gone. An earlier registration of that id on this client ends.
   */
  async register(
    service: string,
    instanceId: string,
    spec: InstanceSpec,
    options: CallOptions = {},
  ): Promise<Registration> {
    checkOptions("services.register", options);
    const owner = { pool: this.#pool, registrations: this.#registrations };
    const registration = await Registration.open(owner, service, instanceId, spec, countDown(options));
    return registration.limitPromptRelease(options.signal);
  }

  /** Lists the instances of a service: all of them, the `healthy` ones, or those with a `tag`. */
  async instances(
    service: string,
    options: CallOptions & { healthy?: boolean; tag?: string } = {},
  ): Promise<Listing<Instance>> {
    checkOptions("services.instances", options, [...CALL_OPTIONS, "healthy", "tag"]);
    const { healthy, tag } = options;
    const path = route`/services/${service}`;
    const query = { healthy, tag, brief: true };
    const { items, token } = await list<Brief>(this.#pool.transport, path, "instances", query, options);
    return { items: items.map((instance) => toInstance(service, instance)), token };
  }

  /** Lists the services under a prefix, each with its number of instances and of healthy ones. */
  list(prefix = "", options?: CallOptions): Promise<Listing<{ service: string; total: number; healthy: number }>> {
    checkOptions("services.list", options);
    return list(this.#pool.transport, "/services", "services", { prefix }, options);
  }
}
