// Describes the log entries of a typed machine without its definition.

import { isUtf8 } from "node:buffer";
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { countOf } from "../../admin/diagnosis/finding.js";
import { type Row, rowsOf } from "../../database/engine/changes.js";
import { OPERATOR_COMMAND } from "../../database/engine/requests/operator-command.js";
import { isUpkeep } from "../../database/engine/upkeep/commands.js";
import { formatWith, machineVersionName } from "../../database/formats.js";
import { valueText } from "../../database/inspection/value-text.js";
import { decodeEntry, type MachineEntry, Outcome } from "../../database/ledger/entry-format.js";
import { decodeWrites, type WritesEntry } from "../../database/ledger/writes-entry.js";
import { LEASE_COMMAND } from "../../database/protocol/leases/lease-id.js";
import { decodeValue, encodeValue } from "../../database/protocol/values/plain-data.js";
import { RecordKind } from "../../database/records.js";
import { keyText } from "../../database/tables/key-text.js";
import { type Entry, EntryType } from "../../gen/eraftpb_pb.js";

const SUMMARY_LENGTH = 200;
const MAX_INPUT_LENGTH = 65_536;
const MAX_MESSAGE_DEPTH = 8;
const SUMMARY_ROWS = 3;

export function summarizeTypedEntry(entry: MachineEntry): string {
  switch (entry.kind) {
    case "enableVersion":
      return `enable version ${entry.version} of the machine`;
    case "migration":
      return `migrate the state to ${machineVersionName(entry.version)}`;
    case "setup":
      return `use format ${entry.format} of typed machines${entry.format === formatWith("database") ? ": the state becomes a database" : ""}`;
    case "command": {
      const { name, payload, idempotencyKey } = entry;
      const call = `${keyText(name)}(${inputText(payload, SUMMARY_LENGTH)})`;
      return idempotencyKey === "" ? call : `${call} with idempotency key ${keyText(idempotencyKey)}`;
    }
  }
}

/** Describes the entry of a database: the command, its outcome on the leader, and the first rows. */
export function summarizeWrites({ command, outcome, changes }: WritesEntry): string {
  const rows = changes.filter(([key]) => key[0] === RecordKind.table);
  const parts = rowsOf(rows.slice(0, SUMMARY_ROWS)).map(rowText);
  if (rows.length > SUMMARY_ROWS) parts.push(countOf(rows.length - SUMMARY_ROWS, "more row"));
  const indexed = changes.filter(([key]) => key[0] === RecordKind.index).length;
  if (indexed > 0) parts.push(countOf(indexed, "index record"));
  const { outcome: name, result } = outcomeOf(outcome, SUMMARY_LENGTH);
  const call =
    isUpkeep(command.name) || command.name === OPERATOR_COMMAND || command.name === LEASE_COMMAND
      ? `${command.name} ${inputText(command.payload, SUMMARY_LENGTH)}`
      : summarizeTypedEntry(command);
  return [`${call} ${name}${result && `: ${result}`}`, ...parts].join("; ");
}

function rowText({ table, key, deleted, value }: Row): string {
  const place = `${keyText(table)} ${valueText(key, SUMMARY_LENGTH)}`;
  return deleted ? `delete ${place}` : `put ${place} = ${valueText(value, SUMMARY_LENGTH)}`;
}

/** The result of a rejection is its code, message and details, and that of a failure its message. */
function outcomeOf(
  outcome: string,
  maxLength: number,
): { readonly outcome: string; readonly result: string } {
  const text = outcome.slice(1);
  if (outcome[0] === Outcome.failed) return { outcome: "failed", result: valueText(text, maxLength) };
  const value = decodeValue(text);
  return {
    outcome: outcome[0] === Outcome.rejected ? "rejected" : "succeeded",
    result: value === undefined ? "" : valueText(value, maxLength),
  };
}

/** Returns the fields that a typed command adds to its line of JSON. */
export function typedCommandFields({ entryType, data }: Entry): object | undefined {
  if (entryType !== EntryType.EntryNormal) return undefined;
  const writes = decodeWrites(data);
  const entry = writes?.command ?? decodeEntry(data);
  if (entry?.kind !== "command") return undefined;
  const { name: command, payload, idempotencyKey, timeMs } = entry;
  const input = inputText(payload, MAX_INPUT_LENGTH);
  return { command, input, idempotencyKey, timeMs, ...(writes && writesFields(writes)) };
}

/** Returns undefined if a value is not decodable, because any bytes can look like an entry. */
function writesFields({ outcome, changes }: WritesEntry): object | undefined {
  try {
    const rows = rowsOf(changes).map(({ table, key, deleted, value }) => ({
      table,
      key: keyText(key),
      deleted,
      value: deleted ? undefined : valueText(value, MAX_INPUT_LENGTH),
    }));
    return { ...outcomeOf(outcome, MAX_INPUT_LENGTH), rows };
  } catch {
    return undefined;
  }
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
