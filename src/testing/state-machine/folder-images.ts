// Copies a folder that is in use, as `kill -9` would leave it.

import fs from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { isClaim } from "../../raft/storage/folder-lock.js";

/** The bytes of a file, the target of a symbolic link, or undefined for a folder. */
type Contents = Buffer | string | undefined;

/** The contents of each entry by its relative path. */
export type Image = ReadonlyMap<string, Contents>;

const MAX_ATTEMPTS = 50;

/** Returns `known`, the previous image, if nothing was written since, and undefined if the files do not come to rest. */
export function readImage(dir: string, known: Image | undefined): Image | undefined {
  const names = (): string[] => (fs.existsSync(dir) ? namesIn(dir, "") : []);
  const isWritten = (name: string): boolean => fs.lstatSync(join(dir, name)).mtimeMs !== 0;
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

/** Links into the folder `source` lead into the copy. */
export function writeImage(image: Image, source: string, root: string): string {
  const dir = fs.mkdtempSync(join(root, "image-"));
  fillFolder(dir, image, source);
  return dir;
}

/** Writes an image of the folder `source` into the empty folder `dir`. */
export function fillFolder(dir: string, image: Image, source: string): void {
  for (const [name, contents] of image) {
    if (contents === undefined) fs.mkdirSync(join(dir, name));
    else if (typeof contents === "string")
      fs.symlinkSync(
        contents.replace(source, () => dir),
        join(dir, name),
      );
    else fs.writeFileSync(join(dir, name), contents);
  }
}

/** A recursive `readdirSync` would follow links. */
function namesIn(dir: string, folder: string): string[] {
  return fs.readdirSync(join(dir, folder), { withFileTypes: true }).flatMap((entry) => {
    // These end with their process.
    if (entry.isSocket() || isClaim(entry.name)) return [];
    const name = join(folder, entry.name);
    return entry.isDirectory() ? [name, ...namesIn(dir, name)] : name;
  });
}

/** An unchanged file shares its memory with the previous image. */
function take(path: string, known: Contents): Contents {
  // File times are too coarse to tell two writes apart, but that of any write differs from 0.
  fs.lutimesSync(path, 0, 0);
  const stats = fs.lstatSync(path);
  if (stats.isSymbolicLink()) return fs.readlinkSync(path);
  const bytes = stats.isFile() ? fs.readFileSync(path) : undefined;
  return isDeepStrictEqual(bytes, known) ? known : bytes;
}
