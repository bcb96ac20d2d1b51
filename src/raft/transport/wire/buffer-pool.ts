// Reuses the buffers of large envelopes. V8 collects memory outside its heap late, so with a new buffer for each, a leader would
// grow by tens of megabytes, and then collect its whole heap.

const MIN_BYTES = 8 * 1024;
/** The latest buffer is kept whatever its size. */
const MAX_SPARE_BYTES = 2 * 1024 * 1024;

export class BufferPool {
  /** The oldest comes first. The reference is weak, so that an idle node keeps none. */
  #spares: WeakRef<Buffer[]> | undefined;

  /** Returns an uninitialized buffer of at least this size. */
  take(bytes: number): Buffer {
    if (bytes < MIN_BYTES) return Buffer.allocUnsafe(bytes);
    // Envelopes of similar sizes share buffers, and a small one in flight does not occupy a much larger buffer.
    const size = 2 ** Math.ceil(Math.log2(bytes));
    const spares = this.#spares?.deref() ?? [];
    const at = spares.findLastIndex(({ length }) => length === size || length === 2 * size);
    const [spare] = at < 0 ? [] : spares.splice(at, 1);
    return spare ?? Buffer.allocUnsafeSlow(size);
  }

  /** @param memory a result of `take`, to which nothing refers any more */
  release(memory: Buffer): void {
    if (memory.length < MIN_BYTES) return;
    const spares = this.#spares?.deref() ?? [];
    if (spares.length === 0) this.#spares = new WeakRef(spares);
    while (spares.length > 0 && totalBytes(spares) + memory.length > MAX_SPARE_BYTES) spares.shift();
    spares.push(memory);
  }
}

function totalBytes(buffers: readonly Buffer[]): number {
  return buffers.reduce((sum, { length }) => sum + length, 0);
}
