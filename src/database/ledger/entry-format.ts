// The log entries of a typed machine, and the outcomes that callers receive. docs/internals/file-formats.md describes the bytes.

import type { WriteId } from "../../protocol/sessions.js";
import { asBuffer } from "../../util/bytes.js";
import { hasFeature } from "../formats.js";
import type { Payload } from "../input/input.js";
import { FINGERPRINT_BYTES } from "./fingerprint.js";

const COMMAND = 0xc1;
const ENABLE_VERSION = 0xc2;
/** A zero byte follows, which tells it from text in UTF-8. */
const SETUP_OF_FORMAT_1 = 0xc3;
const COMMAND_WITH_FINGERPRINT = 0xc4;
/** A version of 2 bytes follows, and then a command. */
const PARSED_BY = 0xc5;
const PARSED_BY_BYTES = 3;

/** A setup entry that enables a format is a command without a session, so that a node without that format stops at it instead of diverging. */
const SETUP_ID: WriteId = { session: "\0".repeat(16), sequence: 0n, finishedBelow: 0n, knownRevision: 0n };
const SETUP_NAME = /^\(format (\d+) of a newer raft-node\)$/;
const MIGRATION_NAME = /^\(migration to version (\d+)\)$/;

export const SESSION_ID_BYTES = 16;
export const MAX_NAME_BYTES = 255;
/** An entry has two bytes for a version. */
export const MAX_VERSION = 0xffff;

const SESSION_AT = 1;
const SEQUENCE_AT = 17;
const FINISHED_BELOW_AT = 25;
const KNOWN_INDEX_AT = 33;
const TIME_AT = 41;
const KEY_LENGTH_AT = 47;
const NAME_LENGTH_AT = 48;
const HEADER_BYTES = 49;

export interface CommandEntry {
  readonly kind: "command";
  readonly id: WriteId;
  readonly timeMs: number;
  /** Empty if the caller gave none. */
  readonly idempotencyKey: string;
  readonly name: string;
  readonly payload: Buffer;
  /** The hash of the caller's input, which the calling node adds to a command with an idempotency key, or with a remote client's ID. */
  readonly fingerprint: string | undefined;
  /** The `Machine.since` of the definition whose schema has produced the payload. Undefined before format 3. */
  readonly parsedBy: number | undefined;
}

export interface SetupEntry {
  readonly kind: "setup";
  readonly format: number;
  /** What the backend records about the initial state. */
  readonly payload: Buffer;
}

export interface MigrationEntry {
  readonly kind: "migration";
  readonly version: number;
  /** The entry has no effect if the `Ledger.lastCommandIndex` has passed this. */
  readonly lastCommandIndex: bigint;
  /** What the backend of the new version records about its initial state. */
  readonly initial: string;
}

export type MachineEntry =
  MigrationEntry | CommandEntry | SetupEntry | { readonly kind: "enableVersion"; readonly version: number };

export type CommandId = WriteId & Partial<Pick<CommandEntry, "fingerprint" | "parsedBy">>;

export function encodeCommand(
  id: CommandId,
  timeMs: number,
  idempotencyKey: string,
  name: string,
  payload: Payload,
): Uint8Array {
  const { fingerprint, parsedBy } = id;
  const keyLength = idempotencyKey === "" ? 0 : Buffer.byteLength(idempotencyKey);
  const nameLength = Buffer.byteLength(name);
  const nameEnd = HEADER_BYTES + keyLength + nameLength;
  const payloadAt = nameEnd + (fingerprint === undefined ? 0 : FINGERPRINT_BYTES);
  const start = parsedBy === undefined ? 0 : PARSED_BY_BYTES;
  const entry = Buffer.allocUnsafe(start + payloadAt + Buffer.byteLength(payload));
  if (parsedBy !== undefined) entry.writeUInt16BE(parsedBy, entry.writeUInt8(PARSED_BY));
  const bytes = start === 0 ? entry : entry.subarray(start);
  const header = new DataView(bytes.buffer, bytes.byteOffset, HEADER_BYTES);
  bytes[0] = fingerprint === undefined ? COMMAND : COMMAND_WITH_FINGERPRINT;
  bytes.write(id.session, SESSION_AT, "latin1");
  header.setBigUint64(SEQUENCE_AT, id.sequence);
  header.setBigUint64(FINISHED_BELOW_AT, id.finishedBelow);
  header.setBigUint64(KNOWN_INDEX_AT, id.knownRevision);
  bytes.writeUIntBE(Math.floor(timeMs), TIME_AT, 6);
  bytes[KEY_LENGTH_AT] = keyLength;
  bytes[NAME_LENGTH_AT] = nameLength;
  bytes.write(idempotencyKey + name, HEADER_BYTES);
  if (fingerprint !== undefined) bytes.write(fingerprint, nameEnd, "base64");
  if (typeof payload === "string") bytes.write(payload, payloadAt);
  else bytes.set(payload, payloadAt);
  return entry;
}

