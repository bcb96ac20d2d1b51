// Describes the log entries of a typed machine without its definition.

import { isUtf8 } from "node:buffer";
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { type Entry, EntryType } from "../../gen/eraftpb_pb.js";
import { decodeEntry, type MachineEntry } from "../../machine/entry-format.js";
import { keyText } from "../../machine/inspection/key-text.js";
import { valueText } from "../../machine/inspection/value-text.js";
import { decodeValue, encodeValue } from "../../machine/plain-data.js";

const SUMMARY_LENGTH = 200;
const MAX_INPUT_LENGTH = 65_536;
const MAX_MESSAGE_DEPTH = 8;

export function summarizeTypedEntry(entry: MachineEntry): string {
  switch (entry.kind) {
    case "enableVersion":
      return `enable version ${entry.version} of the machine`;
    case "migration":
      return `migrate the state to version ${entry.version} of the machine`;
    case "setup":
      return `use format ${entry.format} of typed machines`;
    case "command": {
      const { name, payload, idempotencyKey } = entry;
      const call = `${keyText(name)}(${inputText(payload, SUMMARY_LENGTH)})`;
      return idempotencyKey === "" ? call : `${call} with idempotency key ${keyText(idempotencyKey)}`;
    }
  }
}

/** Returns the fields that a typed command adds to its line of JSON. */
export function typedCommandFields({ entryType, data }: Entry): object | undefined {
  const entry = entryType === EntryType.EntryNormal ? decodeEntry(data) : undefined;
  if (entry?.kind !== "command") return undefined;
  const { name: command, payload, idempotencyKey, timeMs } = entry;
  return { command, input: inputText(payload, MAX_INPUT_LENGTH), idempotencyKey, timeMs };
}

/** An entry does not say whether its input is plain data or protobuf. */
function inputText(payload: Buffer, maxLength: number): string {
  if (payload.length === 0) return "";
  const plain = plainData(payload.toString());
  if (plain !== undefined) return valueText(plain, maxLength);
  const fields = protobufFields(payload, 0);
  return fields === undefined ? valueText(payload, maxLength) : `protobuf ${valueText(fields, maxLength)}`;
}

function plainData(text: string): unknown {
  try {
    const value = decodeValue(text);
    // Some protobuf tags are white space in JSON, which the encoder never writes.
    return encodeValue(value) === text ? value : undefined;
  } catch {
    return undefined;
  }
}

/** Decodes a message by field number, as `protoc --decode_raw` does. Returns undefined if the bytes are not a message. */
function protobufFields(bytes: Uint8Array, depth: number): object | undefined {
  if (depth > MAX_MESSAGE_DEPTH) return undefined;
  const reader = new BinaryReader(bytes);
  const fields = new Map<number, unknown[]>();
  try {
    while (reader.pos < reader.len) {
      const [number, wireType] = reader.tag();
      const values = fields.get(number) ?? [];
      values.push(readField(reader, wireType, depth));
      fields.set(number, values);
    }
  } catch {
    return undefined;
  }
  return Object.fromEntries(
    [...fields].map(([number, values]) => [number, values.length === 1 ? values[0] : values]),
  );
}

function readField(reader: BinaryReader, wireType: WireType, depth: number): unknown {
  if (wireType === WireType.Varint) {
    const integer = reader.int64();
    return Number.isSafeInteger(Number(integer)) ? Number(integer) : integer;
  }
  if (wireType !== WireType.LengthDelimited) return reader.skip(wireType);
  const bytes = reader.bytes();
  const text = isUtf8(bytes) ? Buffer.from(bytes).toString() : undefined;
  if (text !== undefined && !/\p{Cc}/u.test(text)) return text;
  return protobufFields(bytes, depth + 1) ?? text ?? bytes;
}
