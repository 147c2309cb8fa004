import { Attachments } from "./attached.js";
import type { CallOptions } from "./call.js";
import { Leadership } from "./elections.js";
import { ignore } from "./errors.js";
import type { Listing } from "./lists.js";
import type { Lock } from "./locks.js";
import { CALL_OPTIONS, checkOptions } from "./options.js";
import { route, withQuery } from "./paths.js";
import { readListing, readSnapshot } from "./snapshots.js";
import type { Transport } from "./transport.js";
import { type Content, decode, type Encoded, encodeComparison, encodePut, type Value } from "./values.js";

/** The current version of a configuration path. */
export interface ConfigEntry extends Content {
  path: string;
  /** It rises with each change of the path. */
  version: number;
}

/** The values under a prefix in one state, which has all of a transaction or none of it. */
export interface Snapshot {
  /** The entries by path, in the order of their paths. */
  entries: Map<string, ConfigEntry>;
  /** Pass this as `since` to {@link Wardlock.watch} to get every later change. */
  token: string;
}

/** The options of a change of the configuration. */
export interface WriteOptions extends CallOptions {
  /** The change fails with `version-mismatch` unless the path is at this version. 0 stands for no value. */
  expectedVersion?: number;
}

/**
 * A condition of a transaction. With `held`, it holds if you still have that lock or leadership.
 *
 * To compare with an entry that you have read, pass its `bytes` as `value`. Bytes and text must match exactly, whereas
 * white space in JSON does not count. A string is text, unless `contentType` is JSON.
 */
export type Comparison =
  | { path: string; version: number }
  | { path: string; exists: boolean }
  | { path: string; value: Value; contentType?: string }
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
  results: ({ op: Operation["op"]; path: string; version: number } & Partial<Content>)[];
}

type OperationResult = TransactionResult["results"][number];

/** The configuration store: versioned values of up to 1 MiB. */
export class Config {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Returns the value with its version, or `undefined` if the path has none. */
  async get(path: string, options: CallOptions = {}): Promise<ConfigEntry | undefined> {
    checkOptions("config.get", options);
    const { signal, timeout } = options;
    const reply = await this.#transport
      .send<Encoded<ConfigEntry>>({
        method: "GET",
        path: route`/config/${path}`,
        attached: new Attachments(),
        signal,
        timeout,
      })
      .catch(ignore("no-such-path"));
    return reply && decode<ConfigEntry>(reply.body, reply.attached);
  }

  /**
   * Reads all values under a prefix in one step. The `timeout` is 120,000 by default.
   *
   * @example
   * ```ts
   * const { entries, token } = await client.config.snapshot("shop/");
   * for await (const event of client.watch({ prefix: "shop/", kind: "config", since: token })) console.log(event);
   * ```
   */
  async snapshot(prefix = "", options?: CallOptions): Promise<Snapshot> {
    checkOptions("config.snapshot", options);
    const { items, token } = await readSnapshot(this.#transport, prefix, options);
    return { entries: new Map(items.map((entry) => [entry.path, entry])), token };
  }

  /**
   * Sets a value, and returns its version.
   *
   * @example
   * ```ts
   * const entry = await client.config.get("shop/limits");
   * if (entry) await client.config.put("backup/limits", entry.bytes, { contentType: entry.contentType });
   * ```
   */
  async put(path: string, value: Value, options: WriteOptions & { contentType?: string } = {}): Promise<number> {
    checkOptions("config.put", options, [...CALL_OPTIONS, "expectedVersion", "contentType"]);
    const attached = new Attachments();
    const body = encodePut({ expectedVersion: options.expectedVersion }, value, options.contentType, attached);
    const target = route`/config/${path}`;
    return (await this.#transport.change<{ version: number }>("PUT", target, { body, attached }, options)).body.version;
  }

  /** Deletes a value, and tells whether there was one. */
  async delete(path: string, options: WriteOptions = {}): Promise<boolean> {
    checkOptions("config.delete", options, [...CALL_OPTIONS, "expectedVersion"]);
    const target = withQuery(route`/config/${path}`, { expectedVersion: options.expectedVersion });
    return Boolean(await this.#transport.change("DELETE", target, {}, options).catch(ignore("no-such-path")));
  }

  /** Lists the paths under a prefix in one step, without their values. The `timeout` is 120,000 by default. */
  list(prefix = "", options?: CallOptions): Promise<Listing<Omit<ConfigEntry, "value" | "bytes">>> {
    checkOptions("config.list", options);
    return readListing(this.#transport, prefix, options);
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
    type Done = { branch: string; results: Encoded<OperationResult>[] };
    const attached = new Attachments();
    const toList = (items?: readonly (Comparison | Operation)[]) =>
      `[${items?.map((item) => toDocument(item, attached)).join() ?? ""}]`;
    const lists = `"compare":${toList(compare)},"success":${toList(success)},"failure":${toList(failure)}`;
    const body = `{${lists},"uniqueKey":true}`;
    const reply = await this.#transport.change<Done>("POST", "/txn", { body, attached }, options);
    const results = reply.body.results.map((result) => decode<OperationResult>(result, reply.attached));
    return { succeeded: reply.body.branch === "success", results };
  }
}

function toDocument(item: Comparison | Operation, attached: Attachments): string {
  if ("held" in item) {
    const { name, token } = item.held;
    return JSON.stringify({ [item.held instanceof Leadership ? "election" : "lock"]: name, fencingToken: token });
  }
  if (!("value" in item)) return JSON.stringify(item);
  const { value, contentType, ...fields } = item;
  return ("op" in item ? encodePut : encodeComparison)(fields, value, contentType, attached);
}
