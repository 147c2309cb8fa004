/**
 * Reads the values under a prefix, once or with their updates.
 *
 * Either comes in parts, of which the last has a token. Nothing is handed on before that, and the parts of an attempt
 * that fails are dropped.
 *
 * @module
 */

import { Attachments, compact, viewOf } from "./attached.js";
import type { CallOptions } from "./call.js";
import type { ConfigEntry } from "./config.js";
import { Deferred } from "./deferred.js";
import type { Changes, Feed, Sink } from "./feed.js";
import type { Listing } from "./lists.js";
import { withQuery } from "./paths.js";
import { type Confirmation, completeAt, openCall, type Stream } from "./stream.js";
import type { Transport } from "./transport.js";
import { toEntry, toSharedEntry } from "./values.js";

/** The default time for all values of a prefix to be read and to arrive. */
export const LOAD_TIMEOUT = 120_000;
/** The gateway takes up to 60 s for a large read. */
const MAX_READ_SILENCE = 70_000;
const PATH = "/config:snapshot";

type Listed = Omit<ConfigEntry, "value" | "bytes">;

/** The first four lists are of equal length. The values follow each other in their order. */
interface Part extends Confirmation {
  paths: string[];
  versions: number[];
  sizes: number[];
  contentTypes: string[];
  deleted?: string[];
  token?: string;
  replace?: boolean;
}

/** Reads one state. */
export function readSnapshot(
  transport: Transport,
  prefix: string,
  options?: CallOptions,
): Promise<Listing<ConfigEntry>> {
  return readParts(transport, { prefix }, options, (part, attached) => mapValues(part, attached, toEntry));
}

/** Reads one state without its values. */
export function readListing(transport: Transport, prefix: string, options?: CallOptions): Promise<Listing<Listed>> {
  return readParts(transport, { prefix, values: false, versions: true }, options, listedIn);
}

async function readParts<T>(
  transport: Transport,
  query: Record<string, string | boolean>,
  options: CallOptions | undefined,
  itemsOf: (part: Part, attached: Buffer) => T[],
): Promise<Listing<T>> {
  const { signal, timeout = LOAD_TIMEOUT } = options ?? {};
  const path = withQuery(PATH, query);
  let items: T[] = [];
  const stream: Stream<Part> = {
    firstSilence: MAX_READ_SILENCE,
    begin() {
      items = [];
      return path;
    },
    onAnswer(part, attached) {
      for (const item of itemsOf(part, attached)) items.push(item);
    },
  };
  const attached = new Attachments();
  const { body } = await transport.send<{ token: string }>({ method: "GET", path, attached, stream, signal, timeout });
  return { items, token: body.token };
}

/** Keeps a cache of values up to date. Updates are applied as they arrive, so none ever waits for a reader. */
export class ValueFeed implements Feed<ConfigEntry> {
  readonly #transport: Transport;
  readonly #prefix: string;
  #token: string | undefined;

  constructor(transport: Transport, prefix: string) {
    this.#transport = transport;
    this.#prefix = prefix;
  }

  async run(sink: Sink<ConfigEntry>, signal: AbortSignal): Promise<void> {
    let changes: Changes<ConfigEntry> = [];
    const stream: Stream<Part> = {
      firstSilence: MAX_READ_SILENCE,
      begin: () => {
        changes = [];
        return withQuery(PATH, { prefix: this.#prefix, follow: true, since: this.#token });
      },
      onAnswer: (part, attached, sentAt) => {
        const group: Deferred<ConfigEntry>[] = [];
        mapValues(part, compact(attached), (listed, view) =>
          changes.push([listed.path, new Deferred(group, () => toSharedEntry(listed, view))]),
        );
        for (const path of part.deleted ?? []) changes.push([path, undefined]);
        if (part.token === undefined) return;
        sink.apply({ changes, replaces: part.replace, completeAt: completeAt(part, sentAt) });
        changes = [];
        this.#token = part.token;
      },
      // Another credential may see other paths.
      onDenied: () => {
        this.#token = undefined;
      },
    };
    await this.#transport.send(openCall(stream, signal));
  }
}

function listedIn({ paths, versions, contentTypes }: Part): Listed[] {
  return paths.map((path, index) => ({ path, version: versions[index], contentType: contentTypes[index] }) as Listed);
}

function mapValues<T>(part: Part, attached: Buffer, make: (listed: Listed, view: Buffer) => T): T[] {
  let offset = 0;
  return listedIn(part).map((listed, index) => {
    const view = viewOf(attached, [offset, part.sizes[index] as number]);
    offset += view.length;
    return make(listed, view);
  });
}
