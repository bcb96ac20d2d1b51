// Imposes a rule of Windows on Linux: a file that LMDB has open cannot be renamed, replaced or deleted, nor can its folder.

import { readFileSync } from "node:fs";
import fileSystem from "node:fs/promises";
import { replace, systemError } from "../cli/surroundings.js";
import { inFolder, temporaryFolder } from "./temporary-folder.js";

/** Poses as Windows until the test ends. On Windows itself, and without /proc, it does nothing. */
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
