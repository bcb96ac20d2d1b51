// Reads and writes protobuf input so that every version of protobuf-es gives a handler the same message.

import {
  create,
  type DescField,
  type DescMessage,
  fromBinary,
  isMessage,
  type MessageInitShape,
  toBinary,
} from "@bufbuild/protobuf";
import { isReflectMessage, type ReflectMessage, reflect } from "@bufbuild/protobuf/reflect";
import { type Fields, setField } from "../protocol/values/object-kinds.js";

/** protobuf-es refuses to read deeper messages. */
const MAX_DEPTH = 100;

/** @throws if the input is invalid, or if some versions would read it differently */
export function encodeMessageInput(schema: DescMessage, input: object): Uint8Array {
  const message = create(schema, input as MessageInitShape<DescMessage>);
  const bytes = toBinary(schema, message);
  // Each level takes at least two bytes, so most messages need no further look.
  const isSuspect = bytes.length >= 2 * MAX_DEPTH || Buffer.from(bytes).includes("__proto__");
  if (isSuspect) requirePortable(reflect(schema, message), 1);
  return bytes;
}

function requirePortable(message: ReflectMessage, depth: number): void {
  if (depth > MAX_DEPTH) throw new TypeError(`the message is nested more than ${MAX_DEPTH} levels deep`);
  const visit = (value: unknown): void => {
    if (isReflectMessage(value)) requirePortable(value, depth + 1);
  };
  for (const field of message.fields) {
    if ((field.message === undefined && field.fieldKind !== "map") || !message.isSet(field)) continue;
    if (field.fieldKind === "list") for (const item of message.get(field)) visit(item);
    else if (field.fieldKind !== "map") visit(message.get(field));
    else {
      for (const [key, value] of message.get(field)) {
        if (key === "__proto__") throw new TypeError(`the map ${field.name} cannot have the key __proto__`);
        visit(value);
      }
    }
  }
}

/** @param isOrdered if false, the handler gets the message as protobuf-es builds it */
export function decodeMessageInput(schema: DescMessage, payload: Uint8Array, isOrdered: boolean): unknown {
  // Decoded bytes fields are not copies, and the payload shares its memory with the log.
  const message = fromBinary(schema, new Uint8Array(payload), { readUnknownFields: false });
  return isOrdered ? inSchemaOrder(schema, message) : message;
}

/** A handler may store the message, so the order of its properties and the objects that it shares become part of the state. */
function inSchemaOrder(schema: DescMessage | undefined, value: unknown): unknown {
  if (value instanceof Uint8Array) return value.length === 0 ? new Uint8Array(0) : value;
  if (schema === undefined || !isMessage(value, schema)) return value;
  const prototype: object = Object.getPrototypeOf(value);
  const ordered: Fields = prototype === Object.prototype ? {} : Object.create(prototype);
  ordered["$typeName"] = schema.typeName;
  for (const member of schema.members) {
    if (!Object.hasOwn(value, member.localName)) continue;
    const content: unknown = Reflect.get(value, member.localName);
    ordered[member.localName] =
      member.kind === "oneof" ? oneofOf(member.fields, content as Fields) : fieldOf(member, content);
  }
  return ordered;
}

function oneofOf(fields: readonly DescField[], { case: name, value }: Fields): Fields {
  const field = fields.find(({ localName }) => localName === name);
  return field === undefined ? { case: undefined } : { case: name, value: fieldOf(field, value) };
}

function fieldOf({ fieldKind, message }: DescField, content: unknown): unknown {
  if (fieldKind === "list") return (content as unknown[]).map((item) => inSchemaOrder(message, item));
  if (fieldKind !== "map") return inSchemaOrder(message, content);
  const map = {};
  for (const [key, item] of Object.entries(content as Fields))
    setField(map, key, inSchemaOrder(message, item));
  return map;
}
