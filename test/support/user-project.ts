// Creates the folder of a user's project, in which the snippets of the manual import the built package by its name.

import { cpSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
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

/** Creates a project with a copy of a folder of examples/, or of all of them, which Node.js runs as they are. */
export function exampleProject(path = "."): string {
  const folder = userProject("@bufbuild", "@connectrpc", "lmdb", "p-queue", "zod");
  writeFileSync(join(folder, "package.json"), JSON.stringify({ type: "module" }));
  cpSync(join(PROJECT_ROOT, "examples", path), folder, { recursive: true });
  return folder;
}
