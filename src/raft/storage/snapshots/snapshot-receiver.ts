// Receives the body of one snapshot into a partial file that outlives a broken connection.

import { constants, type FileHandle, open, rename, rm } from "node:fs/promises";
import { dirname } from "node:path";
import type { SnapshotDescriptor } from "../../../gen/records/raft_pb.js";
import { crc32 } from "../../../util/checksum.js";
import { flushHandle } from "../../../util/flush-handle.js";
import { SerialQueue } from "../../../util/serial-queue.js";
import type { SnapshotReceiver } from "../../runtime/ports/snapshot-store.js";
import { StorageFault } from "../storage-fault.js";
import { syncFolder } from "../storage-files.js";
import {
  BYTES_BETWEEN_CHECKS,
  checksumOfFile,
  chunksOfFile,
  damaged,
  flushOrRemove,
  writeUnlessFull,
} from "./snapshot-file.js";

interface ReceiverEvents {
  readonly onClosed: () => void;
  /**
   * Called periodically.
   * @throws StorageFault `noSpace` if there is no longer space for the rest of the body
   */
  readonly checkSpace: () => Promise<void>;
}

export class FileReceiver implements SnapshotReceiver {
  readonly #descriptor: SnapshotDescriptor;
  readonly #partFile: string;
  readonly #bodyFile: string;
  readonly #events: ReceiverEvents;
  #handle: FileHandle | undefined;
  #received: number;
  #crc: number;
  #nextSpaceCheckAt: number;
  /** Serializes calls, even if the caller does not await them. */
  readonly #queue = new SerialQueue();
  #ended: "finished" | "suspended" | "superseded" | "failed" | undefined;

  private constructor(
    descriptor: SnapshotDescriptor,
    files: { readonly part: string; readonly body: string },
    handle: FileHandle,
    received: number,
    crc: number,
    events: ReceiverEvents,
  ) {
    this.#descriptor = descriptor;
    this.#partFile = files.part;
    this.#bodyFile = files.body;
    this.#handle = handle;
    this.#received = received;
    this.#crc = crc;
    this.#events = events;
    this.#nextSpaceCheckAt = received + BYTES_BETWEEN_CHECKS;
  }

  /**
   * Opens the partial file, resuming it if it can belong to this descriptor. Reuses the checksum of the `previous` attempt if
   * possible, because reading gigabytes to compute it takes longer than a sender waits.
   */
  static async open(
    descriptor: SnapshotDescriptor,
    files: { readonly part: string; readonly body: string },
    events: ReceiverEvents,
    previous: FileReceiver | undefined,
  ): Promise<FileReceiver> {
    const handle = await open(files.part, constants.O_RDWR | constants.O_CREAT);
    try {
      const { size } = await handle.stat();
      const received = size > Number(descriptor.sizeBytes) ? 0 : size;
      if (received !== size) await handle.truncate(0);
      const crc = previous?.checksumOf(files.part, received) ?? (await checksumOfFile(handle, received));
      return new FileReceiver(descriptor, files, handle, received, crc, events);
    } catch (error) {
      await handle.close();
      throw error;
    }
  }

  get receivedBytes(): number {
    return this.#received;
  }

  /**
   * Returns the checksum of the partial file. Undefined if the file must be read for it, as after a failed rename or a partially
   * written chunk.
   */
  checksumOf(partFile: string, size: number): number | undefined {
    const isKept = this.#ended === "suspended" || this.#ended === "superseded";
    return isKept && partFile === this.#partFile && size === this.#received ? this.#crc : undefined;
  }

  write(offset: number, data: Uint8Array): Promise<void> {
    return this.#serially(async (handle) => {
      if (offset !== this.#received) {
        throw this.#fault(
          "incomplete",
          `a chunk begins at byte ${offset}, but ${this.#received} bytes were received`,
          "resume from receivedBytes",
        );
      }
      if (offset + data.length > Number(this.#descriptor.sizeBytes)) {
        throw this.#fault(
          "tooLarge",
          `more than the announced ${this.#descriptor.sizeBytes} bytes arrived`,
          "send the snapshot again from its beginning",
        );
      }
      if (offset >= this.#nextSpaceCheckAt) {
        await this.#events.checkSpace();
        this.#nextSpaceCheckAt = offset + BYTES_BETWEEN_CHECKS;
      }
      await writeUnlessFull(handle, this.#partFile, data, offset);
      this.#crc = crc32(data, this.#crc);
      this.#received += data.length;
    });
  }

  finish(verify?: (body: AsyncIterable<Uint8Array>) => Promise<void>): Promise<void> {
    return this.#serially(async (handle) => {
      try {
        if (this.#received !== Number(this.#descriptor.sizeBytes))
          throw damaged("incomplete", this.#partFile, `only ${this.#received} bytes of the body arrived`);
        if (this.#crc !== this.#descriptor.crc32)
          throw damaged("checksum", this.#partFile, "the received body's checksum does not match");
        await verify?.(chunksOfFile(handle, this.#received));
      } catch (error) {
        await this.#end("failed");
        await rm(this.#partFile, { force: true });
        throw error;
      }
      try {
        await flushOrRemove(this.#partFile, flushHandle(handle));
        await rename(this.#partFile, this.#bodyFile);
        await syncFolder(dirname(this.#bodyFile));
      } finally {
        // End only now: the next attempt waits for this one, and must find the body under its new name.
        await this.#end("finished");
      }
    });
  }

  async suspend(): Promise<void> {
    await this.#close("suspended");
  }

  /** Ends this attempt because another one is starting. Later calls to this receiver fail. */
  async supersede(): Promise<void> {
    await this.#close("superseded");
  }

  async #close(reason: "suspended" | "superseded"): Promise<void> {
    if (this.#ended !== undefined) return;
    await this.#serially(() => this.#end(reason)).catch((error: unknown) => {
      if (this.#ended === undefined) throw error;
    });
  }

  #serially(run: (handle: FileHandle) => Promise<void>): Promise<void> {
    return this.#queue.add(async () => {
      const handle = this.#handle;
      if (handle === undefined) {
        throw this.#fault(
          "superseded",
          `this attempt has ended (${this.#ended})`,
          "receive the snapshot again",
        );
      }
      await run(handle);
    });
  }

  async #end(reason: "finished" | "suspended" | "superseded" | "failed"): Promise<void> {
    const handle = this.#handle;
    this.#handle = undefined;
    this.#ended = reason;
    await handle?.close();
    this.#events.onClosed();
  }

  #fault(code: "incomplete" | "tooLarge" | "superseded", problem: string, remedy: string): StorageFault {
    return new StorageFault(code, { file: this.#partFile, problem, remedy });
  }
}

/**
 * Returns a no-op receiver for a body that is already complete. `onEnded` is called once, with true if the receiver was finished
 * and false if it was suspended.
 */
export function receivedAlready(
  sizeBytes: number,
  onEnded: (isFinished: boolean) => void = () => {},
): SnapshotReceiver {
  let isOver = false;
  const end = (isFinished: boolean): void => {
    if (!isOver) onEnded(isFinished);
    isOver = true;
  };
  return {
    receivedBytes: sizeBytes,
    async write(_offset, data) {
      if (data.length > 0) throw new RangeError("the whole body was already received");
    },
    finish: async () => end(true),
    suspend: async () => end(false),
  };
}
