/**
 * Reads and writes JSON without the silent changes of `JSON.parse` and `JSON.stringify`.
 *
 * @module
 */

import { randomUUID } from "node:crypto";
import { messageOf } from "./errors.js";

/** A value that JSON can represent. An integer beyond `Number.MAX_SAFE_INTEGER` is read as a `bigint`. */
export type Json = string | number | bigint | boolean | null | readonly Json[] | { readonly [key: string]: Json };

const MARK = randomUUID();
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const STRING_OR_SPACE = /("[^"\\]*(?:\\.[^"\\]*)*")|\s+/g;

/** The text of each parsed object or array, which also has its order of keys, its escapes and all digits. */
const sources = new WeakMap<object, string>();

/** @internal Throws unless `text` is JSON. */
export function parse(text: string): Json {
  const rounded: Json = JSON.parse(text);
  const value = /\d{16}/.test(text) ? parseLargeIntegers(text) : rounded;
  if (isContainer(value)) sources.set(value, text);
  return value;
}

/**
 * @internal Throws a `TypeError` for what JSON cannot hold. An unchanged result of `parse` gets its own text back,
 * without the white space.
 */
export function stringify(value: Json): string {
  const text = write(value);
  const source = isContainer(value) ? sources.get(value) : undefined;
  if (source === undefined || source === text || write(parse(source)) !== text) return text;
  return source.replace(STRING_OR_SPACE, "$1");
}

/** @internal Freezes parsed JSON with all that it contains. A part that is already frozen costs nothing. */
export function freeze<T>(value: T): T {
  visit(value, Object.freeze);
  return value;
}

/** Passes large integers as marked strings. A reviver would see their digits, but overflows the stack on deep values. */
function parseLargeIntegers(text: string): Json {
  const mark = (token: string) =>
    /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)) ? `"${MARK}${token}"` : token;
  const root: [Json] = [JSON.parse(text.replace(STRING_OR_NUMBER, mark))];
  visit(root, (container) => {
    for (const [key, item] of Object.entries(container)) {
      if (typeof item === "string" && item.startsWith(MARK)) container[key] = BigInt(item.slice(MARK.length));
    }
  });
  return root[0];
}

/** Visits each object and array that is not frozen. There is no recursion, because a value can have any depth. */
function visit(root: unknown, visitor: (container: Record<string, unknown>) => void): void {
  for (const pending = [root]; pending.length > 0;) {
    const next = pending.pop();
    if (!isContainer(next) || Object.isFrozen(next)) continue;
    visitor(next);
    for (const item of Object.values(next)) pending.push(item);
  }
}

function isContainer(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

function write(value: Json): string {
  try {
    return JSON.stringify(value, replace);
  } catch (cause) {
    throw new TypeError(`the value cannot be stored as JSON: ${messageOf(cause)}`, { cause });
  }
}

function replace(this: Record<string, unknown>, key: string, value: unknown): unknown {
  // `value` is the result of `toJSON`, by which a date or a buffer would come back as something else.
  const original = this[key];
  const misfit = describeMisfit(original) ?? describeMisfit(value);
  if (misfit) throw new TypeError(`${key === "" ? "it" : `its member ${JSON.stringify(key)}`} is ${misfit}`);
  if (typeof original === "bigint") return JSON.rawJSON(`${original}`);
  return Object.is(value, -0) ? JSON.rawJSON("-0") : value;
}

function describeMisfit(value: unknown): string | undefined {
  if (value === undefined || (typeof value === "number" && !Number.isFinite(value))) return String(value);
  if (typeof value === "function" || typeof value === "symbol") return `a ${typeof value}`;
  if (!isContainer(value) || Array.isArray(value)) return undefined;
  // Unlike the prototype, the tag is the same in each realm, such as those of Jest.
  const tag = Object.prototype.toString.call(value).slice("[object ".length, -1);
  return tag === "Object" ? undefined : `of the type ${tag}`;
}
