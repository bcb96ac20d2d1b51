// The log entry of a database: a command that the leader has run, its outcome, and the records that it wrote. docs/internals/file-formats.md
// describes the bytes.

import type { LogIndex } from "../../raft/core/types.js";
import { type RecordChange, RecordKind } from "../records.js";
import { type CommandEntry, decodeEntry } from "./entry-format.js";

const WRITES = 0xc6;
const HEADER_BYTES = 9;
const LENGTH_BYTES = 4;
/** A deleted record has this number in place of the length of its value. */
const DELETED = 0xffff_ffff;
/** The command, the two IDs and the outcome. */
const FIELDS_BEFORE_CHANGES = 4;
const ROW = RecordKind.table.charCodeAt(0);

export interface WritesEntry<Command = CommandEntry> {
  /** The `context.index` of the handler. The entry has no effect at any other index. */
  readonly index: LogIndex;
  /** Identifies this run of the handler. Index and term do not, because the core can refuse an entry after its handler has run. */
  readonly id: string;
  /** The `id` of the last entry whose writes the handler saw. This entry takes effect only if that one was the last to do so. */
  readonly base: string;
  /** It has the input that the leader's schema has produced, and the `context.now` of the handler. */
  readonly command: Command;
  readonly outcome: string;
  readonly changes: readonly RecordChange[];
}

/** Returns the bytes that a change adds to an entry. */
export function sizeOfChange(key: string, value: string | undefined): number {
  return 2 * LENGTH_BYTES + key.length + Buffer.byteLength(value ?? "");
}

export function encodeWrites({
  index,
  id,
  base,
  command,
  outcome,
  changes,
}: WritesEntry<Uint8Array>): Buffer {
  let size =
    HEADER_BYTES + 4 * LENGTH_BYTES + id.length + base.length + command.length + Buffer.byteLength(outcome);
  for (const [key, value] of changes) size += sizeOfChange(key, value);
  const bytes = Buffer.allocUnsafe(size);
  let at = bytes.writeBigUInt64BE(index, bytes.writeUInt8(WRITES));
  const write = (text: string, encoding: "latin1" | "utf8"): void => {
    const length = bytes.write(text, at + LENGTH_BYTES, encoding);
    at = bytes.writeUInt32BE(length, at) + length;
  };
  at = bytes.writeUInt32BE(command.length, at);
  bytes.set(command, at);
  at += command.length;
  write(id, "latin1");
  write(base, "latin1");
  write(outcome, "utf8");
  for (const [key, value] of changes) {
    write(key, "latin1");
    if (value === undefined) at = bytes.writeUInt32BE(DELETED, at);
    else write(value, "utf8");
  }
  return bytes;
}

export function startsAsWrites(data: Uint8Array): boolean {
  return data[0] === WRITES;
}

/** Returns undefined if the bytes are not such an entry. */
export function decodeWrites(data: Uint8Array): WritesEntry | undefined {
  if (!startsAsWrites(data) || data.length < HEADER_BYTES + LENGTH_BYTES) return undefined;
  const bytes = Buffer.from(data.buffer, data.byteOffset, data.length);
  let at = HEADER_BYTES + LENGTH_BYTES + bytes.readUInt32BE(HEADER_BYTES);
  const command = decodeEntry(bytes.subarray(HEADER_BYTES + LENGTH_BYTES, at));
  const read = (encoding: "latin1" | "utf8"): string | undefined => {
    const length = at + LENGTH_BYTES <= bytes.length ? bytes.readUInt32BE(at) : DELETED;
    at += LENGTH_BYTES;
    if (length === DELETED) return undefined;
    at += length;
    return bytes.toString(encoding, at - length, at);
  };
  // A leader marks only values as deleted. The defaults keep any other committed entry from stopping a node.
  const id = read("latin1") ?? "";
  const base = read("latin1") ?? "";
  const outcome = read("utf8") ?? "";
  const changes: RecordChange[] = [];
  while (at < bytes.length) changes.push([read("latin1") ?? "", read("utf8")]);
  if (command?.kind !== "command" || at > bytes.length) return undefined;
  return { index: bytes.readBigUInt64BE(1), id, base, command, outcome, changes };
}

/** Removes all changes but those of rows from a valid entry, in place. Returns where the entry ends then. */
export function keepOnlyRows(bytes: Buffer, start: number, end: number): number {
  const after = (field: number): number => {
    const length = bytes.readUInt32BE(field);
    return field + LENGTH_BYTES + (length === DELETED ? 0 : length);
  };
  let at = start + HEADER_BYTES;
  for (let field = 0; field < FIELDS_BEFORE_CHANGES; field += 1) at = after(at);
  let kept = at;
  while (at < end) {
    const next = after(after(at));
    if (bytes[at + LENGTH_BYTES] === ROW) {
      if (kept < at) bytes.copyWithin(kept, at, next);
      kept += next - at;
    }
    at = next;
  }
  return kept;
}
