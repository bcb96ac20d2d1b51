// Replaces the entry points in dist/ with bundles, because Node.js takes longer to resolve and link 600 modules than to run them.
// The bundles share their chunks, so each class exists once, and an entry point loads only the code that it imports.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";

/** The package holds three copies of the library: ES modules, CommonJS and the command. Names stay, for readable stack traces. */
export const COMPACT = { minifyWhitespace: true, minifySyntax: true, lineLimit: 200 };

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
  const { outputFiles } = await build({
    ...COMPACT,
    absWorkingDir: root,
    entryPoints: entryPoints(root),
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
    write: false,
    logLevel: "error",
  });
  for (const { path, text } of outputFiles) {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, path.endsWith(".map") ? await withoutColumns(text) : text);
  }
}

/** Keeps only the positions where the source line changes. That tells a stack trace the file and line, in a fraction of the size. */
async function withoutColumns(sourceMap) {
  const { decode, encode } = await import("@jridgewell/sourcemap-codec");
  const map = JSON.parse(sourceMap);
  const lines = decode(map.mappings).map((positions) =>
    positions
      .filter(([, source, line], at) => source !== positions[at - 1]?.[1] || line !== positions[at - 1][2])
      .map(([column, source, line]) => [column, source, line, 0]),
  );
  return JSON.stringify({ ...map, names: [], mappings: encode(lines) });
}
