/**
 * Finds out what has become of a registered instance.
 *
 * If it is absent, either an operator has removed it, or a successor has taken its id and left. Only the service's
 * events tell these apart, so each look that finds the instance keeps a watch token from just before.
 *
 * @module
 */

import { hasCode, ignore } from "./errors.js";
import { instancePath, withQuery } from "./paths.js";
import { sleep } from "./time.js";
import type { Transport } from "./transport.js";
import type { WatchEvent } from "./watch.js";

/** An older token serves as well, until the shard has dropped the events since then. */
const TOKEN_REUSE = 2000;

/** @internal `ours` is also the finding of a client that may not read the service. */
export type Finding = "ours" | "replaced" | "removed" | "absent";

/** @internal Reads a document. */
export type Read = <T>(path: string) => Promise<T>;

/** @internal The recent watch tokens of a client, which all its instances of a service share. */
export class Tokens {
  readonly #transport: Transport;
  readonly #recent = new Map<string, Promise<string | undefined>>();

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Without a token the instance can still be checked, so a failure is no error. */
  of(service: string): Promise<string | undefined> {
    const recent = this.#recent.get(service);
    if (recent) return recent;
    const page = this.#transport.get<{ next: string }>(withQuery("/watch", { service, wait: 0 }), { background: true });
    const token = page.then(({ next }) => next).catch(() => undefined);
    this.#recent.set(service, token);
    void sleep(TOKEN_REUSE).then(() => this.#recent.delete(service));
    return token;
  }
}

/** @internal */
export class Inspector {
  readonly #tokens: Tokens;
  readonly #service: string;
  readonly #instanceId: string;
  readonly #isOurs: (sessionId: string | undefined) => boolean;
  /** A watch token from before the instance was last known to be ours. */
  #token: Promise<string | undefined> | undefined;
  /** The latest revision at which the instance was ours. */
  #revision = 0;

  constructor(tokens: Tokens, service: string, instanceId: string, isOurs: (sessionId: string | undefined) => boolean) {
    this.#tokens = tokens;
    this.#service = service;
    this.#instanceId = instanceId;
    this.#isOurs = isOurs;
  }

  /** Takes a watch token for a write that is about to list the instance. The write need not wait for it. */
  beforeListing(): void {
    this.#token = this.#tokens.of(this.#service);
  }

  onWritten(revision: number): void {
    this.#revision = Math.max(this.#revision, revision);
  }

  /** Looks at an instance that should be listed, and so can have been removed. */
  async inspect(read: Read, { renewsToken }: { renewsToken: boolean }): Promise<Finding> {
    const token = renewsToken && (await this.#tokens.of(this.#service));
    const finding = await this.look(read);
    if (finding === "ours" && token) this.#token = Promise.resolve(token);
    return finding === "absent" && (await this.#wasRemoved(read)) ? "removed" : finding;
  }

  /** Tells who has the id now. */
  async look(read: Read): Promise<Finding> {
    try {
      const instance = await read<{ sessionId?: string; revision: number }>(
        instancePath(this.#service, this.#instanceId),
      );
      if (!this.#isOurs(instance.sessionId)) return "replaced";
      this.onWritten(instance.revision);
      return "ours";
    } catch (error) {
      if (hasCode(error, "no-such-instance")) return "absent";
      if (hasCode(error, "access-denied")) return "ours";
      throw error;
    }
  }

  /** Whether the instance was deregistered while it was ours. After a gap in the events, that is unknown. */
  async #wasRemoved(read: Read): Promise<boolean> {
    for (let since = await this.#token; since;) {
      const path = withQuery("/watch", { service: this.#service, wait: 0, limit: 1000, since });
      const page = await read<{ events: WatchEvent[]; next: string }>(path).catch(
        ignore("compacted", "restored", "access-denied"),
      );
      const end = page?.events.find((event) => this.#endsOurs(event));
      if (end) return end.event === "deregistered" && end.reason === "deregistered";
      since = page?.events.length ? page.next : undefined;
    }
    return false;
  }

  #endsOurs(event: WatchEvent): boolean {
    if (event.kind !== "service" || event.instanceId !== this.#instanceId) return false;
    return event.event !== "health" && event.revision > this.#revision;
  }
}
