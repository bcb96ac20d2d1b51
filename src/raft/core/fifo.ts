// A list that grows at its end and shrinks at its front, in constant time for each item. An array would copy or move all that remain.

export class Fifo<T> {
  /** The items, after `#start` empty slots. */
  #slots: (T | undefined)[] = [];
  #start = 0;

  get length(): number {
    return this.#slots.length - this.#start;
  }

  /** @param position at least 0 */
  at(position: number): T | undefined {
    return this.#slots[this.#start + position];
  }

  /** Returns a copy of the items in `[start, end)`. */
  slice(start: number, end: number): T[] {
    return this.#slots.slice(this.#start + start, this.#start + end) as T[];
  }

  push(item: T): void {
    this.#slots.push(item);
  }

  /** Keeps only the first `length` items. */
  truncate(length: number): void {
    this.#slots.length = this.#start + length;
  }

  dropFirst(count: number): void {
    if (count === 0) return;
    const end = this.#start + count;
    if (2 * end >= this.#slots.length) {
      this.#slots = this.#slots.slice(end);
      this.#start = 0;
    } else {
      this.#slots.fill(undefined, this.#start, end);
      this.#start = end;
    }
  }
}
