// Replaces the file system for the state machine. Its files are on a simulated disk, where a rename is atomic and immediately
// durable.

import { diskOf } from "./disk.js";

export function existsSync(path: string): boolean {
  return diskOf(path).stores.has(path);
}

export function isMissing(path: string): boolean {
  return !existsSync(path);
}

export function statSync(path: string): { readonly size: number } | undefined {
  return existsSync(path) ? { size: 4096 } : undefined;
}

export async function statfs(path: string): Promise<{ readonly bavail: number; readonly bsize: number }> {
  return { bavail: diskOf(path).health.freeBytes, bsize: 1 };
}

export async function makeFolderDurable(): Promise<void> {}

export async function syncFolder(): Promise<void> {}

export async function rename(from: string, to: string): Promise<void> {
  await diskOf(from).write(`rename to ${to}`, () => renameSync(from, to));
}

export function renameSync(from: string, to: string): void {
  const { stores } = diskOf(from);
  const store = stores.get(from);
  if (store === undefined) return;
  stores.set(to, store);
  stores.delete(from);
}

export async function readdir(folder: string): Promise<readonly string[]> {
  const inside = `${folder}/`;
  const paths = [...diskOf(folder).stores.keys()].filter((path) => path.startsWith(inside));
  return paths.map((path) => path.slice(inside.length));
}

export async function open(): Promise<{ close(): Promise<void> }> {
  return { close: async () => {} };
}

export async function rm(path: string): Promise<void> {
  const disk = diskOf(path);
  if (!disk.stores.has(path)) return;
  await disk.write("the removal of a store", () => {
    disk.stores.delete(path);
  });
}
export const LOG_FILE = "raft.mdb";

/** The real lock is a socket in a real folder. */
export const FolderLock = {
  acquireState: async (): Promise<{ release(): Promise<void> }> => ({ release: async () => {} }),
};
