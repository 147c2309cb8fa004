import { types } from "node:util";

/** A value that JSON can represent. */
export type Json = string | number | boolean | null | readonly Json[] | { readonly [key: string]: Json };

/**
 * A configuration value. A string is stored as `text/plain`, bytes as `application/octet-stream`, and anything else as
 * `application/json`. Each comes back as it was written. JSON is read by `JSON.parse`, which rounds numbers above 2⁵³.
 */
export type Value = Json | Uint8Array;

/** @internal A value as the API's documents have it. */
export interface Encoded {
  value?: Value;
  encoding?: string;
  contentType?: string;
}

/** @internal */
export function encode(value: Value, contentType?: string): Encoded {
  // To the API, a field that is null is absent.
  if (value === null) return encode(Buffer.from("null"), contentType ?? "application/json");
  // Under Jest, `instanceof` can miss the bytes that Node.js has made.
  if (!types.isUint8Array(value)) return { value, contentType };
  return { value: Buffer.from(value).toString("base64"), encoding: "base64", contentType };
}

/** @internal Turns the value of a document into bytes if it stands for some. The API sends them as text if it can. */
export function decode<T extends object>(document: T): T {
  const { encoding, ...rest } = document as Encoded;
  if (typeof rest.value !== "string" || !(encoding || rest.contentType === "application/octet-stream")) return document;
  return { ...rest, value: Buffer.from(rest.value, encoding ? "base64" : "utf8") } as T;
}
