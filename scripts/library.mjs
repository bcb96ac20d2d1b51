// Replaces the entry points in dist/ with bundles, because Node.js takes longer to resolve and link 600 modules than to run them.
// The bundles share their chunks, so each class exists once, and an entry point loads only the code that it imports.

import { readFileSync } from "node:fs";
import { join } from "node:path";

/** @param {string} root the project root, with the compiler's output in dist/ */
export async function bundleLibrary(root) {
  const { build } = await import("esbuild");
  const { exports } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  await build({
    absWorkingDir: root,
    entryPoints: Object.values(exports).flatMap((entry) => entry.default ?? []),
    outdir: "dist",
    // The module that finds the package's files must stay one folder below dist/.
    chunkNames: "chunks/[hash]",
    allowOverwrite: true,
    bundle: true,
    splitting: true,
    packages: "external",
    // The paths in tsconfig.json lead to type declarations, which cannot run.
    tsconfigRaw: {},
    format: "esm",
    platform: "node",
    target: "node20",
    sourcemap: true,
    sourcesContent: false,
    logLevel: "error",
  });
}
