// Replaces the file system for the code that copies the log to a new file. The rename takes effect at once, but a crash may bring
// the old file back until the folder is synced. LMDB's lock files are not simulated. The store's files follow files.ts.

import { diskOf } from "./disk.js";
import { existsSync, LOG_FILE, rename as renameStore } from "./files.js";

export { NEW_LOG_PREFIX } from "../../../../src/raft/storage/storage-files.js";
export { isMissing, readdir, rm } from "./files.js";

export async function open(): Promise<{ close(): Promise<void> }> {
  return { close: async () => {} };
}

export async function requireSpaceFor(file: string): Promise<void> {
  await diskOf(file).write(`space for ${file}`, () => {});
}

export async function rename(from: string, to: string): Promise<void> {
  if (!to.includes(LOG_FILE)) return to.endsWith("-lock") ? undefined : renameStore(from, to);
  const disk = diskOf(from);
  await disk.pause();
  if (!from.endsWith("-lock")) disk.replaceLog();
}

export async function syncFolder(folder: string): Promise<void> {
  if (existsSync(`${folder}/state.mdb`)) return;
  const disk = diskOf(folder);
  await disk.write("the name of the new log", () => disk.keepLog());
}
