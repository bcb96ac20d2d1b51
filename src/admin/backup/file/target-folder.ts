// A restored data folder is built next to its target and then renamed, so that a node never starts with half of it.

import { mkdir, readdir, realpath, rename, rm, rmdir, stat } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { makeFolderDurable, syncFolder } from "../../../raft/storage/storage-files.js";
import { isDesktopFile } from "../../../util/desktop-files.js";
import { hasCode, messageOf } from "../../../util/thrown.js";
import { BackupError } from "../backup-error.js";
import { writeExclusively } from "./exclusive-write.js";

/**
 * Returns the real path of the target, because a symbolic link may lead to another disk.
 * @throws BackupError unless the folder is missing or empty
 */
export async function emptyTarget(dataDir: string): Promise<string> {
  const folder = await realpath(dataDir).catch(() => resolve(dataDir));
  await requireEmptyFolder(folder);
  return folder;
}

/** Lets `fill` write a new folder, which then replaces the empty target. @throws BackupError */
export async function buildFolder<T>(folder: string, fill: (building: string) => Promise<T>): Promise<T> {
  await makeFolderDurable(dirname(folder));
  const building = `${folder}.restoring`;
  return writeExclusively(building, async () => {
    // Another process may have finished before this one got the lock.
    await requireEmptyFolder(folder);
    await mkdir(building, { mode: await modeFor(folder) });
    const result = await fill(building);
    // Some systems cannot rename onto an empty folder.
    await removeEmptyFolder(folder).catch((error: unknown) => {
      if (!hasCode(error, "ENOENT")) throw error;
    });
    await rename(building, folder);
    await syncFolder(dirname(folder));
    return result;
  });
}

async function removeEmptyFolder(folder: string): Promise<void> {
  for (const name of (await readdir(folder)).filter(isDesktopFile))
    await rm(join(folder, name), { recursive: true });
  await rmdir(folder);
}

/** The new folder must not be accessible to more users than the one that it replaces, and never beyond its owner and its group. */
async function modeFor(folder: string): Promise<number> {
  try {
    return ((await stat(folder)).mode & 0o770) | 0o700;
  } catch (error) {
    if (hasCode(error, "ENOENT")) return 0o770;
    throw error;
  }
}

async function requireEmptyFolder(folder: string): Promise<void> {
  let names: string[];
  try {
    names = (await readdir(folder)).filter((name) => !isDesktopFile(name));
  } catch (error) {
    if (hasCode(error, "ENOENT")) return;
    throw new BackupError("folderUnusable", `the data folder cannot be used: ${messageOf(error)}`);
  }
  if (await isMountPoint(folder)) {
    throw new BackupError(
      names.length === 0 ? "folderUnusable" : "folderNotEmpty",
      `${folder} is a mount point, which a restore cannot replace: use a folder in it, such as --data ${join(folder, "data")}, also when you start the node; nothing was changed`,
    );
  }
  if (names.length === 0) return;
  throw new BackupError(
    "folderNotEmpty",
    `${folder} is not empty: a node can only be restored into a new folder; nothing was changed`,
  );
}

/** A rename only works within one file system. */
async function isMountPoint(folder: string): Promise<boolean> {
  const [own, parent] = await Promise.all([stat(folder), stat(dirname(folder))]);
  return own.dev !== parent.dev;
}
