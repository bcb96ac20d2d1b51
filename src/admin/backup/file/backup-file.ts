// Reads and writes backup files. The snapshot files in a node's own folder can be read as backups too.

import { type FileHandle, open } from "node:fs/promises";
import { create, fromBinary } from "@bufbuild/protobuf";
import { type SnapshotInfo, SnapshotInfoSchema } from "../../../gen/raftnode/admin_pb.js";
import {
  BACKUP_FOOTER_BYTES,
  decodeBackupFooter,
  encodeBackupTrailer,
} from "../../../protocol/backup-format.js";
import { fromRecord } from "../../../raft/runtime/membership/membership.js";
import { RECEIPTS_MAGIC } from "../../../raft/shared/receipts-magic.js";
import {
  descriptorOf,
  MAX_DESCRIPTION_BYTES,
  READ_BYTES,
  readExactly,
  readTrailer,
  writeFully,
} from "../../../raft/storage/snapshots/snapshot-file.js";
import { StorageFault } from "../../../raft/storage/storage-fault.js";
import { membershipMessage } from "../../../server/services/membership/membership-message.js";
import { crc32 } from "../../../util/checksum.js";
import { flushHandle } from "../../../util/flush-handle.js";
import { messageOf } from "../../../util/thrown.js";
import { damagedBackup, unreadableBackup } from "../backup-error.js";

/** An open backup. The caller closes it. */
export class BackupFile {
  private constructor(
    readonly path: string,
    readonly info: SnapshotInfo,
    /** `node` is a snapshot from a node's own folder, which does not contain the cluster id. */
    readonly kind: "backup" | "node",
    private readonly handle: FileHandle,
  ) {}

  /**
   * Opens a backup and checks everything but the body.
   * @throws BackupError if the file is not a complete backup
   */
  static async open(path: string): Promise<BackupFile> {
    const handle = await openForReading(path);
    try {
      // The end of the file is read first, which a pipe does not allow.
      if (!(await handle.stat()).isFile()) throw unreadableBackup(`${path} is not a regular file`);
      const own = await readBackupTrailer(path, handle);
      if (own !== undefined) return new BackupFile(path, own, "backup", handle);
      return new BackupFile(path, await readNodeSnapshot(path, handle), "node", handle);
    } catch (error) {
      await handle.close();
      throw error;
    }
  }

  /**
   * Reads the body in order.
   * @throws BackupError instead of the last chunk if the checksum does not match
   */
  async *body(onProgress: (readBytes: number) => void = () => {}): AsyncGenerator<Uint8Array> {
    const size = Number(this.info.sizeBytes);
    let crc = 0;
    for (let offset = 0; offset < size;) {
      // Each chunk has its own buffer, because the reader may keep it.
      const buffer = Buffer.allocUnsafeSlow(Math.min(READ_BYTES, size - offset));
      const { bytesRead } = await this.handle.read(buffer, 0, buffer.length, offset);
      if (bytesRead === 0) throw damagedBackup(this.path, `it ends at byte ${offset}`);
      const piece = buffer.subarray(0, bytesRead);
      crc = crc32(piece, crc);
      offset += bytesRead;
      if (offset === size && crc !== this.info.checksum)
        throw damagedBackup(this.path, "its checksum does not match");
      onProgress(offset);
      yield piece;
    }
  }

  close(): Promise<void> {
    return this.handle.close();
  }
}

async function openForReading(path: string): Promise<FileHandle> {
  try {
    return await open(path, "r");
  } catch (error) {
    throw unreadableBackup(messageOf(error));
  }
}

export async function hasBackupFooter(handle: FileHandle): Promise<boolean> {
  return (await readFooter(handle, (await handle.stat()).size)) !== undefined;
}

async function readFooter(handle: FileHandle, size: number): Promise<ReturnType<typeof decodeBackupFooter>> {
  const end = await readExactly(handle, size - BACKUP_FOOTER_BYTES, BACKUP_FOOTER_BYTES);
  return end && decodeBackupFooter(end);
}

/** Returns undefined if the file has no backup footer. */
async function readBackupTrailer(path: string, handle: FileHandle): Promise<SnapshotInfo | undefined> {
  const { size } = await handle.stat();
  const footer = await readFooter(handle, size);
  if (footer === undefined) return undefined;
  const { length, checksum } = footer;
  const bodyBytes = size - BACKUP_FOOTER_BYTES - length;
  const description =
    length > MAX_DESCRIPTION_BYTES ? undefined : await readExactly(handle, bodyBytes, length);
  if (description === undefined || crc32(description) !== checksum) {
    throw damagedBackup(path, "the checksum of its description does not match");
  }
  const info = fromBinary(SnapshotInfoSchema, new Uint8Array(description));
  if (info.sizeBytes === BigInt(bodyBytes)) return info;
  throw damagedBackup(path, `its body has ${bodyBytes} bytes, not ${info.sizeBytes}`);
}

async function readNodeSnapshot(path: string, handle: FileHandle): Promise<SnapshotInfo> {
  try {
    const snapshot = await readTrailer(handle, path);
    const { sizeBytes, crc32: checksum, membership } = descriptorOf(snapshot);
    return create(SnapshotInfoSchema, {
      index: snapshot.metadata?.index ?? 0n,
      term: snapshot.metadata?.term ?? 0n,
      sizeBytes,
      checksum,
      ...(membership !== undefined && { membership: membershipMessage(fromRecord(membership)) }),
    });
  } catch (error) {
    if (!(error instanceof StorageFault)) throw error;
    throw damagedBackup(path, "it is not a backup, or it is incomplete");
  }
}

/** Writes a body in chunks, and then the trailer. The file is durable when `finish` resolves. */
export class BackupWriter {
  #bytes = 0;
  #firstPiece: Uint8Array | undefined;

  constructor(private readonly handle: FileHandle) {}

  async write(piece: Uint8Array): Promise<number> {
    if (this.#bytes === 0) this.#firstPiece = Uint8Array.from(piece.subarray(0, RECEIPTS_MAGIC.length));
    await writeFully(this.handle, piece, this.#bytes);
    this.#bytes += piece.length;
    return this.#bytes;
  }

  async finish(info: SnapshotInfo): Promise<void> {
    await writeFully(this.handle, encodeBackupTrailer(info, this.#firstPiece), this.#bytes);
    await flushHandle(this.handle);
  }
}
