// The format of one snapshot file: the body, then the description of the snapshot, then a footer with a checksum of
// the description. The body comes first so that offsets into the body are offsets into the file.

import { type FileHandle, rm } from "node:fs/promises";
import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { type Snapshot, SnapshotSchema } from "../../../gen/eraftpb_pb.js";
import { type SnapshotDescriptor, SnapshotDescriptorSchema } from "../../../gen/records/raft_pb.js";
import { crc32 } from "../../../util/checksum.js";
import { flushHandle } from "../../../util/flush-handle.js";
import { paceCollections } from "../../../util/young-garbage.js";
import { FROM_BACKUP } from "../../remedies/last-copy.js";
import { StorageFault } from "../storage-fault.js";

const FOOTER_MAGIC = Buffer.from("RAFTSNP1");
/** The footer holds the magic bytes, and the length and checksum of the description. */
const FOOTER_BYTES = FOOTER_MAGIC.length + 8;
export const MAX_DESCRIPTION_BYTES = 16 * 1024 * 1024;
export const READ_BYTES = 1024 * 1024;
/** Bytes written between free space checks while a body is created or received. */
export const BYTES_BETWEEN_CHECKS = 16 * 1024 * 1024;

export const COMPLETE = ".snap";
/** Suffix of a body that was received in full but not yet accepted by the core. */
export const RECEIVED = ".body";
export const PARTIAL = ".part";
export const TEMPORARY = ".tmp";
/** Suffix of a snapshot that lacks a part of the state. It is kept, because it may be the only copy of the rest. */
export const INCOMPLETE = ".incomplete";

/** Ids come from other nodes and become file names, so they must not allow path traversal. */
const ID_PATTERN = /^[0-9A-Za-z][0-9A-Za-z_-]{0,127}$/;

export function isSnapshotId(id: string): boolean {
  return ID_PATTERN.test(id);
}

/** Decodes the descriptor of a snapshot created by a node of the group. */
export function descriptorOf(snapshot: Snapshot): SnapshotDescriptor {
  return fromBinary(SnapshotDescriptorSchema, snapshot.data);
}

/** Encodes the description and footer that follow the body in a snapshot's file. */
export function encodeTrailer(snapshot: Snapshot): Buffer {
  const description = toBinary(SnapshotSchema, snapshot);
  const footer = Buffer.alloc(FOOTER_BYTES);
  FOOTER_MAGIC.copy(footer);
  footer.writeUInt32BE(description.length, FOOTER_MAGIC.length);
  footer.writeUInt32BE(crc32(description), FOOTER_MAGIC.length + 4);
  return Buffer.concat([description, footer]);
}

/**
 * Reads the description and checks that the file has the size that it implies; the body itself is checked when
 * it is read.
 * @throws StorageFault `incomplete` or `checksum`
 */
export async function readTrailer(handle: FileHandle, file: string): Promise<Snapshot> {
  const { size } = await handle.stat();
  const footer = await readExactly(handle, size - FOOTER_BYTES, FOOTER_BYTES);
  if (
    footer === undefined ||
    footer.compare(FOOTER_MAGIC, 0, FOOTER_MAGIC.length, 0, FOOTER_MAGIC.length) !== 0
  ) {
    throw damaged("incomplete", file, "it does not end like a snapshot");
  }
  const length = footer.readUInt32BE(FOOTER_MAGIC.length);
  const bodyBytes = size - FOOTER_BYTES - length;
  const description =
    length > MAX_DESCRIPTION_BYTES ? undefined : await readExactly(handle, bodyBytes, length);
  if (description === undefined || crc32(description) !== footer.readUInt32BE(FOOTER_MAGIC.length + 4)) {
    throw damaged("checksum", file, "the checksum of its description does not match");
  }
  // Copy into a plain array, because a snapshot must not contain a Buffer.
  const snapshot = fromBinary(SnapshotSchema, new Uint8Array(description));
  if (descriptorOf(snapshot).sizeBytes !== BigInt(bodyBytes)) {
    throw damaged(
      "incomplete",
      file,
      `its body has ${bodyBytes} bytes, not ${descriptorOf(snapshot).sizeBytes}`,
    );
  }
  return snapshot;
}

