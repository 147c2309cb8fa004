/**
 * Collections for entries that come and go with each call.
 *
 * V8 links each outgrown table of a `Map` or a `Set` to its successor. Once one table is in the old generation, that
 * chain keeps all later entries alive until a full garbage collection, so that each minor one copies several times
 * as much. These collections end the chain by moving to a new `Map` now and then.
 *
 * @module
 */

const MIN_DELETIONS = 128;

export class BusyMap<K, V> {
  #map = new Map<K, V>();
  #deletions = 0;

  get size(): number {
    return this.#map.size;
  }

  has(key: K): boolean {
    return this.#map.has(key);
  }

  get(key: K): V | undefined {
    return this.#map.get(key);
  }

  set(key: K, value: V): void {
    this.#map.set(key, value);
  }

  delete(key: K): boolean {
    if (!this.#map.delete(key)) return false;
    if (++this.#deletions > MIN_DELETIONS + this.#map.size) {
      this.#map = new Map(this.#map);
      this.#deletions = 0;
    }
    return true;
  }

  /** Visits the entries that exist now, except those that are deleted before their turn. */
  *[Symbol.iterator](): Generator<[K, V]> {
    for (const entry of [...this.#map]) if (this.#map.has(entry[0])) yield entry;
  }

  *keys(): Generator<K> {
    for (const [key] of this) yield key;
  }

  *values(): Generator<V> {
    for (const [, value] of this) yield value;
  }
}

export class BusySet<T> {
  readonly #map = new BusyMap<T, true>();

  get size(): number {
    return this.#map.size;
  }

  has(item: T): boolean {
    return this.#map.has(item);
  }

  add(item: T): void {
    this.#map.set(item, true);
  }

  delete(item: T): boolean {
    return this.#map.delete(item);
  }

  [Symbol.iterator](): Iterator<T> {
    return this.#map.keys();
  }
}
