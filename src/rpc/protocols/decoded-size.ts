// Estimates the memory of a decoded protobuf message from its encoding. Two bytes on the wire can become an object of hundreds.

import { type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";

/** A number in a property or a list. A 64-bit integer is a bigint. */
const NUMBER_BYTES = 32;
/** A Uint8Array, a string or the entry of an unknown field, without its content. */
const VALUE_BYTES = 192;
const MESSAGE_BYTES = 128;
/** Every field of a message has a default, and that of a list or of bytes is an object. */
const DEFAULT_BYTES = 32;
/** The cost of each byte that cannot be followed: in the worst case, every two bytes are an empty message. */
const WORST_CASE_FACTOR = 256;
/** protobuf-es refuses deeper messages by default. */
const MAX_DEPTH = 100;

interface Layout {
  readonly emptyBytes: number;
  readonly fields: ReadonlyMap<number, DescField>;
}

const layouts = new WeakMap<DescMessage, Layout>();

/** Includes the encoding, which `bytes` fields keep alive. Stops counting above `maxBytes`. */
export function decodedBinaryBytes(schema: DescMessage, bytes: Uint8Array, maxBytes: number): number {
  const scan = new Scan(bytes, maxBytes);
  return scan.message(schema, bytes.length, 0) ? scan.total : scan.total + bytes.length * WORST_CASE_FACTOR;
}

class Scan {
  total: number;
  #at = 0;

  constructor(
    private readonly bytes: Uint8Array,
    private readonly maxBytes: number,
  ) {
    this.total = bytes.length;
  }

  /** Returns false where the decoder might read the bytes differently. It goes by the schema, and ignores wire types. */
  message(schema: DescMessage, end: number, depth: number): boolean {
    const { emptyBytes, fields } = layoutOf(schema);
    this.total += emptyBytes;
    while (this.#at < end && this.total <= this.maxBytes) {
      const tag = this.#varint();
      if (!(tag <= 0xffff_ffff)) return false;
      const field = fields.get(tag >>> 3);
      const isRead =
        (tag & 7) === WireType.LengthDelimited
          ? this.#delimited(field, end, depth)
          : this.#number(field, tag & 7);
      if (!isRead) return false;
    }
    return this.#at === end;
  }

  #number(field: DescField | undefined, wireType: number): boolean {
    if (field !== undefined && wireTypeOf(field) !== wireType) return false;
    this.total += field === undefined ? VALUE_BYTES : NUMBER_BYTES;
    if (wireType === WireType.Varint) return !Number.isNaN(this.#varint());
    this.#at += wireType === WireType.Bit64 ? 8 : 4;
    return wireType === WireType.Bit64 || wireType === WireType.Bit32;
  }

  #delimited(field: DescField | undefined, outerEnd: number, depth: number): boolean {
    const length = this.#varint();
    const end = this.#at + length;
    if (!(end <= outerEnd)) return false;
    if (field?.fieldKind === "map") {
      // An entry may repeat its value, or omit it and get an empty message.
      const perByte = field.message === undefined ? 2 : WORST_CASE_FACTOR;
      this.total += 2 * VALUE_BYTES + perByte * length;
    } else if (field !== undefined && wireTypeOf(field) !== WireType.LengthDelimited) {
      if (field.fieldKind !== "list" || field.message !== undefined) return false;
      this.total += NUMBER_BYTES * length;
    } else if (field?.message !== undefined) {
      return depth < MAX_DEPTH && this.message(field.message, end, depth + 1);
    } else this.total += VALUE_BYTES + (field?.scalar === ScalarType.STRING ? 2 * length : 0);
    this.#at = end;
    return true;
  }

  /** Returns NaN for a malformed one. Large values are not exact. */
  #varint(): number {
    let value = 0;
    for (let scale = 1; scale <= 2 ** 63; scale *= 128) {
      const byte = this.bytes[this.#at] ?? Number.NaN;
      this.#at += 1;
      if (!(byte >= 0x80)) return value + byte * scale;
      value += (byte - 0x80) * scale;
    }
    return Number.NaN;
  }
}

function layoutOf(schema: DescMessage): Layout {
  let layout = layouts.get(schema);
  if (layout === undefined) {
    const fields = new Map(schema.fields.map((field) => [field.number, field]));
    layout = { emptyBytes: MESSAGE_BYTES + DEFAULT_BYTES * fields.size, fields };
    layouts.set(schema, layout);
  }
  return layout;
}

/** Returns the wire type of one value of the field, or undefined for a group. */
function wireTypeOf(field: DescField): WireType | undefined {
  if (field.fieldKind === "map") return WireType.LengthDelimited;
  if (field.message !== undefined) return field.delimitedEncoding ? undefined : WireType.LengthDelimited;
  switch (field.scalar) {
    case ScalarType.STRING:
    case ScalarType.BYTES:
      return WireType.LengthDelimited;
    case ScalarType.DOUBLE:
    case ScalarType.FIXED64:
    case ScalarType.SFIXED64:
      return WireType.Bit64;
    case ScalarType.FLOAT:
    case ScalarType.FIXED32:
    case ScalarType.SFIXED32:
      return WireType.Bit32;
    default:
      return WireType.Varint;
  }
}
