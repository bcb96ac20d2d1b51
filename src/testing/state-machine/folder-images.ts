// Copies a folder that is in use, as `kill -9` would leave it.

import fs from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";

/** The contents of each file by its relative path. A folder has none. */
export type Image = ReadonlyMap<string, Buffer | undefined>;

const MAX_ATTEMPTS = 50;

/** Returns `known`, the previous image, if nothing was written since, and undefined if the files do not come to rest. */
export function readImage(dir: string, known: Image | undefined): Image | undefined {
  const names = (): string[] =>
    fs.existsSync(dir) ? fs.readdirSync(dir, { recursive: true, encoding: "utf8" }).sort() : [];
  const isWritten = (name: string): boolean => fs.statSync(join(dir, name)).mtimeMs !== 0;
  const read = (): Image => new Map(names().map((name) => [name, take(join(dir, name), known?.get(name))]));
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt += 1) {
    try {
      if (attempt === 0 && known?.size === names().length && !names().some(isWritten)) return known;
      // A database may write on another thread. Two equal readings in a row show that an image does not mix two moments.
      const image = read();
      if (isDeepStrictEqual(image, read())) return image;
    } catch {
      // That thread may have removed a file since it was listed.
    }
  }
  return undefined;
}

export function writeImage(image: Image, root: string): string {
  const dir = fs.mkdtempSync(join(root, "image-"));
  for (const [name, bytes] of image) {
    if (bytes === undefined) fs.mkdirSync(join(dir, name));
    else fs.writeFileSync(join(dir, name), bytes);
  }
  return dir;
}

/** An unchanged file shares its memory with the previous image. */
function take(path: string, known: Buffer | undefined): Buffer | undefined {
  // File times are too coarse to tell two writes apart, but that of any write differs from 0.
  fs.utimesSync(path, 0, 0);
  const bytes = fs.statSync(path).isFile() ? fs.readFileSync(path) : undefined;
  return bytes !== undefined && known?.equals(bytes) ? known : bytes;
}
