// Opens an LMDB file with a lock file that no other program uses.
//
// Every process that opens a file with lmdb, even to read it, stores the transaction number that it has just read in `FILE-lock`. If
// a writer with the same lock file has committed meanwhile, its next commit replaces that one. LMDB derives the name of the lock file
// from the path that it is given, so the writer opens the file through a link that exists only for that moment.

import { appendFileSync, existsSync, linkSync, rmSync, statSync, symlinkSync, writeFileSync } from "node:fs";
import { basename, dirname, resolve } from "node:path";
import { hasCode } from "../../../util/thrown.js";
import { makeFolder } from "../storage-files.js";

const LINK_ENDING = "-writer";
const SHARED_LOCK_ENDING = "-lock";
/** The part of a lock file that LMDB writes to. */
const LOCK_BYTES = 8192;
/** The part that it writes to with up to 61 readers. It is often all that is allocated of `FILE-lock`. */
const LEAST_LOCK_BYTES = 4096;
/** The mode with which lmdb creates files. */
const MODE = 0o664;

/**
 * Opens an LMDB file so that other processes cannot undo its commits by opening it too. They share no lock with this one, so the
 * pages may change while they read, and they must use `readOnly`. The file and its folder are created if they do not exist.
 *
 * The caller must hold a `FolderLock` that covers the file, because a second caller would share its lock file.
 * @param open must open the path that it receives, as a file: `(path) => open({ path, noSubdir: true })`
 * @param linkEnding names the link, and so the lock file
 */
export function withPrivateLock<Environment>(
  file: string,
  open: (path: string) => Environment,
  linkEnding: string = LINK_ENDING,
): Environment {
  const link = file + linkEnding;
  makeFolder(resolve(dirname(file)));
  appendFileSync(file, "", { mode: MODE });
  allocateLock(link + SHARED_LOCK_ENDING, file + SHARED_LOCK_ENDING);
  // A crash may have left a hard link to a file that was replaced since.
  rmSync(link, { force: true });
  const isLinked = tryToLink(file, link);
  // Without links, only a process that opens the file in this very moment gets the same lock file.
  if (!isLinked) tryToRemove(file + SHARED_LOCK_ENDING);
  try {
    return open(isLinked ? link : file);
  } finally {
    tryToRemove(isLinked ? link : file + SHARED_LOCK_ENDING);
  }
}

export function privateLockOf(file: string): string {
  return file + LINK_ENDING + SHARED_LOCK_ENDING;
}

/** Returns the paths that opening a file may leave beside it. */
export function companionsOf(file: string): string[] {
  return [privateLockOf(file), file + LINK_ENDING, file + SHARED_LOCK_ENDING];
}

/** LMDB maps its lock file without allocating it, which crashes the process on a full disk. The file is kept for the next start. */
function allocateLock(lock: string, sharedLock: string): void {
  const bytes = statSync(lock, { throwIfNoEntry: false })?.size ?? 0;
  if (bytes >= LOCK_BYTES) return;
  try {
    writeFileSync(lock, Buffer.alloc(LOCK_BYTES), { mode: MODE });
  } catch (error) {
    if (!hasCode(error, "ENOSPC", "EDQUOT")) throw error;
    // Renaming the shared lock file would reuse its space too, but another opener may still have it mapped.
    tryToRemove(sharedLock);
    writeFileSync(lock, Buffer.alloc(LEAST_LOCK_BYTES), { mode: MODE });
  }
}

/**
 * Prefers a symbolic link, with which tools such as `lsof` still show the file's own name. Windows allows those only with special
 * rights. Other systems get no hard link, because FUSE may cache each name separately, so that the file would not show the writes.
 */
function tryToLink(file: string, link: string): boolean {
  const ways = [() => symlinkSync(basename(file), link, "file")];
  if (process.platform === "win32") ways.push(() => linkSync(file, link));
  return ways.some((create) => {
    try {
      create();
    } catch {
      return false;
    }
    // Where links are only emulated, a call may succeed without one. LMDB would then create an empty file.
    return existsSync(link);
  });
}

function tryToRemove(path: string): void {
  try {
    rmSync(path, { force: true });
  } catch {
    // Windows cannot delete an open file.
  }
}
