/**
 * Converts between configuration values and the documents of the API.
 *
 * Values are attached to their documents as bytes. So no stored value can make an answer unreadable.
 *
 * @module
 */

import { inspect, types } from "node:util";
import { type Attachments, type Span, viewOf } from "./attached.js";
import { type Json, stringify } from "./json.js";
import { guessType, isJson } from "./media.js";
import { Stored } from "./stored.js";

/**
 * A configuration value. Unless you name a type, a string is stored as `text/plain`, and anything else but bytes as
 * `application/json`. Bytes keep the type of their path, and are `application/octet-stream` if that has none or is
 * plain text. With a JSON type, a string is a JSON string: to store the text of a JSON file, pass its bytes.
 *
 * What JSON cannot hold is refused with a `TypeError`, such as a `Map`, a `Date`, `NaN` or `undefined`.
 *
 * A value is read by its type: as JSON, as bytes for `application/octet-stream`, and otherwise as a string. If it does
 * not fit its type, as JSON with a comment does not, you get its bytes.
 */
export type Value = Json | Uint8Array;

/** A value that was read. */
export interface Content {
  value: Value;
  /**
   * A copy of the stored bytes. Compare with these, or put them with `contentType`, and nothing is lost on the way.
   * The property is not enumerable.
   */
  readonly bytes: Uint8Array;
  contentType: string;
}

/** @internal A document as the API sends it, where `T` has a value. */
export type Encoded<T> = T extends unknown ? Omit<T, "value" | "bytes"> & Attached : never;

interface Typed {
  contentType?: string;
}

interface Attached extends Typed {
  value?: Span;
  encoding?: "attached";
}

const STORED = Symbol("stored");

interface HasStored {
  readonly [STORED]: Stored;
}

// All entries have the same accessors. With closures, each would have a shape of its own, which V8 is slow to make.
const BYTES_PROPERTY = {
  get(this: HasStored) {
    return this[STORED].bytes();
  },
};
const SHARED_VALUE_PROPERTY = {
  enumerable: true,
  get(this: HasStored) {
    return this[STORED].sharedValue();
  },
};
/** A log would show the getter in place of the value. */
const INSPECT_PROPERTY = {
  value(this: object) {
    return { ...this };
  },
};

/** @internal Returns the JSON of a put, with its further `fields`. */
export function encodePut(fields: object, value: Value, given: string | undefined, attached: Attachments): string {
  const keepType = (given === undefined && types.isUint8Array(value)) || undefined;
  const contentType = given === undefined ? guessType(value) : given;
  const data = isJson(contentType) && !types.isUint8Array(value) ? stringify(value) : value;
  return encode({ keepType, contentType, ...fields }, value, isVerbatim(data) ? attached.add(data) : undefined);
}

/** @internal Returns the JSON of a comparison. JSON stays in the document, because only there white space is ignored. */
export function encodeComparison(
  fields: object,
  value: Value,
  given: string | undefined,
  attached: Attachments,
): string {
  const contentType = given === undefined ? guessType(value) : given;
  const isAttached = isVerbatim(value) && !(typeof value === "string" && isJson(contentType));
  return encode({ contentType, ...fields }, value, isAttached ? attached.add(value) : undefined);
}

/** @internal Gives a document its `value` and `bytes`, which are among `attached`. One without a value stays so. */
export function decode<T>(document: Encoded<T>, attached: Buffer): T {
  const { value: span, encoding: _, ...fields }: Attached = document;
  if (span === undefined) return fields as T;
  return toEntry(fields, viewOf(attached, span)) as T;
}

/** @internal Adds `value` and `bytes` to `fields`. `view` has the value within a message. */
export function toEntry<Fields extends Typed>(fields: Fields, view: Buffer): Fields & Content {
  const entry = withBytes(fields, view);
  entry.value = entry[STORED].value();
  return entry;
}

/** @internal Like {@link toEntry}, for an entry that many callers share. Its value is parsed at the first use. */
export function toSharedEntry<Fields extends Typed>(fields: Fields, view: Buffer): Readonly<Fields & Content> {
  Object.defineProperty(fields, "value", SHARED_VALUE_PROPERTY);
  Object.defineProperty(fields, inspect.custom, INSPECT_PROPERTY);
  return Object.freeze(withBytes(fields, view));
}

/** Half of a surrogate pair has no bytes. A string with one stays in the document, and the gateway refuses it. */
function isVerbatim(value: Value): value is string | Uint8Array {
  // Under Jest, `instanceof` can miss the bytes that Node.js has made.
  return typeof value === "string" ? value.isWellFormed() : types.isUint8Array(value);
}

function encode(fields: object, value: Value, span: Span | undefined): string {
  const json = span ? `[${span}],"encoding":"attached"` : stringify(value as Json);
  return `{"value":${json},${JSON.stringify(fields).slice(1)}`;
}

function withBytes<Fields extends Typed>(fields: Fields, view: Buffer): Fields & Content & HasStored {
  Object.defineProperty(fields, STORED, { value: new Stored(view, fields.contentType ?? "") });
  return Object.defineProperty(fields, "bytes", BYTES_PROPERTY) as Fields & Content & HasStored;
}
