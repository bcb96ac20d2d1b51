// Replaces the entry points in dist/ with bundles, because Node.js takes longer to resolve and link 600 modules than to run them.
// The bundles share their chunks, so each class exists once, and an entry point loads only the code that it imports.

import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { HASHED_NAME, writeBundles } from "./bundles.mjs";

/** Returns the ES modules that package.json exports, relative to `root`. */
export function entryPoints(root) {
  const { exports } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  return Object.values(exports).flatMap((entry) => [entry.default ?? [], entry.browser?.import ?? []].flat());
}

/** Writes dist/core/index.js, because programs and bundlers know `raft-node/core` by that path. */
export function forwardCore(root) {
  const folder = join(root, "dist", "core");
  mkdirSync(folder, { recursive: true });
  for (const name of ["index.js", "index.d.ts"])
    writeFileSync(join(folder, name), 'export * from "../raft/core/index.js";\n');
}

/** @param {string} root the project root, with the compiler's output in dist/ */
export async function bundleLibrary(root) {
  const { build } = await import("esbuild");
  const result = await build({
    absWorkingDir: root,
    entryPoints: entryPoints(root),
    outdir: "dist",
    // The module that finds the package's files must stay one folder below dist/.
    chunkNames: `chunks/${HASHED_NAME}`,
    allowOverwrite: true,
    bundle: true,
    splitting: true,
    packages: "external",
    // The paths in tsconfig.json lead to type declarations, which cannot run.
    tsconfigRaw: {},
    format: "esm",
    platform: "node",
    target: "node26",
    metafile: true,
    write: false,
    logLevel: "error",
  });
  writeBundles(root, result);
  // The compiler's source maps describe the files that the bundles have replaced.
  for (const entry of entryPoints(root)) rmSync(join(root, `${entry}.map`), { force: true });
}
