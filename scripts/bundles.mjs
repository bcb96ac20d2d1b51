// Writes esbuild's bundles so that people can read them. A stack trace, a debugger and a profile show these files, so shared
// chunks are named after their contents instead of a hash, and each module begins with the path of its source.

import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";

/** The value for esbuild's option `chunkNames`, which `writeBundles` replaces. */
export const HASHED_NAME = "chunk-[hash]";
const HASHED_FILE = /chunk-[A-Z0-9]{8}\.js/;
/** A chunk is named after the parts of src/ that have at least this share of its code. */
const MIN_SHARE = 0.15;

/** Bundles the compiler's output for Node.js, and writes nothing. esbuild is loaded only here, because `prepare` also runs without it. */
export async function bundle(root, options) {
  const { build } = await import("esbuild");
  return build({
    absWorkingDir: root,
    bundle: true,
    platform: "node",
    target: "node26",
    metafile: true,
    write: false,
    logLevel: "error",
    ...options,
  });
}

/** Takes the result of `bundle`. */
export function writeBundles(root, { metafile, outputFiles }) {
  const names = chunkNames(metafile.outputs);
  const renamed = (text) => text.replace(new RegExp(HASHED_FILE, "g"), (hashed) => names.get(hashed));
  for (const { path, text } of outputFiles) {
    const file = join(root, renamed(relative(root, path)));
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, withSourcePaths(renamed(text)));
  }
}

/** esbuild's comment above each module names the compiler's output, which is not published. */
export function withSourcePaths(code) {
  return code.replace(/^\/\/ dist\/(.+)\.js$/gm, "// src/$1.ts");
}

/**
 * Maps each hashed file name to one such as `raft.runtime.js` or `store+machine.js`. If a larger chunk has that name, the chunk is
 * named after its largest module, as in `raft.core.raw-node.js`.
 */
function chunkNames(outputs) {
  const names = new Map();
  for (const [path, { inputs, entryPoint }] of Object.entries(outputs).sort(
    ([, a], [, b]) => b.bytes - a.bytes,
  )) {
    const [hashed] = HASHED_FILE.exec(path) ?? [];
    if (hashed === undefined) continue;
    const modules = largestFirst(
      Object.entries(inputs).map(([file, { bytesInOutput }]) => [dotted(file), bytesInOutput]),
    );
    // A chunk without modules holds esbuild's helpers, or passes on the exports of a module that is imported dynamically.
    const candidates =
      modules.length === 0
        ? [entryPoint === undefined ? "bundler-helpers" : `${dotted(entryPoint)}.exports`]
        : [mainParts(modules).join("+"), modules[0][0]];
    const taken = new Set(names.values());
    const name = candidates.map((stem) => `${stem}.js`).find((file) => !taken.has(file));
    if (name === undefined) throw new Error(`Two chunks would be named ${candidates.at(-1)}.js`);
    names.set(hashed, name);
  }
  return names;
}

/** A part is a package, or a folder of src/ or src/raft/. */
function mainParts(modules) {
  const sizes = new Map();
  for (const [module, bytes] of modules) {
    const [part] = /^(raft\.)?[^.]+/.exec(module);
    sizes.set(part, (sizes.get(part) ?? 0) + bytes);
  }
  const total = modules.reduce((sum, [, bytes]) => sum + bytes, 0);
  return largestFirst([...sizes])
    .filter(([, bytes], at) => at === 0 || bytes > total * MIN_SHARE)
    .map(([part]) => part);
}

function largestFirst(sizes) {
  return sizes.toSorted(([, a], [, b]) => b - a);
}

/** Turns `dist/raft/core/raw-node.js` into `raft.core.raw-node`. */
function dotted(file) {
  return file.replace(/^dist\/|^.*node_modules\/(@[^/]+\/)?|\.[cm]?js$/g, "").replaceAll("/", ".");
}
