// Makes the meta pages of an LMDB file durable, which a commit with `noMetaSync` leaves to the next commit's flush.

import { type FileHandle, open } from "node:fs/promises";
import { flushHandle } from "../../../util/flush-handle.js";
import type { MetaBytes } from "./lmdb-file.js";

/** On Windows, LMDB writes its pages through, and calls no flush that would cover an earlier meta page. */
export function canDeferMetaFlush(): boolean {
  return process.platform !== "win32";
}

/** Node.js ends the process if it collects an open handle, but a program may drop a log, and lmdb may never finish closing. */
const openHandles = new Set<FileHandle>();

export class MetaPages {
  /**
   * The descriptor is not lmdb's own. Linux reports a failed flush once to each descriptor, and lmdb must not miss one that this
   * flush has seen first.
   */
  private constructor(private readonly handle: FileHandle) {}

  static async open(file: string): Promise<MetaPages> {
    const handle = await open(file, "r+");
    openHandles.add(handle);
    return new MetaPages(handle);
  }

  /**
   * Makes durable what an earlier process has left in the page cache. Flushing is not enough, because Linux keeps the pages of a
   * failed flush as clean. Nor may they be read again, because it may have evicted them since. Nobody may commit meanwhile.
   * @param loaded the bytes that loading has read
   */
  async writeAgain(loaded: MetaBytes): Promise<void> {
    for (const [offset, bytes] of loaded) await this.handle.write(bytes, 0, bytes.length, offset);
    await this.flush();
  }

  async flush(): Promise<void> {
    if (canDeferMetaFlush()) await flushHandle(this.handle, "datasync");
  }

  close(): Promise<void> {
    openHandles.delete(this.handle);
    return this.handle.close();
  }
}
