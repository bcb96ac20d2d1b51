// Gives the retries of a key one copy of a large result, for as long as any of them holds it. A copy for each would let small requests
// fill the memory.

/** A smaller copy takes about as much as its waiting call. */
const MIN_SHARED_BYTES = 4 * 1024;

const SHARED = new WeakSet<Uint8Array>();

/** Whether other calls may hold the same bytes, so that a user's code must get a copy. */
export function isSharedResult(result: Uint8Array): boolean {
  return SHARED.has(result);
}

export function markAsShared(result: Uint8Array): void {
  SHARED.add(result);
}

export class SharedResults {
  readonly #shared = new Map<number, WeakRef<Buffer>>();
  readonly #unused = new FinalizationRegistry<number>((index) => {
    if (this.get(index) === undefined) this.#shared.delete(index);
  });

  get(index: number): Buffer | undefined {
    return this.#shared.get(index)?.deref();
  }

  /** Returns a copy, which `get` finds if it is large. */
  copy(index: number, stored: Buffer): Buffer {
    const result = Buffer.from(stored);
    if (result.length < MIN_SHARED_BYTES) return result;
    this.#shared.set(index, new WeakRef(result));
    this.#unused.register(result, index);
    markAsShared(result);
    return result;
  }
}
