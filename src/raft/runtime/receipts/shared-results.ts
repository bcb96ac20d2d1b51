// Gives the retries of a key one copy of a large result, for as long as any of them holds it. A copy for each would let small requests
// fill the memory.

import { crc32 } from "../../../util/checksum.js";

/** A smaller copy takes about as much as its waiting call. */
const MIN_SHARED_BYTES = 4 * 1024;

interface Shared {
  readonly result: WeakRef<Buffer>;
  /** Shows whether a caller has overwritten or transferred the bytes. */
  readonly checksum: number;
}

const SHARED = new WeakSet<Uint8Array>();

/** Whether a call that holds this result takes no memory of its own for it. */
export function isSharedResult(result: Uint8Array): boolean {
  return SHARED.has(result);
}

export class SharedResults {
  readonly #shared = new Map<number, Shared>();
  readonly #unused = new FinalizationRegistry<number>((index) => {
    if (this.#shared.get(index)?.result.deref() === undefined) this.#shared.delete(index);
  });

  get(index: number): Buffer | undefined {
    const shared = this.#shared.get(index);
    const result = shared?.result.deref();
    return result !== undefined && crc32(result) === shared?.checksum ? result : undefined;
  }

  /** Returns a copy, which `get` finds if it is large. */
  copy(index: number, stored: Buffer): Buffer {
    const result = Buffer.from(stored);
    if (result.length < MIN_SHARED_BYTES) return result;
    this.#shared.set(index, { result: new WeakRef(result), checksum: crc32(result) });
    this.#unused.register(result, index);
    SHARED.add(result);
    return result;
  }
}
