// Reuses the buffer of consecutive large envelopes. V8 collects memory outside its heap late, so with a new buffer for each, a
// leader that catches up a peer would grow by tens of megabytes.

const MIN_BYTES = 64 * 1024;

export class BufferPool {
  #spare: Buffer | undefined;

  /** Returns an uninitialized buffer of at least this size. */
  take(bytes: number): Buffer {
    const spare = this.#spare;
    // A small request is rarely followed by a large one.
    this.#spare = undefined;
    if (bytes < MIN_BYTES) return Buffer.allocUnsafe(bytes);
    if (spare !== undefined && spare.length >= bytes) return spare;
    return Buffer.allocUnsafeSlow(Math.ceil(bytes / MIN_BYTES) * MIN_BYTES);
  }

  /** Returns a buffer to the pool. */
  release(memory: Buffer): void {
    if (memory.length >= MIN_BYTES) this.#spare = memory;
  }
}
