// The caller's rights. They only decide what the pages offer: the nodes check every call.

import { poll } from "./store.js";

/** @typedef {"read" | "write" | "break" | "administer"} Verb */
/** @typedef {"lock" | "election" | "config" | "service" | "session" | "cluster"} Kind */

/** The entry of a session's metadata that names its owner. */
export const OWNER = "wardlock/owner";

/** @returns {Resource<Api.Caller>} */
export function caller() {
  return poll("/console/caller", { everyMs: 5000 });
}

/**
 * Whether the caller has a right for this name, or without a name for any.
 * @param {Verb} verb
 * @param {Kind} kind
 * @param {string} [name]
 */
export function may(verb, kind, name) {
  const { data } = caller();
  if (!data || (data.readOnly && verb !== "read")) return false;
  return data.rules === null || data.rules.some((rule) => allows(rule, `${verb} ${kind}`, name));
}

/** Only a rule for all names, `*`, matches the empty one. */
export function mayReadAllLocks() {
  return may("read", "lock", "");
}

/**
 * Whether the caller has become someone else, or has lost a rule.
 * @param {Api.Caller | undefined} before
 * @param {Api.Caller | undefined} after
 */
export function hasLostRights(before, after) {
  if (!before) return false;
  if (!after || after.identity !== before.identity) return true;
  const { rules } = after;
  return rules !== null && (before.rules === null || before.rules.some((rule) => !rules.includes(rule)));
}

/** An identity that can have sessions sees its own. */
export function mayListSessions() {
  return may("read", "session") || caller().data?.rules?.includes("write session") === true;
}

/** @param {Api.Session} session */
export function mayEndSession(session) {
  const owner = session.metadata[OWNER];
  const { data } = caller();
  // Only a rule for all owners, `*`, matches the empty name.
  return may("break", "session", owner ?? "") || (data?.readOnly === false && data.identity === owner);
}

/**
 * @param {string} rule Such as `read cluster` or `break lock payments/*`.
 * @param {string} right A verb and a kind.
 * @param {string | undefined} name
 */
function allows(rule, right, name) {
  if (!rule.startsWith(`${right} `)) return rule === right;
  const names = rule.slice(right.length + 1);
  return name === undefined || (names.endsWith("*") ? name.startsWith(names.slice(0, -1)) : name === names);
}
