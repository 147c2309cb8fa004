/**
 * The open call of a watch, and the events that its reader has yet to take (rule 8).
 *
 * The socket is always read, so a reader that falls behind costs the call: it is given up, and made again from the last
 * kept page when the reader has taken all.
 *
 * @module
 */

import { onAbort } from "./abort.js";
import { withQuery } from "./paths.js";
import { type Confirmation, completeAt, openCall, type Stream } from "./stream.js";
import { now } from "./time.js";
import type { Transport } from "./transport.js";
import { decode, type Encoded } from "./values.js";
import type { WatchEvent, WatchOptions } from "./watch.js";

/** The limit of the pages that wait behind the first, as the length of their JSON and their values. */
const MAX_BACKLOG = 2 ** 20;
/** A reader that takes nothing for this long may have dropped the watch, which must not stay open for ever. */
const MAX_IDLE = 30_000;

/** The query of a watch. */
export type Filter = Omit<WatchOptions, "since" | "signal"> & { confirm?: boolean };

interface PageDocument extends Confirmation {
  events: Encoded<WatchEvent>[];
  next: string;
}

/** One or more pages in a row. */
export interface Page {
  events: WatchEvent[];
  next: string;
  /** With `confirm`: the pages so far have every event that was complete at this time. */
  completeAt?: number;
}

export class Pages {
  readonly #transport: Transport;
  readonly #filter: Filter;
  readonly #signal: AbortSignal | undefined;
  /** The token of the last page that was kept. */
  #token: string | undefined;
  #start: string | undefined;
  #kept: Page | undefined;
  #backlog = 0;
  #keptSince = 0;
  #call: AbortController | undefined;
  /** The failure that follows the kept pages. */
  #failure: { error: unknown } | undefined;
  #wake = () => {};
  #isClosed = false;

  constructor(transport: Transport, filter: Filter, since: string | undefined, signal: AbortSignal | undefined) {
    this.#transport = transport;
    this.#filter = filter;
    this.#token = since;
    this.#start = since;
    this.#signal = signal;
  }

  /** Waits until the watch has begun, and returns the token from which its events count. */
  async begin(): Promise<string | undefined> {
    await this.#arrival();
    return this.#start;
  }

  /** Waits for a page, and returns all that have arrived, or nothing after `close`. It can go on after a failure. */
  async take(): Promise<Page | undefined> {
    await this.#arrival();
    return this.poll();
  }

  /** Returns the pages that have arrived, without waiting for one. */
  poll(): Page | undefined {
    const page = this.#kept;
    this.#kept = undefined;
    return page;
  }

  close(): void {
    this.#isClosed = true;
    this.#kept = undefined;
    this.#call?.abort();
  }

  async #arrival(): Promise<void> {
    while (!this.#isClosed) {
      this.#signal?.throwIfAborted();
      if (this.#kept) return;
      const failure = this.#failure;
      this.#failure = undefined;
      if (failure) throw failure.error;
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
        if (!this.#call) void this.#open();
      });
    }
  }

  async #open(): Promise<void> {
    const call = new AbortController();
    const unsubscribe = onAbort(this.#signal, () => call.abort());
    const stream: Stream<PageDocument> = {
      begin: () => withQuery("/watch", { ...this.#filter, since: this.#token }),
      onAnswer: (document, attached, sentAt) => this.#keep(document, attached, sentAt),
    };
    this.#call = call;
    try {
      await this.#transport.send(openCall(stream, call.signal));
    } catch (error) {
      if (!call.signal.aborted) this.#failure = { error };
    }
    unsubscribe();
    this.#call = undefined;
    this.#wake();
  }

  #keep(document: PageDocument, attached: Buffer, sentAt: number): void {
    const { next } = document;
    const events = document.events.map((event) => decode<WatchEvent>(event, attached));
    if (this.#kept) this.#backlog += JSON.stringify(document).length + attached.length;
    else {
      this.#kept = { events: [], next };
      this.#backlog = 0;
      this.#keptSince = now();
    }
    // Without a token, the watch begins after its first page.
    if (this.#start === undefined) this.#start = next;
    else this.#kept.events.push(...events);
    this.#kept.next = next;
    this.#kept.completeAt = completeAt(document, sentAt) ?? this.#kept.completeAt;
    this.#token = next;
    if (this.#backlog > MAX_BACKLOG || now() - this.#keptSince > MAX_IDLE) this.#call?.abort();
    this.#wake();
  }
}
