// Removes the declaration files that no entry point refers to. The compiler writes one for every module, and all that stay in
// dist/ are published.

import { readdirSync, readFileSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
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
  for (const name of readdirSync(join(root, "dist"), { recursive: true })) {
    const file = join(root, "dist", name);
    if (name.endsWith(".d.ts") && !used.has(file)) rmSync(file);
  }
}