export function encodeSetup(format: number, payload: string): Uint8Array {
  if (!hasFeature(format, "namedFormat"))
    return Buffer.concat([Uint8Array.of(SETUP_OF_FORMAT_1, 0), Buffer.from(payload)]);
  return encodeCommand(SETUP_ID, 0, "", `(format ${format} of a newer raft-node)`, payload);
}

export function encodeMigration({ version, lastCommandIndex, initial }: MigrationEntry): Uint8Array {
  const id = { ...SETUP_ID, knownRevision: lastCommandIndex };
  return encodeCommand(id, 0, "", `(migration to version ${version})`, initial);
}

export function encodeEnableVersion(version: number): Uint8Array {
  return Uint8Array.of(ENABLE_VERSION, version >> 8, version & 0xff);
}

/** Returns undefined if the bytes are not an entry of a typed machine. The payload shares its memory with `data`. */
export function decodeEntry(data: Uint8Array): MachineEntry | undefined {
  const bytes = asBuffer(data);
  if (data[0] === ENABLE_VERSION && data.length === 3)
    return { kind: "enableVersion", version: bytes.readUInt16BE(1) };
  if (data[0] === SETUP_OF_FORMAT_1 && data[1] === 0)
    return { kind: "setup", format: 1, payload: bytes.subarray(2) };
  if (data[0] !== PARSED_BY || data.length < PARSED_BY_BYTES) return decodeCommand(bytes, undefined);
  const entry = decodeCommand(bytes.subarray(PARSED_BY_BYTES), bytes.readUInt16BE(1));
  return entry?.kind === "command" ? entry : undefined;
}

function decodeCommand(bytes: Buffer, parsedBy: number | undefined): MachineEntry | undefined {
  const hasFingerprint = bytes[0] === COMMAND_WITH_FINGERPRINT;
  if ((bytes[0] !== COMMAND && !hasFingerprint) || bytes.length < HEADER_BYTES) return undefined;
  const header = new DataView(bytes.buffer, bytes.byteOffset, HEADER_BYTES);
  const nameAt = HEADER_BYTES + header.getUint8(KEY_LENGTH_AT);
  const nameEnd = nameAt + header.getUint8(NAME_LENGTH_AT);
  const payloadAt = nameEnd + (hasFingerprint ? FINGERPRINT_BYTES : 0);
  if (payloadAt > bytes.length) return undefined;
  const name = bytes.toString("utf8", nameAt, nameEnd);
  const payload = bytes.subarray(payloadAt);
  const sequence = header.getBigUint64(SEQUENCE_AT);
  const format = sequence === 0n ? SETUP_NAME.exec(name)?.[1] : undefined;
  if (format !== undefined) return { kind: "setup", format: Number(format), payload };
  const version = sequence === 0n ? MIGRATION_NAME.exec(name)?.[1] : undefined;
  if (version !== undefined) {
    const lastCommandIndex = header.getBigUint64(KNOWN_INDEX_AT);
    return { kind: "migration", version: Number(version), lastCommandIndex, initial: payload.toString() };
  }
  return {
    kind: "command",
    id: {
      session: bytes.toString("latin1", SESSION_AT, SEQUENCE_AT),
      sequence,
      finishedBelow: header.getBigUint64(FINISHED_BELOW_AT),
      knownRevision: header.getBigUint64(KNOWN_INDEX_AT),
    },
    timeMs: bytes.readUIntBE(TIME_AT, 6),
    idempotencyKey: nameAt === HEADER_BYTES ? "" : bytes.toString("utf8", HEADER_BYTES, nameAt),
    name,
    payload,
    fingerprint: hasFingerprint ? bytes.toString("base64", nameEnd, payloadAt) : undefined,
    parsedBy,
  };
}

/** An outcome is text. Its first character is one of these, and the rest depends on it. */
export const Outcome = {
  /** The encoded result follows. */
  applied: "A",
  /** The encoded list of code, message and details follows. */
  rejected: "R",
  /** The message of the handler's exception follows. */
  failed: "F",
  /** The entry was not applied. The reason follows. */
  invalid: "I",
  /** The entry was not applied, because its session no longer shows whether an earlier copy was. */
  expired: "E",
  /** The entry was not applied, because another definition has parsed its input. The `since` of the current one follows. */
  outdated: "O",
  /** The entry of a database was not applied, because its handler has not run on the current state. */
  stale: "S",
  /** The entry was not applied, because an earlier command had its idempotency key. The outcome of that one is gone. */
  displaced: "D",
} as const;

export const NOT_A_COMMAND = `${Outcome.invalid}the bytes are not a typed command: use replica.commands instead of write`;

/** What the caller of a skipped command receives. It is no part of the replicated state. */
export const SKIPPED_OUTCOME = `${Outcome.failed}it has exceeded a limit of the nodes, such as the size of the call stack, so all replicas have skipped it`;

export function outcomeText(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString();
}
