// On Windows, a file that LMDB has open cannot be renamed, replaced or deleted, nor can its folder, and folders cannot be flushed.

import { readFileSync } from "node:fs";
import fileSystem from "node:fs/promises";
import { test } from "vitest";
import { replace, systemError } from "../cli/surroundings.js";
import { inFolder, temporaryFolder } from "./temporary-folder.js";

/** For tests of file compactions and of flushed folders. */
export const testUnlessWindows = test.skipIf(process.platform === "win32");

/** Imposes the rule on open files and poses as Windows, until the test ends. It does nothing except on Linux. */
export function imposeWindowsRules(): void {
  if (process.platform !== "linux") return;
  replace(process, "platform", "win32");
  // The named pipes of folder locks become sockets in the working directory.
  inFolder(temporaryFolder());
  for (const name of ["rename", "rm", "unlink"] as const) {
    const real = fileSystem[name];
    replace(fileSystem, name, async (...args: readonly unknown[]) => {
      if (args.some(isMapped)) throw systemError("EBUSY");
      return Reflect.apply(real, fileSystem, args);
    });
  }
}

function isMapped(path: unknown): boolean {
  if (typeof path !== "string") return false;
  const maps = readFileSync("/proc/self/maps", "utf8");
  return maps.includes(` ${path}\n`) || maps.includes(` ${path}/`);
}
