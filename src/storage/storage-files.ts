// Small file operations that survive a crash: a name is only durable once its folder has been flushed too.

import { existsSync, lstatSync, mkdirSync, statSync } from "node:fs";
import { open, rm } from "node:fs/promises";
import { dirname, resolve } from "node:path";
import { messageOf } from "../util/thrown.js";
import { StorageFault } from "./storage-fault.js";

export const LOG_FILE = "raft.mdb";
/** A log that is being made is complete before it gets its name. One may be left by a crash: it is of no use. */
export const NEW_LOG_PREFIX = "raft-new";
export const NEW_LOG_ENDING = ".mdb";

/**
 * Whether a blank file may be begun under this name. Not `existsSync`, which takes every error for "no".
 * @throws StorageFault `unreachable`
 */
export function isMissing(file: string): boolean {
  try {
    if (lstatSync(file, { throwIfNoEntry: false }) === undefined) return true;
    // Follows links.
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

/** Flushes the entries of a folder, so that files created, renamed or removed in it stay so. */
export async function syncFolder(folder: string): Promise<void> {
  // Windows cannot open folders; its file systems order metadata by themselves.
  if (process.platform === "win32") return;
  const handle = await open(folder, "r");
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

/**
 * Creates a folder and its parents, and returns the first that was missing. Node.js does so itself, but never ends where a
 * file system says that a folder is missing which it cannot have, as in /proc. @throws the error of the file system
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

/** Creates a folder and its parents, each durable in its parent. */
export async function makeFolderDurable(folder: string): Promise<void> {
  const created = makeFolder(resolve(folder));
  if (created === undefined) {
    // The process that created it may have been killed before it was durable. Not every parent of an old folder can be flushed.
    return syncFolder(dirname(resolve(folder))).catch(() => {});
  }
  const top = dirname(resolve(created));
  for (let current = resolve(folder); current !== top; current = dirname(current)) {
    await syncFolder(dirname(current));
  }
}

export async function syncFile(file: string): Promise<void> {
  const handle = await open(file, "r+");
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

const SPACE_BYTES = 256 * 1024;

/**
 * Finds out whether a new file can be written at all: lmdb kills the process when it cannot write the first pages of
 * one. @throws the error of the file system
 */
export async function requireSpaceFor(file: string): Promise<void> {
  const handle = await open(file, "w");
  try {
    await handle.writeFile(Buffer.alloc(SPACE_BYTES));
    await handle.sync();
  } finally {
    await handle.close();
    await rm(file, { force: true });
  }
}
