/**
 * The bytes of a value that was read, and what they mean for its type.
 *
 * 1. A value keeps at most twice its size of a message in memory.
 * 2. Each buffer that is handed out has memory of its own, so it shows nothing else, and changing it affects nobody.
 *
 * @module
 */

import { isUtf8 } from "node:buffer";
import { types } from "node:util";
import { compact, copy } from "./attached.js";
import { freeze, parse } from "./json.js";
import { BYTES, isJson } from "./media.js";
import type { Value } from "./values.js";

export class Stored {
  readonly #contentType: string;
  /** A string if the value is text or JSON. */
  readonly #data: Buffer | string;
  #shared: Value | undefined;

  /** `view` is a part of a message. */
  constructor(view: Buffer, contentType: string) {
    this.#contentType = contentType;
    this.#data = contentType !== BYTES && isUtf8(view) ? view.toString() : compact(view);
  }

  bytes(): Buffer {
    return copy(this.#data);
  }

  value(): Value {
    if (typeof this.#data !== "string") return this.bytes();
    if (!isJson(this.#contentType)) return this.#data;
    try {
      return parse(this.#data);
    } catch {
      // A string would pass for a JSON string, and get quotes when it is stored again.
      return this.bytes();
    }
  }

  /** Returns the value for many callers. It is parsed once, and frozen. */
  sharedValue(): Value {
    if (this.#shared !== undefined) return this.#shared;
    const value = this.value();
    // Bytes cannot be frozen, so each use gets its own.
    if (!types.isUint8Array(value)) this.#shared = freeze(value);
    return value;
  }
}
