// Replaces the file system for a data folder's small text files, and the randomness that generates folder ids.

import { diskOf } from "./disk.js";

export * from "node:crypto";

let folders = 0;

/** Returns a counter, because callers only need unique values. */
export function randomBytes(size: number): Buffer {
  folders += 1;
  const bytes = Buffer.alloc(size);
  bytes.writeUInt32BE(folders, size - 4);
  return bytes;
}

export async function readFile(path: string): Promise<string> {
  const text = diskOf(path).texts.get(path);
  if (text !== undefined) return text;
  throw Object.assign(new Error(`there is no ${path}`), { code: "ENOENT" });
}

/** Supports only overwriting the whole file. */
export async function open(path: string): Promise<{
  writeFile(text: string): Promise<void>;
  sync(): Promise<void>;
  close(): Promise<void>;
}> {
  const disk = diskOf(path);
  let written = "";
  return {
    writeFile: async (text) => {
      written = text;
    },
    sync: () => disk.write(path, () => disk.texts.set(path, written)),
    close: async () => {},
  };
}

export async function rename(from: string, to: string): Promise<void> {
  const disk = diskOf(from);
  await disk.write(`rename to ${to}`, () => {
    disk.texts.set(to, disk.texts.get(from) ?? "");
    disk.texts.delete(from);
  });
}

export async function rm(path: string): Promise<void> {
  diskOf(path).texts.delete(path);
}
