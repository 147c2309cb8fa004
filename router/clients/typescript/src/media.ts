/**
 * The media types of configuration values.
 *
 * @module
 */

import { types } from "node:util";
import type { Value } from "./values.js";

export const BYTES = "application/octet-stream";
const TEXT = "text/plain; charset=utf-8";
const JSON_TYPE = "application/json";

export function guessType(value: Value): string {
  if (types.isUint8Array(value)) return BYTES;
  return typeof value === "string" ? TEXT : JSON_TYPE;
}

export function isJson(contentType: string): boolean {
  return /^\s*(application\/json|[^/;]+\/[^;]+\+json)\s*(;|$)/i.test(contentType);
}
