/**
 * An entry of a cache that is made at its first use. Until then, its value stays in the message that has brought it, so
 * a large cache starts without copying its values.
 *
 * A message stays in memory only while all its entries are in the cache. An entry that is handed out does not keep it.
 */
export class Deferred<T> {
  readonly #group: Deferred<T>[];
  #make: (() => T) | undefined;
  #entry: T | undefined;

  /** `group` collects the entries of one message. */
  constructor(group: Deferred<T>[], make: () => T) {
    this.#group = group;
    this.#make = make;
    group.push(this);
  }

  entry(): T {
    this.#entry ??= this.#make?.();
    this.#make = undefined;
    return this.#entry as T;
  }

  /** Frees the message when this entry leaves the cache, by making the others. */
  drop(): void {
    for (const other of this.#group.splice(0)) if (other !== this) other.entry();
  }
}
