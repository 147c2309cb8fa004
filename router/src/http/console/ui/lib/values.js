// Configuration values as text. They are read and written raw, so that no digit, key order or byte changes on the way.

import { pathOf, read } from "./api.js";

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
/** Deeper JSON is not indented further, which bounds the size of the result. */
const MAX_INDENT = 16;

/** @type {Value} */
export const NO_VALUE = { text: "", contentType: null };

/**
 * The path that reads one version.
 * @param {string} path
 * @param {number} version
 */
export function versionPath(path, version) {
  return `${pathOf("config", path)}?raw&version=${version}`;
}

/**
 * @param {string} rawPath A result of `versionPath`.
 * @returns {Promise<{data: Value}>}
 */
export async function readValue(rawPath) {
  const { response } = await read(rawPath);
  return { data: { text: decode(await response.arrayBuffer()), contentType: response.headers.get("content-type") } };
}

/**
 * The indented form of JSON that has no white space between its tokens, for display; null for any other value. Two such
 * values differ exactly where their indented forms do.
 * @param {Value} value
 */
export function indentCompactJson({ text, contentType }) {
  if (text === null || !isJson(contentType) || jsonError(text) !== null) return null;
  const [tokens, json] = [text.match(JSON_TOKEN) ?? [], text.trimEnd()];
  return tokens.join("") === json ? indent(tokens) + text.slice(json.length) : null;
}

/** @param {string | null | undefined} contentType */
export function isJson(contentType) {
  return /^application\/(.+\+)?json\b/i.test(contentType ?? "");
}

/**
 * The reason why a text is not JSON, or null.
 * @param {string} text
 */
export function jsonError(text) {
  try {
    JSON.parse(text.replace(/^\ufeff/, ""));
    return null;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/** @param {ArrayBuffer} bytes */
function decode(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

/**
 * Puts each member of valid JSON on its own line. `JSON.stringify` would round large numbers and reorder keys.
 * @param {string[]} tokens
 */
function indent(tokens) {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  const spaced = tokens.map((token) => {
    if (token === "{" || token === "[") {
      depth++;
      return token + newline();
    }
    if (token === "}" || token === "]") {
      depth--;
      return newline() + token;
    }
    if (token === ",") return token + newline();
    return token === ":" ? ": " : token;
  });
  return spaced.join("");
}
