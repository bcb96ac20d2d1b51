// The primitives that compiled codecs call. They support what encoders normally produce, and throw UNSUPPORTED for anything else.

/** Not a failure: the caller passes the input to protobuf-es, which supports everything and reports real errors. */
export const UNSUPPORTED = new Error("the compiled codec does not support this input");

export const NO_BYTES = new Uint8Array(0);
const MAX_SAFE = BigInt(Number.MAX_SAFE_INTEGER);

export function unsupported(): never {
  throw UNSUPPORTED;
}

export class WireReader {
  position = 0;

  constructor(private readonly input: Uint8Array) {}

  /** Reads a varint below 2^31. */
  small(): number {
    let value = 0;
    for (let shift = 0; shift <= 28; shift += 7) {
      const byte = this.input[this.position++] ?? unsupported();
      if (shift === 28 && byte > 7) break;
      value |= (byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    return unsupported();
  }

  uint64(): bigint {
    let low = 0;
    for (let factor = 1; factor < 2 ** 49; factor *= 0x80) {
      const byte = this.input[this.position++] ?? unsupported();
      low += (byte & 0x7f) * factor;
      if (byte < 0x80) return BigInt(low);
    }
    const start = this.position;
    const high = this.small();
    if (high >= 2 ** 15 || this.position - start > 3) unsupported();
    return (BigInt(high) << 49n) | BigInt(low);
  }

  int64(): bigint {
    return BigInt.asIntN(64, this.uint64());
  }

  bool(): boolean {
    return this.small() !== 0;
  }

  /** Reads a length, and returns the position at which the value ends. */
  end(): number {
    const end = this.small() + this.position;
    return end <= this.input.length ? end : unsupported();
  }

  /** Returns a view of the input. */
  bytes(): Uint8Array {
    const end = this.end();
    const start = this.position;
    this.position = end;
    return end === start ? NO_BYTES : this.input.subarray(start, end);
  }

  string(): string {
    const { buffer, byteOffset, length } = this.bytes();
    const text = Buffer.from(buffer, byteOffset, length).toString("utf8");
    // Decoders differ on invalid UTF-8 and on a byte order mark.
    return text.includes("\ufffd") || text.startsWith("\ufeff") ? unsupported() : text;
  }
}

/** Checks the values of fields, and returns the size of their encoding. */
export const SIZES = {
  small(value: unknown): number {
    if (typeof value !== "number" || (value | 0) !== value || value < 0) return unsupported();
    return varintBytes(value);
  },
  uint64(value: unknown): number {
    if (typeof value !== "bigint" || value < 0n) return unsupported();
    if (value <= MAX_SAFE) return varintBytes(Number(value));
    return value < 2n ** 64n ? 7 + varintBytes(Number(value >> 49n)) : unsupported();
  },
  int64(value: unknown): number {
    if (typeof value !== "bigint" || BigInt.asIntN(64, value) !== value) return unsupported();
    return value < 0n ? 10 : SIZES.uint64(value);
  },
  bool: (value: unknown): number => (typeof value === "boolean" ? 1 : unsupported()),
  bytes: (value: unknown): number =>
    value instanceof Uint8Array ? delimitedBytes(value.length) : unsupported(),
  string: (value: unknown): number =>
    typeof value === "string" ? delimitedBytes(Buffer.byteLength(value)) : unsupported(),
} as const;

export function delimitedBytes(length: number): number {
  return varintBytes(length) + length;
}

export function varintBytes(value: number): number {
  let bytes = 1;
  for (let limit = 0x80; value >= limit; limit *= 0x80) bytes += 1;
  return bytes;
}

/** Writes values that `SIZES` has accepted. */
export class WireWriter {
  #position = 0;
  #nextLength = 0;

  /** @param lengths the sizes of the nested messages, in the order in which they begin */
  constructor(
    private readonly output: Buffer,
    private readonly lengths: readonly number[],
  ) {}

  /** Writes the length of the next nested message. */
  begin(): void {
    this.small(this.lengths[this.#nextLength++] ?? 0);
  }

  /** Writes any non-negative safe integer. */
  small(value: number): void {
    let rest = value;
    for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) this.output[this.#position++] = (rest & 0x7f) | 0x80;
    this.output[this.#position++] = rest;
  }

  uint64(value: bigint): void {
    if (value > MAX_SAFE) {
      // The extra bit forces seven bytes with a continuation flag, and an eighth that is overwritten.
      this.small(Number(BigInt.asUintN(49, value)) + 2 ** 49);
      this.#position -= 1;
    }
    this.small(Number(value > MAX_SAFE ? value >> 49n : value));
  }

  int64(value: bigint): void {
    this.uint64(value < 0n ? BigInt.asUintN(64, value) : value);
  }

  bool(value: boolean): void {
    this.small(value ? 1 : 0);
  }

  bytes(value: Uint8Array): void {
    this.small(value.length);
    this.output.set(value, this.#position);
    this.#position += value.length;
  }

  string(value: string): void {
    this.small(Buffer.byteLength(value));
    this.#position += this.output.write(value, this.#position);
  }
}
