// The log entries of a typed machine, and the outcomes that callers receive. docs/file-formats.md describes the bytes.

import type { Payload } from "./input.js";
import type { WriteId } from "./ledger/sessions.js";

const COMMAND = 0xc1;
const ENABLE_VERSION = 0xc2;

export const SESSION_ID_BYTES = 16;
export const MAX_NAME_BYTES = 255;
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
}

export type MachineEntry = CommandEntry | { readonly kind: "enableVersion"; readonly version: number };

export function encodeCommand(
  id: WriteId,
  timeMs: number,
  idempotencyKey: string,
  name: string,
  payload: Payload,
): Uint8Array {
  const keyLength = idempotencyKey === "" ? 0 : Buffer.byteLength(idempotencyKey);
  const nameLength = Buffer.byteLength(name);
  const payloadAt = HEADER_BYTES + keyLength + nameLength;
  const bytes = Buffer.allocUnsafe(payloadAt + Buffer.byteLength(payload));
  const view = new DataView(bytes.buffer, bytes.byteOffset, HEADER_BYTES);
  bytes[0] = COMMAND;
  bytes.write(id.session, SESSION_AT, "latin1");
  view.setBigUint64(SEQUENCE_AT, id.sequence);
  view.setBigUint64(FINISHED_BELOW_AT, id.finishedBelow);
  view.setBigUint64(KNOWN_INDEX_AT, id.knownRevision);
  bytes.writeUIntBE(Math.floor(timeMs), TIME_AT, 6);
  bytes[KEY_LENGTH_AT] = keyLength;
  bytes[NAME_LENGTH_AT] = nameLength;
  bytes.write(idempotencyKey + name, HEADER_BYTES);
  if (typeof payload === "string") bytes.write(payload, payloadAt);
  else bytes.set(payload, payloadAt);
  return bytes;
}

export function encodeEnableVersion(version: number): Uint8Array {
  return Uint8Array.of(ENABLE_VERSION, version >> 8, version & 0xff);
}

/** Returns undefined if the bytes are not an entry of a typed machine. The payload shares its memory with `data`. */
export function decodeEntry(data: Uint8Array): MachineEntry | undefined {
  const view = new DataView(data.buffer, data.byteOffset, data.length);
  if (data[0] === ENABLE_VERSION && data.length === 3)
    return { kind: "enableVersion", version: view.getUint16(1) };
  if (data[0] !== COMMAND || data.length < HEADER_BYTES) return undefined;
  const nameAt = HEADER_BYTES + view.getUint8(KEY_LENGTH_AT);
  const payloadAt = nameAt + view.getUint8(NAME_LENGTH_AT);
  if (payloadAt > data.length) return undefined;
  const bytes = Buffer.isBuffer(data) ? data : Buffer.from(data.buffer, data.byteOffset, data.length);
  return {
    kind: "command",
    id: {
      session: bytes.toString("latin1", SESSION_AT, SEQUENCE_AT),
      sequence: view.getBigUint64(SEQUENCE_AT),
      finishedBelow: view.getBigUint64(FINISHED_BELOW_AT),
      knownRevision: view.getBigUint64(KNOWN_INDEX_AT),
    },
    timeMs: bytes.readUIntBE(TIME_AT, 6),
    idempotencyKey: nameAt === HEADER_BYTES ? "" : bytes.toString("utf8", HEADER_BYTES, nameAt),
    name: bytes.toString("utf8", nameAt, payloadAt),
    payload: bytes.subarray(payloadAt),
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
} as const;

export function outcomeText(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString();
}
