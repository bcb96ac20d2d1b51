// Lists a folder without its locks, whose names are random.

import { readdirSync } from "node:fs";
import { isClaim } from "../../src/raft/storage/folder-lock.js";

export function storedFiles(dir: string): string[] {
  return readdirSync(dir)
    .filter((name) => !isClaim(name))
    .toSorted();
}
