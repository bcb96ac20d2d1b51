// Copies values into shared chunks of memory, because an allocation for each small value would cost more than the rest of its
// write. The values of a chunk are freed together, which suits long-lived values that are replaced in the order of their arrival.

const CHUNK_BYTES = 8 * 1024;

export class ValueArena {
  #chunk = new Uint8Array(0);
  #used = 0;

  copy(value: Uint8Array): Uint8Array {
    const { length } = value;
    if (length > CHUNK_BYTES / 2) return new Uint8Array(value);
    if (this.#used + length > this.#chunk.length) {
      this.#chunk = new Uint8Array(CHUNK_BYTES);
      this.#used = 0;
    }
    const copy = this.#chunk.subarray(this.#used, this.#used + length);
    copy.set(value);
    this.#used += length;
    return copy;
  }
}
