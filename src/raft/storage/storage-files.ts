// Crash-safe file operations. A file's name is durable only once its folder has been flushed too.

import { closeSync, existsSync, fsyncSync, lstatSync, mkdirSync, openSync, statSync } from "node:fs";
import { open, rm } from "node:fs/promises";
import { dirname, resolve } from "node:path";
import { flushHandle } from "../../util/flush-handle.js";
import { messageOf } from "../../util/thrown.js";
import { StorageFault } from "./storage-fault.js";

export const LOG_FILE = "raft.mdb";
/** Name prefix of a log that is still being written. Such a file left by a crash is useless. */
export const NEW_LOG_PREFIX = "raft-new";
export const NEW_LOG_ENDING = ".mdb";

/**
 * Whether no file has this name, so that a blank one may be created. Unlike `existsSync`, does not treat errors as "missing".
 * @throws StorageFault `unreachable`
 */
export function isMissing(file: string): boolean {
  try {
    if (lstatSync(file, { throwIfNoEntry: false }) === undefined) return true;
    // Unlike `lstatSync`, this follows links, so it throws for a dangling one.
    statSync(file);
    return false;
  } catch (cause) {
    throw new StorageFault("unreachable", {
      file,
      problem: `the file cannot be reached (${messageOf(cause)})`,
      remedy: "mount or repair the disk that it is on, and start the node again",
      cause,
    });
  }
}

/** Flushes a folder, so that the creation, renaming or removal of its files is durable. */
export async function syncFolder(folder: string): Promise<void> {
  // Windows cannot open folders, and its file systems order metadata writes themselves.
  if (process.platform !== "win32") await flush(folder, "r");
}

/**
 * Creates a folder and its parents, and returns the first one that was missing. Node's recursive `mkdir` never returns if a file
 * system reports a folder as missing but cannot create it, as in /proc.
 * @throws the file system's error
 */
export function makeFolder(folder: string): string | undefined {
  const parent = dirname(folder);
  const above = parent === folder || existsSync(parent) ? undefined : makeFolder(parent);
  try {
    mkdirSync(folder);
    return above ?? folder;
  } catch (error) {
    if (statSync(folder, { throwIfNoEntry: false })?.isDirectory() === true) return above;
    throw error;
  }
}

/** Creates a folder and its parents, and flushes the parent of each. */
export async function makeFolderDurable(folder: string): Promise<void> {
  const created = makeFolder(resolve(folder));
  if (created === undefined) {
    // The process that created it may have been killed before flushing. Errors are ignored: not every parent of an existing
    // folder can be flushed.
    return syncFolder(dirname(resolve(folder))).catch(() => {});
  }
  for (const parent of parentsOf(resolve(folder), created)) await syncFolder(parent);
}

/** Like `makeFolderDurable` followed by `syncFolder`, for a constructor. It blocks the thread. */
export function makeAndSyncFolderNow(folder: string): void {
  const path = resolve(folder);
  const created = makeFolder(path);
  for (const parent of parentsOf(path, created ?? path)) {
    try {
      syncFolderNow(parent);
    } catch (error) {
      if (created !== undefined) throw error;
    }
  }
  syncFolderNow(path);
}

/** Returns the folders above `folder`, up to the parent of `top`. */
function parentsOf(folder: string, top: string): string[] {
  const parent = dirname(folder);
  return folder === top ? [parent] : [parent, ...parentsOf(parent, top)];
}

function syncFolderNow(folder: string): void {
  if (process.platform === "win32") return;
  const descriptor = openSync(folder, "r");
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

export function syncFile(file: string): Promise<void> {
  return flush(file, "r+");
}

async function flush(path: string, flags: "r" | "r+"): Promise<void> {
  const handle = await open(path, flags);
  try {
    await flushHandle(handle);
  } finally {
    await handle.close();
  }
}

const SPACE_BYTES = 256 * 1024;

/**
 * Checks that a new file can be written, because lmdb crashes the process if it cannot write a file's first pages.
 * @throws the file system's error
 */
export async function requireSpaceFor(file: string): Promise<void> {
  const handle = await open(file, "w");
  try {
    await handle.writeFile(Buffer.alloc(SPACE_BYTES));
    await flushHandle(handle);
  } finally {
    await handle.close();
    await rm(file, { force: true });
  }
}
