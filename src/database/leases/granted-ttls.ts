// Counts the TTLs that a leader has granted, so that it knows the shortest without visiting every lease.

export class GrantedTtls {
  readonly #counts = new Map<number, number>();
  /** Undefined if it must be found again. */
  #shortestMs: number | undefined;

  get shortestMs(): number {
    if (this.#shortestMs !== undefined) return this.#shortestMs;
    this.#shortestMs = Number.POSITIVE_INFINITY;
    for (const ttlMs of this.#counts.keys()) this.#shortestMs = Math.min(this.#shortestMs, ttlMs);
    return this.#shortestMs;
  }

  add(ttlMs: number): void {
    this.#counts.set(ttlMs, (this.#counts.get(ttlMs) ?? 0) + 1);
    if (this.#shortestMs !== undefined) this.#shortestMs = Math.min(this.#shortestMs, ttlMs);
  }

  remove(ttlMs: number): void {
    const count = (this.#counts.get(ttlMs) ?? 0) - 1;
    if (count > 0) this.#counts.set(ttlMs, count);
    else this.#counts.delete(ttlMs);
    if (count === 0 && ttlMs === this.#shortestMs) this.#shortestMs = undefined;
  }
}
