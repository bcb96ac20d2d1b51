// `npm run bench -- NAME --json` bundles bench/main.ts and runs it in its own process. The young generation is large enough that
// allocations can be counted between two heap measurements.

import { spawnSync } from "node:child_process";
import { mkdirSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { build } from "esbuild";
import { useTemporaryHome } from "./temporary-home.mjs";

const root = dirname(dirname(fileURLToPath(import.meta.url)));
// The bundle is written inside node_modules, so that it can resolve its external packages.
const folder = join(root, "node_modules", ".cache", "raft-node");
const bundle = join(folder, `bench-${process.pid}.mjs`);
mkdirSync(folder, { recursive: true });
const removeHome = useTemporaryHome();
try {
  await build({
    entryPoints: [join(root, "bench", "main.ts")],
    outfile: bundle,
    bundle: true,
    packages: "external",
    // A path mapping points the compiler to lmdb's types, and the bundler would follow it too.
    external: ["lmdb"],
    // The examples import the package by name.
    alias: { "raft-node": join(root, "src", "index.ts") },
    platform: "node",
    format: "esm",
    target: "node26",
    // Ignores tsconfig.json, which maps lmdb to its types.
    tsconfigRaw: {},
    sourcemap: "inline",
    logLevel: "error",
  });
  const start =
    `const { main } = await import(${JSON.stringify(pathToFileURL(bundle).href)});` +
    "process.exitCode = await main(process.argv.slice(1));";
  const flags = ["--expose-gc", "--max-semi-space-size=256", "--input-type=module", "--eval", start, "--"];
  // Ctrl-C also reaches the benchmark. This process must outlive it, to remove the bundle.
  process.on("SIGINT", () => {});
  const { status } = spawnSync(process.execPath, [...flags, ...process.argv.slice(2)], { stdio: "inherit" });
  process.exitCode = status ?? 1;
} finally {
  rmSync(bundle, { force: true });
  removeHome();
}
