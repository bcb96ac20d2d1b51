// A protobuf message with every kind of field, and the means to write its encoding by hand.

import { create, createFileRegistry, type DescMessage } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import {
  FileDescriptorProtoSchema,
  file_google_protobuf_struct,
  FieldDescriptorProto_Label as Label,
  FieldDescriptorProto_Type as Type,
} from "@bufbuild/protobuf/wkt";

const NODE = ".test.Node";

/** The numbers of the fields of `NodeSchema`. */
export const Field = {
  text: 1,
  data: 2,
  child: 3,
  children: 4,
  nodeMap: 5,
  textMap: 6,
  numberMap: 7,
  doubles: 8,
  floats: 9,
  integers: 10,
  color: 11,
  groups: 12,
  value: 13,
  texts: 14,
  count: 15,
} as const;

function one(name: keyof typeof Field, type: Type, typeName?: string) {
  return {
    name,
    jsonName: name,
    number: Field[name],
    type,
    label: Label.OPTIONAL,
    ...(typeName && { typeName }),
  };
}

function many(...field: Parameters<typeof one>) {
  return { ...one(...field), label: Label.REPEATED };
}

function entry(name: string, keyType: Type, valueType: Type, typeName?: string) {
  const field = [
    { name: "key", number: 1, type: keyType, label: Label.OPTIONAL },
    { name: "value", number: 2, type: valueType, label: Label.OPTIONAL, ...(typeName && { typeName }) },
  ];
  return { name, field, options: { mapEntry: true } };
}

/** Only proto2 and editions have groups and closed enums. */
const file = create(FileDescriptorProtoSchema, {
  name: "node.proto",
  package: "test",
  syntax: "proto2",
  dependency: [file_google_protobuf_struct.proto.name],
  enumType: [{ name: "Color", value: [{ name: "RED", number: 0 }] }],
  messageType: [
    {
      name: "Node",
      field: [
        one("text", Type.STRING),
        one("data", Type.BYTES),
        one("child", Type.MESSAGE, NODE),
        many("children", Type.MESSAGE, NODE),
        many("nodeMap", Type.MESSAGE, `${NODE}.NodeEntry`),
        many("textMap", Type.MESSAGE, `${NODE}.TextEntry`),
        many("numberMap", Type.MESSAGE, `${NODE}.NumberEntry`),
        many("doubles", Type.DOUBLE),
        many("floats", Type.FLOAT),
        many("integers", Type.INT64),
        one("color", Type.ENUM, ".test.Color"),
        many("groups", Type.GROUP, NODE),
        one("value", Type.MESSAGE, ".google.protobuf.Value"),
        many("texts", Type.STRING),
        one("count", Type.FIXED32),
      ],
      nestedType: [
        entry("NodeEntry", Type.STRING, Type.MESSAGE, NODE),
        entry("TextEntry", Type.STRING, Type.STRING),
        entry("NumberEntry", Type.FIXED32, Type.BYTES),
      ],
    },
  ],
});

function nodeSchema(): DescMessage {
  const schema = createFileRegistry(file, () => file_google_protobuf_struct).getMessage("test.Node");
  if (schema === undefined) throw new Error("the file has no message Node");
  return schema;
}

export const NodeSchema = nodeSchema();

/** Encodes a length-delimited field. */
export function delimited(number: number, ...parts: readonly (Uint8Array | string)[]): Buffer {
  const body = Buffer.concat(parts.map((part) => Buffer.from(part)));
  return Buffer.from(new BinaryWriter().tag(number, WireType.LengthDelimited).bytes(body).finish());
}

export function group(number: number, ...fields: readonly Uint8Array[]): Buffer {
  const tag = (wireType: WireType): Uint8Array => new BinaryWriter().tag(number, wireType).finish();
  return Buffer.concat([tag(WireType.StartGroup), ...fields, tag(WireType.EndGroup)]);
}

/** A lower bound of the memory that a decoded value takes in V8, with 8 bytes for a pointer. */
export function leastBytesOf(value: unknown): number {
  if (typeof value === "string") return value === "" ? 0 : 16 + value.length;
  if (typeof value === "bigint") return 24;
  if (typeof value !== "object" || value === null) return 0;
  if (value instanceof Uint8Array) return 96;
  let bytes = 24;
  // All messages of a type share their `$typeName`.
  for (const [name, each] of Object.entries(value))
    bytes += 8 + (name === "$typeName" ? 0 : leastBytesOf(each));
  return bytes;
}
