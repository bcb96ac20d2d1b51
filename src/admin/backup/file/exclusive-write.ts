// Two processes that write the same file or folder would destroy each other's work, so the second one is refused.

import { mkdir, rm, rmdir } from "node:fs/promises";
import { FolderLock } from "../../../raft/storage/folder-lock.js";
import { StorageFault } from "../../../raft/storage/storage-fault.js";
import { BackupError } from "../backup-error.js";

/**
 * Runs `write`, which creates `path` and renames it, under a lock. Removes anything at `path` before and afterwards.
 * @throws BackupError with reason `locked` if another process holds the lock
 */
export function writeExclusively<T>(path: string, write: () => Promise<T>): Promise<T> {
  return withLockOn(path, async () => {
    try {
      await rm(path, { recursive: true, force: true });
      return await write();
    } finally {
      await rm(path, { recursive: true, force: true });
    }
  });
}

/** @throws BackupError with reason `locked` if another process holds the lock */
export async function withLockOn<T>(path: string, work: () => Promise<T>): Promise<T> {
  // A lock inside `path` would be deleted or renamed with it.
  const lockFolder = `${path}.lock`;
  await mkdir(lockFolder).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== "EEXIST") throw error;
  });
  try {
    const lock = await FolderLock.acquire(lockFolder).catch((error: unknown) => {
      throw error instanceof StorageFault ? lockedByAnother(path, error) : error;
    });
    return await work().finally(() => lock.release());
  } finally {
    // The folder is not empty while another process holds or requests the lock. The last process removes it.
    await rmdir(lockFolder).catch(() => {});
  }
}

function lockedByAnother(path: string, { problem, code }: StorageFault): BackupError {
  return new BackupError(
    code,
    `another process is writing ${path}: ${problem}; wait until it ends, or stop it`,
  );
}
