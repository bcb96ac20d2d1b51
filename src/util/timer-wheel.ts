// Schedules many items at a coarse resolution. Scheduling and cancelling take constant time.

export class TimerWheel<T> {
  readonly #slots = new Map<number, Set<T>>();
  readonly #slotOf = new Map<T, number>();
  /** All earlier slots are empty. */
  #current: number;

  constructor(
    private readonly resolutionMs: number,
    nowMs: number,
  ) {
    this.#current = Math.floor(nowMs / resolutionMs);
  }

  /** Replaces an earlier schedule of the same item. */
  schedule(item: T, dueMs: number): void {
    this.cancel(item);
    const slot = Math.max(Math.ceil(dueMs / this.resolutionMs), this.#current);
    this.#slots.set(slot, (this.#slots.get(slot) ?? new Set<T>()).add(item));
    this.#slotOf.set(item, slot);
  }

  cancel(item: T): void {
    const slot = this.#slotOf.get(item);
    if (slot === undefined) return;
    this.#slotOf.delete(item);
    const items = this.#slots.get(slot);
    items?.delete(item);
    if (items?.size === 0) this.#slots.delete(slot);
  }

  /** Removes and returns at most `limit` items that are due, the earliest slot first. */
  takeDue(nowMs: number, limit: number): T[] {
    const due: T[] = [];
    for (; this.#current * this.resolutionMs <= nowMs; this.#current += 1) {
      for (const item of this.#slots.get(this.#current) ?? []) {
        if (due.length >= limit) return due;
        this.cancel(item);
        due.push(item);
      }
    }
    return due;
  }
}
