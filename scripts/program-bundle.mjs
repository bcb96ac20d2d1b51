// Bundles a program of test/ or bench/, which Node.js cannot run from its sources.

import { join } from "node:path";
import { build } from "esbuild";
import { root } from "./checkout.mjs";

/** Returns the bundle's path. It is inside node_modules, so that it can resolve its external packages. */
export async function bundleProgram(entry, name, options = {}) {
  const outfile = join(root, "node_modules", ".cache", "raft-node", name);
  await build({
    entryPoints: [join(root, entry)],
    outfile,
    bundle: true,
    packages: "external",
    // The paths in tsconfig.json lead to type declarations, which cannot run.
    tsconfigRaw: {},
    platform: "node",
    format: "esm",
    target: "node26",
    logLevel: "error",
    ...options,
  });
  return outfile;
}
