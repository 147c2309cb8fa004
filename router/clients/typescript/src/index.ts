/**
 * The Node.js client of Wardlock. Begin with {@link Wardlock}.
 *
 * @packageDocumentation
 */

/// <reference types="node" preserve="true" />

export type { WaitOptions } from "./acquire.js";
export type { Cache } from "./cache.js";
export type { CallOptions, Method } from "./call.js";
export { type Session, type SessionOptions, Wardlock } from "./client.js";
export type {
  Comparison,
  Config,
  ConfigEntry,
  Operation,
  Snapshot,
  Transaction,
  TransactionResult,
  WriteOptions,
} from "./config.js";
export type { CampaignOptions, Elections, Leader, Leadership, LeadOptions } from "./elections.js";
export { type ErrorCode, findError, hasCode, type Problem, WardlockError } from "./errors.js";
export type { ClientEvent } from "./events.js";
export type { Guard, GuardState } from "./guard.js";
export type { OnceOptions, RunOutcome } from "./jobs.js";
export type { Json } from "./json.js";
export type { Listing } from "./lists.js";
export type { Lock, LockInfo, LockMode, LockOptions, LockSet, Locks, SetMember } from "./locks.js";
export type { Registration } from "./registration.js";
export type { Health, Instance, InstanceSpec, Services } from "./services.js";
export type { ClientOptions } from "./settings.js";
export type { CacheEntries } from "./sources.js";
export type { Content, Value } from "./values.js";
export type { Kind, Watch, WatchEvent, WatchOptions } from "./watch.js";
