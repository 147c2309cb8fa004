interface Link<T> {
  readonly item: T;
  readonly priority: number;
  previous: Link<T> | undefined;
  next: Link<T> | undefined;
}

/** A queue that an item can leave in constant time. A `Set` gets slow when many of its first items are deleted. */
export class Queue<T> {
  size = 0;
  #head: Link<T> | undefined;
  #tail: Link<T> | undefined;

  get first(): T | undefined {
    return this.#head?.item;
  }

  get last(): T | undefined {
    return this.#tail?.item;
  }

  /** Adds an item behind all of the same or a higher priority. Call the result once, to remove it. */
  add(item: T, priority = 0): () => void {
    let previous = this.#tail;
    while (previous && previous.priority < priority) previous = previous.previous;
    const link: Link<T> = { item, priority, previous, next: previous ? previous.next : this.#head };
    this.#join(link, link.next);
    this.#join(previous, link);
    this.size++;
    return () => {
      this.size--;
      this.#join(link.previous, link.next);
      // A dead link in the old generation would keep all later items alive until the next full garbage collection.
      link.previous = undefined;
      link.next = undefined;
    };
  }

  /** The current item may be removed during the iteration. */
  *[Symbol.iterator](): Iterator<T> {
    for (let link = this.#head; link;) {
      const { item, next } = link;
      yield item;
      link = next;
    }
  }

  #join(previous: Link<T> | undefined, next: Link<T> | undefined): void {
    if (previous) previous.next = next;
    else this.#head = next;
    if (next) next.previous = previous;
    else this.#tail = previous;
  }
}
