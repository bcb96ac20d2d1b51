// The format of a backup: the body of a snapshot, its description (a SnapshotInfo), and a footer with the description's length and
// checksum. This file also runs in the browser.

import { toBinary } from "@bufbuild/protobuf";
import { type SnapshotInfo, SnapshotInfoSchema } from "../gen/raftnode/admin_pb.js";
import { startsWithReceipts } from "../raft/shared/receipts-magic.js";
import { crc32ByTable } from "../util/crc32.js";

const BACKUP_MAGIC: Uint8Array = new TextEncoder().encode("RAFTBAK1");
/** Version 0.14.0 refuses such a file. It would pass the receipts to the state machine. */
const BACKUP_WITH_RECEIPTS_MAGIC: Uint8Array = new TextEncoder().encode("RAFTBAK2");
export const BACKUP_FOOTER_BYTES = BACKUP_MAGIC.length + 8;

/** Returns the bytes that follow the body. */
export function encodeBackupTrailer(info: SnapshotInfo, firstChunk?: Uint8Array): Uint8Array<ArrayBuffer> {
  const hasReceipts = firstChunk !== undefined && startsWithReceipts(firstChunk);
  return trailerOf(
    toBinary(SnapshotInfoSchema, info),
    hasReceipts ? BACKUP_WITH_RECEIPTS_MAGIC : BACKUP_MAGIC,
  );
}

const SECTOR_BYTES = 512;
/** etcd's tools assume that a file ends with a SHA-256 hash if this many bytes follow the last whole sector. */
const REST_BYTES = 32;
/** The padding is an unknown protobuf field in the description: field 15, with a two-byte length prefix. */
const PADDING_TAG = (15 << 3) | 2;
const PADDING_HEAD_BYTES = 3;
const MIN_PADDING_BYTES = 128;

/** Returns a trailer that is padded so that etcd's tools accept the length of the file. */
export function encodeBackupTrailerForEtcd(info: SnapshotInfo): Uint8Array<ArrayBuffer> {
  const description = toBinary(SnapshotInfoSchema, info);
  const least = description.length + PADDING_HEAD_BYTES + MIN_PADDING_BYTES + BACKUP_FOOTER_BYTES;
  const beyond = (Number(info.sizeBytes % BigInt(SECTOR_BYTES)) + least) % SECTOR_BYTES;
  const length = MIN_PADDING_BYTES + ((REST_BYTES - beyond + SECTOR_BYTES) % SECTOR_BYTES);
  const padded = new Uint8Array(description.length + PADDING_HEAD_BYTES + length);
  padded.set(description);
  padded.set([PADDING_TAG, (length % 128) + 128, Math.floor(length / 128)], description.length);
  return trailerOf(padded, BACKUP_MAGIC);
}

/** Reads the last `BACKUP_FOOTER_BYTES` of a file. Returns undefined if they are not the footer of a backup. */
export function decodeBackupFooter(
  footer: Uint8Array,
): { readonly length: number; readonly checksum: number } | undefined {
  const isAtStart = (magic: Uint8Array): boolean => magic.every((byte, at) => footer[at] === byte);
  if (!isAtStart(BACKUP_MAGIC) && !isAtStart(BACKUP_WITH_RECEIPTS_MAGIC)) return undefined;
  const numbers = new DataView(footer.buffer, footer.byteOffset + BACKUP_MAGIC.length);
  return { length: numbers.getUint32(0), checksum: numbers.getUint32(4) };
}

function trailerOf(description: Uint8Array, magic: Uint8Array): Uint8Array<ArrayBuffer> {
  const trailer = new Uint8Array(description.length + BACKUP_FOOTER_BYTES);
  trailer.set(description);
  trailer.set(magic, description.length);
  const numbers = new DataView(trailer.buffer, description.length + BACKUP_MAGIC.length);
  numbers.setUint32(0, description.length);
  numbers.setUint32(4, crc32ByTable(description));
  return trailer;
}
