// Returns the files in `dir` that this process has open, including unlinked ones. Only Linux tells, so elsewhere there are none.

import { existsSync, readdirSync, readlinkSync } from "node:fs";

export function openFiles(dir: string): string[] {
  if (!existsSync("/proc/self/fd")) return [];
  return readdirSync("/proc/self/fd").flatMap((descriptor) => {
    try {
      const path = readlinkSync(`/proc/self/fd/${descriptor}`);
      return path.startsWith(dir) ? [path] : [];
    } catch {
      // The descriptor that was used to read the list is already closed.
      return [];
    }
  });
}
