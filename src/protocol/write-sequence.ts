// The client's side of a session: numbers its writes, and tracks which of them have finished.

export class WriteSequence {
  /** The writes above `#finishedBelow` that have finished out of order. */
  readonly #finished = new Set<bigint>();
  #finishedBelow = 1n;
  #last = 0n;

  /** Every write below this number has finished, so its result is no longer needed. */
  get finishedBelow(): bigint {
    return this.#finishedBelow;
  }

  /** The number of writes that have begun and not finished. */
  get inFlight(): number {
    return Number(this.#last + 1n - this.#finishedBelow) - this.#finished.size;
  }

  /** Returns the number for all attempts of a new write. */
  begin(): bigint {
    this.#last += 1n;
    return this.#last;
  }

  /** Must be called when a write has finished, successfully or not. */
  end(sequence: bigint): void {
    if (sequence > this.#finishedBelow) this.#finished.add(sequence);
    if (sequence !== this.#finishedBelow) return;
    do this.#finishedBelow += 1n;
    while (this.#finished.size > 0 && this.#finished.delete(this.#finishedBelow));
  }
}
