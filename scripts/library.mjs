// Replaces the entry points in dist/ with bundles, because Node.js takes longer to resolve and link 600 modules than to run them.
// The bundles share their chunks, so each class exists once, and an entry point loads only the code that it imports.

import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { bundle, HASHED_NAME, writeBundles } from "./bundles.mjs";

/** Returns the ES modules that package.json exports, relative to `root`. */
export function entryPoints(root) {
  const { exports } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  return Object.values(exports).flatMap((entry) => [entry.default ?? [], entry.browser?.import ?? []].flat());
}

/** The entry points whose published path is not that of their source, because programs and bundlers know them by that path. */
const FORWARDED = { "core/index": "../raft/core/index.js", "client/cluster/browser": "../../browser.js" };

export function forwardEntryPoints(root) {
  for (const [published, module] of Object.entries(FORWARDED)) {
    const path = join(root, "dist", published);
    mkdirSync(dirname(path), { recursive: true });
    for (const extension of [".js", ".d.ts"]) writeFileSync(path + extension, `export * from "${module}";\n`);
  }
}

/** @param {string} root the project root, with the compiler's output in dist/ */
export async function bundleLibrary(root) {
  const result = await bundle(root, {
    entryPoints: entryPoints(root),
    outdir: "dist",
    // The module that finds the package's files must stay one folder below dist/.
    chunkNames: `chunks/${HASHED_NAME}`,
    allowOverwrite: true,
    splitting: true,
    packages: "external",
    // The paths in tsconfig.json lead to type declarations, which cannot run.
    tsconfigRaw: {},
    format: "esm",
  });
  writeBundles(root, result);
  // The compiler's source maps describe the files that the bundles have replaced.
  for (const entry of entryPoints(root)) rmSync(join(root, `${entry}.map`), { force: true });
}
