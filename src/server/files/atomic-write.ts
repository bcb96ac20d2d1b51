// Writes a file under a temporary name and then renames it, so that readers see the old contents or the new, never a part.

import { open, rename, rm } from "node:fs/promises";
import { dirname } from "node:path";
import { syncFolder } from "../../raft/storage/storage-files.js";
import { flushHandle } from "../../util/flush-handle.js";
import { hasCode } from "../../util/thrown.js";

export interface AtomicWriteOptions {
  /** It must be in the folder of the file. Default: the file's path, followed by `.tmp`. */
  readonly temporary?: string;
  /** Whether the folder is flushed, so that the new name survives a power cut. `write` must then flush the file. Default: true. */
  readonly isDurable?: boolean;
}

/**
 * Lets `write` create the temporary file, which then replaces `file`. If `write` or the rename fails, `file` is unchanged.
 * @throws the error of `write`, or of the file system
 */
export async function writeAtomically<T>(
  file: string,
  write: (temporary: string) => Promise<T>,
  { temporary = `${file}.tmp`, isDurable = true }: AtomicWriteOptions = {},
): Promise<T> {
  let result: T;
  try {
    result = await write(temporary);
    await rename(temporary, file);
  } catch (error) {
    // A file that `write` has refused to overwrite is not ours to remove.
    if (!hasCode(error, "EEXIST")) await rm(temporary, { force: true }).catch(() => {});
    throw error;
  }
  if (isDurable) await syncFolder(dirname(file));
  return result;
}

/** Writes the texts one after the other, and flushes the file. @param mode applies if the file is new */
export async function writeAndFlush(
  file: string,
  texts: readonly string[] | AsyncIterable<string>,
  mode?: number,
): Promise<void> {
  const handle = await open(file, "w", mode);
  try {
    for await (const text of texts) await handle.writeFile(text);
    await flushHandle(handle);
  } finally {
    await handle.close();
  }
}
