// Reads the body of one snapshot, and verifies its checksum if it is read in full and in order.

import { type FileHandle, open } from "node:fs/promises";
import type { SnapshotDescriptor } from "../../../gen/records/raft_pb.js";
import { crc32 } from "../../../util/checksum.js";
import { paceCollections } from "../../../util/young-garbage.js";
import type { SnapshotReader } from "../../runtime/ports/snapshot-store.js";
import { StorageFault } from "../storage-fault.js";
import { damaged } from "./snapshot-file.js";

export class FileReader implements SnapshotReader {
  readonly sizeBytes: number;
  /** The length of the prefix that was read contiguously. `#crc` is its checksum. */
  #checkedBytes = 0;
  #crc = 0;
  #closing: Promise<void> | undefined;

  private constructor(
    private readonly file: string,
    private readonly handle: FileHandle,
    private readonly descriptor: SnapshotDescriptor,
    private readonly release: () => Promise<void>,
    private readonly onUnreadable: () => void,
  ) {
    this.sizeBytes = Number(descriptor.sizeBytes);
  }

  /** @param onUnreadable called if the file turns out to be missing or damaged */
  static async open(
    file: string,
    descriptor: SnapshotDescriptor,
    release: () => Promise<void>,
    onUnreadable: () => void,
  ): Promise<FileReader> {
    try {
      return new FileReader(file, await open(file, "r"), descriptor, release, onUnreadable);
    } catch (error) {
      if (isAboutFile(error)) onUnreadable();
      throw error;
    }
  }

  /** @throws StorageFault `checksum` on the last chunk of a damaged body that was read in order */
  async read(offset: number, maxBytes: number, memory?: Uint8Array): Promise<Uint8Array> {
    try {
      return await this.#read(offset, maxBytes, memory);
    } catch (error) {
      // An error after the reader was closed says nothing about the file.
      if (this.#closing === undefined && isAboutFile(error)) this.onUnreadable();
      throw error;
    }
  }

  async #read(offset: number, maxBytes: number, memory?: Uint8Array): Promise<Uint8Array> {
    const length = Math.max(0, Math.min(maxBytes, this.sizeBytes - offset));
    const fits = memory !== undefined && memory.length >= length;
    const bytes = fits ? memory.subarray(0, length) : new Uint8Array(length);
    if (!fits) paceCollections(length);
    let filled = 0;
    while (filled < length) {
      const { bytesRead } = await this.handle.read(bytes, filled, length - filled, offset + filled);
      if (bytesRead === 0) throw damaged("incomplete", this.file, `it ends at byte ${offset + filled}`);
      filled += bytesRead;
    }
    this.#check(offset, bytes);
    return bytes;
  }

  close(): Promise<void> {
    this.#closing ??= this.handle.close().then(() => this.release());
    return this.#closing;
  }

  #check(offset: number, bytes: Uint8Array): void {
    if (offset !== this.#checkedBytes || bytes.length === 0) return;
    this.#crc = crc32(bytes, this.#crc);
    this.#checkedBytes += bytes.length;
    if (this.#checkedBytes === this.sizeBytes && this.#crc !== this.descriptor.crc32) {
      throw damaged("checksum", this.file, "the body's checksum does not match");
    }
  }
}

/** Whether the error is a fault of the file itself, rather than a transient one such as too many open files. */
function isAboutFile(error: unknown): boolean {
  if (error instanceof StorageFault) return true;
  return error instanceof Error && "code" in error && (error.code === "ENOENT" || error.code === "EIO");
}
