// Builds an LMDB file under another name, and then puts it in place. Restores do this, and so do compactions, since LMDB never
// shrinks a file. After a crash at any point, one of the two complete files has the name.

import { open, readdir, rename, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { StorageFault } from "../storage-fault.js";
import { isMissing, syncFolder } from "../storage-files.js";
import { companionsOf, privateLockOf } from "./private-lock.js";

export interface CopyAndSwap<Copy extends { close(): Promise<void> }> {
  /** It need not exist. */
  readonly file: string;
  /** The beginning of the names of the copy's files. After a crash, `removeCopies` deletes them. */
  readonly prefix: string;
  create(path: string): Copy | Promise<Copy>;
  /**
   * Fills the copy, or returns early to cancel. Once the copy is complete and durable, it calls `swap` and switches to the copy,
   * with writes paused for both.
   */
  fill(copy: Copy, swap: () => Promise<void>): Promise<void>;
  closeReplaced?(): Promise<void>;
}

/** Windows cannot rename, replace or delete a file while LMDB has it open. */
export function canReplaceOpenFiles(): boolean {
  return process.platform !== "win32";
}

/** Makes file names unique, because LMDB identifies open files by name. */
let generation = 0;

/**
 * The copy stays open if it has replaced the file.
 * @throws StorageFault `writeFailed`, after which neither file may be written. Other errors leave the file in use unchanged.
 */
export async function copyAndSwap<Copy extends { close(): Promise<void> }>(
  steps: CopyAndSwap<Copy>,
): Promise<{ readonly copy: Copy; readonly isReplaced: boolean }> {
  generation += 1;
  // The number is the extension, because lmdb retains a database for every other name that it has opened.
  const path = join(dirname(steps.file), `${steps.prefix}-mdb.${generation}`);
  // The last close of an unlinked file frees its blocks, which is slow. This handle moves that work off the event loop.
  // On Windows, it would prevent the rename.
  const old = !canReplaceOpenFiles() || isMissing(steps.file) ? undefined : await open(steps.file, "r");
  let isReplaced = false;
  try {
    const copy = await steps.create(path);
    const swap = async (): Promise<void> => {
      await takeName(path, steps.file);
      isReplaced = true;
    };
    await steps.fill(copy, swap).catch(async (error: unknown) => {
      const closing = copy.close().catch(() => {});
      // After a failed write, lmdb may never finish closing.
      if (!(error instanceof StorageFault)) await closing;
      throw error;
    });
    await (isReplaced ? steps.closeReplaced?.() : copy.close());
    return { copy, isReplaced };
  } finally {
    // The next start deletes what cannot be deleted now.
    for (const each of [path, ...companionsOf(path)]) await rm(each, { force: true }).catch(() => {});
    await old?.close().catch(() => {});
  }
}

/** Deletes the unfinished copies that a crash has left. */
export async function removeCopies(dir: string, prefix: string): Promise<void> {
  for (const name of await readdir(dir)) {
    if (name.startsWith(prefix)) await rm(join(dir, name), { force: true });
  }
}

async function takeName(copy: string, file: string): Promise<void> {
  // The old file may stay open, so whoever opens the new one by its name must not get the old one's lock file.
  await rename(privateLockOf(copy), privateLockOf(file));
  await rename(copy, file);
  await syncFolder(dirname(file)).catch((cause: unknown) => {
    // It is unknown which file would have the name after a crash.
    throw new StorageFault("writeFailed", {
      file,
      problem: "the new file could not be made durable under its name",
      remedy: "repair the disk, then start the node again: nothing after this was acknowledged",
      cause,
    });
  });
}
