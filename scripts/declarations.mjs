// Removes the declaration files that no entry point refers to. The compiler writes one for every module, and all that stay in
// dist/ are published.

import { readFileSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { filesUnder } from "./checkout.mjs";
import { entryPoints } from "./library.mjs";

const RELATIVE_IMPORT = /(?:from |import[( ])"(\.[^"]*\.js)"/g;

/** @param {string} root the project root, with the compiler's output in dist/ */
export function pruneDeclarations(root) {
  const declarationsOf = (folder, module) => join(folder, module.replace(/\.js$/, ".d.ts"));
  const used = new Set(entryPoints(root).map((module) => declarationsOf(root, module)));
  // The loop also visits the files that it adds.
  for (const file of used) {
    for (const [, module] of readFileSync(file, "utf8").matchAll(RELATIVE_IMPORT)) {
      used.add(declarationsOf(dirname(file), module));
    }
  }
  for (const file of filesUnder("dist").map((path) => join(root, path)))
    if (file.endsWith(".d.ts") && !used.has(file)) rmSync(file);
}
