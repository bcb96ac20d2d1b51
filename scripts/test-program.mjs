// `node scripts/test-program.mjs FOLDER [ARGS]` builds the command, then bundles and runs test/FOLDER/main.ts, a program that
// starts the command as real processes. The result of its `main(args, commandMain)` becomes the exit status.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { build } from "esbuild";
import { ensureBuilt } from "./ensure-built.mjs";
import { root } from "./simulator-bundle.mjs";

const [folder, ...args] = process.argv.slice(2);

await ensureBuilt();
// The bundle is written inside node_modules, so that it can resolve its external packages.
const cache = join(root, "node_modules", ".cache", "raft-node");
mkdirSync(cache, { recursive: true });
const outfile = join(cache, `${folder}.mjs`);
await build({
  entryPoints: [join(root, "test", folder, "main.ts")],
  outfile,
  bundle: true,
  packages: "external",
  // The paths in tsconfig.json lead to type declarations, which cannot run.
  tsconfigRaw: {},
  platform: "node",
  format: "esm",
  target: "node20",
  sourcemap: "inline",
  logLevel: "error",
});
const { main } = await import(pathToFileURL(outfile).href);
process.exitCode = await main(args, join(root, "dist", "cli", "main.js"));