export function damaged(code: "incomplete" | "checksum", file: string, problem: string): StorageFault {
  return new StorageFault(code, {
    file,
    problem,
    remedy: `move this file away: the node creates or receives a new snapshot when it needs one; if it is the only voter and then does not start, ${FROM_BACKUP}`,
  });
}

/** Returns undefined if the range is not within the file. */
export async function readExactly(
  handle: FileHandle,
  offset: number,
  length: number,
): Promise<Buffer | undefined> {
  if (offset < 0) return undefined;
  const bytes = Buffer.alloc(length);
  let filled = 0;
  while (filled < length) {
    const { bytesRead } = await handle.read(bytes, filled, length - filled, offset + filled);
    if (bytesRead === 0) return undefined;
    filled += bytesRead;
  }
  return bytes;
}

/** Writes all of `data`, continuing after partial writes. */
export async function writeFully(handle: FileHandle, data: Uint8Array, offset: number): Promise<void> {
  let written = 0;
  while (written < data.length) {
    const { bytesWritten } = await handle.write(data, written, data.length - written, offset + written);
    written += bytesWritten;
  }
}

/** Removes the file if its flush fails: a later flush may succeed even though the disk has dropped the data. */
export async function flushOrRemove(file: string, flushed: Promise<void>): Promise<void> {
  try {
    await flushed;
  } catch (error) {
    await rm(file, { force: true });
    throw error;
  }
}

/** A large body must not pile up in the page cache: on many file systems, the log's next flush would wait for all of it. */
const FLUSH_EVERY_BYTES = 16 * 1024 * 1024;

/**
 * Like `writeFully`, for a snapshot's file, which it flushes periodically.
 * @throws StorageFault `noSpace`; part of `data` may have been written
 */
export async function writeUnlessFull(
  handle: FileHandle,
  file: string,
  data: Uint8Array,
  offset: number,
): Promise<void> {
  paceCollections(data.length);
  try {
    await writeFully(handle, data, offset);
    const end = offset + data.length;
    if (Math.floor(offset / FLUSH_EVERY_BYTES) < Math.floor(end / FLUSH_EVERY_BYTES)) {
      await flushOrRemove(file, flushHandle(handle, "datasync"));
    }
  } catch (error) {
    const code = error instanceof Error && "code" in error ? error.code : undefined;
    throw code === "ENOSPC" || code === "EDQUOT"
      ? noDiskSpace(file, `the disk is full (${code})`, error)
      : error;
  }
}

export function noDiskSpace(file: string, problem: string, cause?: unknown): StorageFault {
  return new StorageFault("noSpace", {
    file,
    problem,
    remedy: "free space on the disk: the transfer is retried, and resumes from what has been received",
    cause,
  });
}

/** Computes the checksum of the first `length` bytes, or of the whole file if it is shorter. */
export async function checksumOfFile(handle: FileHandle, length: number): Promise<number> {
  let crc = 0;
  for await (const chunk of chunksOfFile(handle, length)) crc = crc32(chunk, crc);
  return crc;
}

/** Yields the first `length` bytes, or the whole file if it is shorter. The chunks share one buffer. */
export async function* chunksOfFile(handle: FileHandle, length: number): AsyncGenerator<Uint8Array> {
  const buffer = Buffer.allocUnsafe(Math.max(1, Math.min(READ_BYTES, length)));
  for (let offset = 0; offset < length;) {
    const { bytesRead } = await handle.read(buffer, 0, Math.min(buffer.length, length - offset), offset);
    if (bytesRead === 0) break;
    yield buffer.subarray(0, bytesRead);
    offset += bytesRead;
  }
}
