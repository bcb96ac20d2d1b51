// How each field of a protobuf message is encoded, and how much memory one of its values takes once it is decoded.

import { type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";

/** The fields of a message, or the key and the value of a map's entry. */
export interface Layout {
  readonly fields: ReadonlyMap<number, FieldCost>;
  /** An entry is no level of nesting, and older versions of protobuf-es misread its unknown fields. */
  readonly isEntry: boolean;
}

export interface FieldCost {
  /** The wire type of one value. */
  readonly wireType: WireType;
  /** The memory of one value, without its characters and without the values of its own fields. */
  readonly bytes: number;
  readonly isText: boolean;
  /** Whether many numbers may share one tag. */
  readonly isPackable: boolean;
  /** The fields of a message or an entry. It is a function, because a message may contain itself. */
  readonly layout: (() => Layout) | undefined;
}

type MapField = Extract<DescField, { readonly fieldKind: "map" }>;

/** A number in a property or a list. A 64-bit integer is a bigint. */
const NUMBER_BYTES = 32;
/** A Uint8Array, a string or the entry of an unknown field, without its content. */
const VALUE_BYTES = 192;
const MESSAGE_BYTES = 128;
/** Every field of a message has a default, and that of a list or of bytes is an object. */
const DEFAULT_BYTES = 32;
/** A map's key, which is always a string, and its place in the hash table. */
const ENTRY_BYTES = 128;

const NO_FIELDS: Layout = { fields: new Map(), isEntry: false };
const PLAIN = { bytes: VALUE_BYTES, isText: false, isPackable: false, layout: undefined };
/** By wire type. */
const UNKNOWN_FIELDS: readonly (FieldCost | undefined)[] = [
  { ...PLAIN, wireType: WireType.Varint },
  { ...PLAIN, wireType: WireType.Bit64 },
  { ...PLAIN, wireType: WireType.LengthDelimited },
  { ...PLAIN, wireType: WireType.StartGroup, layout: () => NO_FIELDS },
  undefined,
  { ...PLAIN, wireType: WireType.Bit32 },
];

const layouts = new WeakMap<DescMessage, Layout>();

export function layoutOf(schema: DescMessage): Layout {
  let layout = layouts.get(schema);
  if (layout === undefined) {
    layout = { fields: new Map(schema.fields.map((field) => [field.number, costOf(field)])), isEntry: false };
    layouts.set(schema, layout);
  }
  return layout;
}

/** The memory of an empty message. */
export function messageBytes(schema: DescMessage): number {
  return MESSAGE_BYTES + DEFAULT_BYTES * schema.fields.length;
}

/** Returns undefined for a wire type that begins no field. */
export function unknownField(wireType: number): FieldCost | undefined {
  return UNKNOWN_FIELDS[wireType];
}

function costOf(field: DescField): FieldCost {
  if (field.fieldKind === "map") return entryCost(field);
  const value = valueCost(field);
  if (field.message !== undefined)
    return field.delimitedEncoding ? { ...value, wireType: WireType.StartGroup } : value;
  // A number that a closed enum lacks becomes an unknown field.
  if (field.fieldKind === "enum" && !field.enum.open) return { ...value, bytes: VALUE_BYTES };
  return { ...value, isPackable: field.fieldKind === "list" && value.wireType !== WireType.LengthDelimited };
}

/** The entry pays for its value, because it gets a default if it has none. */
function entryCost(field: MapField): FieldCost {
  const value = valueCost(field);
  const fields = new Map([
    [1, { ...scalarCost(field.mapKey), bytes: NUMBER_BYTES }],
    [2, { ...value, bytes: NUMBER_BYTES }],
  ]);
  const entry: Layout = { fields, isEntry: true };
  const bytes = ENTRY_BYTES + value.bytes;
  return { ...PLAIN, wireType: WireType.LengthDelimited, bytes, layout: () => entry };
}

function valueCost({ message, scalar }: DescField): FieldCost {
  if (message !== undefined) {
    const layout = (): Layout => layoutOf(message);
    return { ...PLAIN, wireType: WireType.LengthDelimited, bytes: messageBytes(message), layout };
  }
  return scalarCost(scalar ?? ScalarType.INT32);
}

function scalarCost(type: ScalarType): FieldCost {
  const wireType = wireTypeOf(type);
  const bytes = wireType === WireType.LengthDelimited ? VALUE_BYTES : NUMBER_BYTES;
  return { ...PLAIN, wireType, bytes, isText: type === ScalarType.STRING };
}

function wireTypeOf(type: ScalarType): WireType {
  switch (type) {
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
