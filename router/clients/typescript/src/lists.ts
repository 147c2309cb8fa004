import type { CallOptions } from "./call.js";
import { withQuery } from "./paths.js";
import { countDown } from "./time.js";
import type { Transport } from "./transport.js";

/** A complete list. */
export interface Listing<T> {
  items: T[];
  /** Pass this as `since` to {@link Wardlock.watch} to get every change that the list may lack. */
  token: string;
}

/** @internal Reads all pages of a list, whose items are in the field `field`. */
export async function list<T>(
  transport: Transport,
  path: string,
  field: string,
  query: Record<string, string | boolean | undefined>,
  options: CallOptions = {},
): Promise<Listing<T>> {
  type Page = { next: string | null; token: string } & Record<string, T[]>;
  const limits = countDown(options);
  const read = (after?: string) => transport.get<Page>(withQuery(path, { ...query, limit: 1000, after }), limits);
  const first = await read();
  const items: T[] = [];
  for (let page = first; ; page = await read(page.next)) {
    items.push(...(page[field] ?? []));
    if (page.next === null) return { items, token: first.token };
  }
}
