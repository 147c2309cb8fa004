/**
 * Decides in which order gateways, and the IP addresses of one, are tried.
 *
 * The order is random, so that a fleet spreads over them. What has failed goes last, the latest failure at the very
 * end. All failures count until a call is served, or two bad gateways could hide a good one for ever.
 */
export class Spread {
  /** The keys of what has failed, from the earliest to the latest. */
  #failed: string[] = [];

  /** Returns the items with the failed ones last, and the others in their given order. */
  order<T>(items: readonly T[], key: (item: T) => string): T[] {
    return items.toSorted((a, b) => this.#failed.indexOf(key(a)) - this.#failed.indexOf(key(b)));
  }

  onFailure(...keys: string[]): void {
    this.#failed = [...this.#failed.filter((key) => !keys.includes(key)), ...keys];
  }

  onServed(): void {
    this.#failed = [];
  }
}

/** Returns the items in random order. */
export function shuffled<T>(items: readonly T[]): T[] {
  return items
    .map((item) => ({ item, rank: Math.random() }))
    .sort((a, b) => a.rank - b.rank)
    .map(({ item }) => item);
}
