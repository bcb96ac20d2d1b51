// Reads protobuf in the form that this program writes. Other input is not an error: the caller passes it to protobuf-es, which reads
// everything but is several times slower.

import { ARENA_CHUNK_BYTES, NO_BYTES } from "../../core/messages.js";

/** Wire types. A tag combines one of these with the field number, shifted left by three. */
export const VARINT = 0;
export const BYTES = 2;

const MAX_ENUM = 2 ** 31 - 1;

export class PlainReader {
  position = 0;
  isPlain = true;
  readonly #bytes: Uint8Array;
  /** A copy of the bytes from `#keptFrom` to `#keptTo`, which entries are views of. */
  #kept = NO_BYTES;
  #keptFrom = 0;
  #keptTo = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  /** Marks the input as unsupported, which ends every reading loop. */
  abandon(): void {
    this.isPlain = false;
    this.position = Number.POSITIVE_INFINITY;
  }

  /** Calls `read` with the tag of each field up to `end`. Fields must be in ascending order and must not repeat. */
  fields(end: number, read: (tag: number) => void): void {
    for (let last = 0; this.position < end; ) {
      const tag = this.varint();
      if (tag <= last) this.abandon();
      else read(tag);
      last = tag;
    }
    if (this.position !== end) this.abandon();
  }

  varint(): number {
    let value = 0;
    for (let factor = 1; factor <= 2 ** 49; factor *= 0x80) {
      const byte = this.#bytes[this.position];
      if (byte === undefined) break;
      this.position += 1;
      value += (byte & 0x7f) * factor;
      if (byte < 0x80 && value <= Number.MAX_SAFE_INTEGER) return value;
    }
    this.abandon();
    return 0;
  }

  bigint(): bigint {
    return BigInt(this.varint());
  }

  enumeration(): number {
    const value = this.varint();
    if (value > MAX_ENUM) this.abandon();
    return value;
  }

  /** Reads a length, and returns the position at which the value ends. */
  end(): number {
    const length = this.varint();
    const end = this.position + length;
    if (end > this.#bytes.length) this.abandon();
    return end;
  }

  /** Copies the bytes up to at least `end`, unless they are copied already. One copy serves many entries. */
  keep(end: number): void {
    if (!this.isPlain || end <= this.#keptTo) return;
    this.#keptFrom = this.position;
    this.#keptTo = Math.max(end, Math.min(this.position + ARENA_CHUNK_BYTES, this.#bytes.length));
    const length = this.#keptTo - this.#keptFrom;
    // Recent versions of Node would take a whole chunk from their pool, and it would keep a much larger buffer alive.
    this.#kept = length < ARENA_CHUNK_BYTES / 2 ? Buffer.allocUnsafe(length) : Buffer.allocUnsafeSlow(length);
    this.#kept.set(this.#bytes.subarray(this.#keptFrom, this.#keptTo));
  }

  bytes(end: number): Uint8Array {
    const start = this.position;
    if (!this.isPlain || end === start) return NO_BYTES;
    this.position = end;
    if (end > this.#keptTo) return new Uint8Array(this.#bytes.subarray(start, end));
    const { buffer, byteOffset } = this.#kept;
    return new Uint8Array(buffer, byteOffset + start - this.#keptFrom, end - start);
  }

  /** Like `bytes`, but returns a view of the input. */
  view(end: number): Uint8Array {
    const start = this.position;
    if (!this.isPlain || end === start) return NO_BYTES;
    this.position = end;
    return this.#bytes.subarray(start, end);
  }
}
