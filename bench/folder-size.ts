// Measures the disk space of a data folder while its node runs.

import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";

/** A file or folder that the node deletes meanwhile counts as empty. */
export function folderBytes(path: string): number {
  try {
    const stats = statSync(path);
    if (!stats.isDirectory()) return stats.size;
    return readdirSync(path).reduce((sum, name) => sum + folderBytes(join(path, name)), 0);
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return 0;
    throw error;
  }
}
