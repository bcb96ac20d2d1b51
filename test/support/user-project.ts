// Creates the folder of a user's project, in which the snippets of the manual import the built package by its name.

import { mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { PROJECT_ROOT } from "./source-files.js";
import { temporaryFolder } from "./temporary-folder.js";

/** @param packages the other packages or scopes that the project has installed */
export function userProject(...packages: readonly string[]): string {
  const folder = temporaryFolder();
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(PROJECT_ROOT, join(folder, "node_modules/raft-node"));
  for (const name of packages)
    symlinkSync(join(PROJECT_ROOT, "node_modules", name), join(folder, "node_modules", name));
  return folder;
}
