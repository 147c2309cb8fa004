import { Leadership } from "./elections.js";
import { ignore } from "./errors.js";
import { type Listing, list } from "./lists.js";
import type { Lock } from "./locks.js";
import { CALL_OPTIONS, checkOptions } from "./options.js";
import { route, withQuery } from "./paths.js";
import type { CallOptions, Transport } from "./transport.js";
import { decode, encode, type Value } from "./values.js";

/** The current version of a configuration path. */
export interface ConfigEntry {
  path: string;
  value: Value;
  contentType: string;
  /** It rises with each change of the path. */
  version: number;
}

/** The options of a change of the configuration. */
export interface WriteOptions extends CallOptions {
  /** The change fails with `version-mismatch` unless the path is at this version. 0 stands for no value. */
  expectedVersion?: number;
}

/** A condition of a transaction. With `held`, it holds if you still have that lock or leadership. */
export type Comparison =
  | { path: string; version: number }
  | { path: string; exists: boolean }
  | { path: string; value: Value }
  | { held: Lock | Leadership }
  | { lock: string; fencingToken: number }
  | { election: string; fencingToken: number };

/** A step of a transaction. */
export type Operation =
  { op: "get" | "delete"; path: string } | { op: "put"; path: string; value: Value; contentType?: string };

/** If all of `compare` holds, the operations of `success` run, and otherwise those of `failure`. */
export interface Transaction {
  compare?: readonly Comparison[];
  success?: readonly Operation[];
  failure?: readonly Operation[];
}

/** The outcome of a transaction. */
export interface TransactionResult {
  /** Whether all comparisons held. */
  succeeded: boolean;
  /** One result for each operation that ran. A `get` of a path without a value has version 0. */
  results: { op: Operation["op"]; path: string; version: number; value?: Value; contentType?: string }[];
}

/** The configuration store: versioned values of up to 1 MiB. */
export class Config {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Returns the value with its version, or `undefined` if the path has none. */
  async get(path: string, options?: CallOptions): Promise<ConfigEntry | undefined> {
    checkOptions("config.get", options);
    return this.#transport.get<ConfigEntry>(route`/config/${path}`, options).then(decode, ignore("no-such-path"));
  }

  /** Sets a value, and returns its version. */
  async put(path: string, value: Value, options: WriteOptions & { contentType?: string } = {}): Promise<number> {
    checkOptions("config.put", options, [...CALL_OPTIONS, "expectedVersion", "contentType"]);
    const body = { ...encode(value, options.contentType), expectedVersion: options.expectedVersion };
    return (await this.#transport.change<{ version: number }>("PUT", route`/config/${path}`, body, options)).version;
  }

  /** Deletes a value, and tells whether there was one. */
  async delete(path: string, options: WriteOptions = {}): Promise<boolean> {
    checkOptions("config.delete", options, [...CALL_OPTIONS, "expectedVersion"]);
    const target = withQuery(route`/config/${path}`, { expectedVersion: options.expectedVersion });
    return Boolean(await this.#transport.change("DELETE", target, undefined, options).catch(ignore("no-such-path")));
  }

  /** Lists the paths under a prefix, without their values. */
  list(prefix = "", options?: CallOptions): Promise<Listing<Omit<ConfigEntry, "value">>> {
    checkOptions("config.list", options);
    return list(this.#transport, "/config", "configs", { prefix }, options);
  }

  /**
   * Compares, then reads and writes, all or nothing. A comparison that fails is not an error.
   *
   * @example
   * ```ts
   * const { succeeded } = await client.config.transaction({
   *   compare: [{ held: lock }],
   *   success: [{ op: "put", path: "orders/42/state", value: "paid" }],
   * });
   * ```
   */
  async transaction(transaction: Transaction, options?: CallOptions): Promise<TransactionResult> {
    checkOptions("config.transaction", transaction, ["compare", "success", "failure"]);
    checkOptions("config.transaction", options);
    const { compare, success, failure } = transaction;
    type Done = Pick<TransactionResult, "results"> & { branch: string };
    const body = {
      compare: compare?.map(toDocument),
      success: success?.map(toDocument),
      failure: failure?.map(toDocument),
    };
    const { branch, results } = await this.#transport.change<Done>("POST", "/txn", body, options);
    return { succeeded: branch === "success", results: results.map(decode) };
  }
}

function toDocument(item: Comparison | Operation): object {
  if ("held" in item) {
    const { name, token } = item.held;
    return { [item.held instanceof Leadership ? "election" : "lock"]: name, fencingToken: token };
  }
  if (!("value" in item)) return item;
  return { ...item, ...encode(item.value, "contentType" in item ? item.contentType : undefined) };
}
