// `npm run bench -- NAME --json` bundles bench/main.ts and runs it in its own process. The young generation is large enough that
// allocations can be counted between two heap measurements.

import { spawnSync } from "node:child_process";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { root } from "./checkout.mjs";
import { bundleProgram } from "./program-bundle.mjs";
import { useTemporaryHome } from "./temporary-home.mjs";

// The examples import the package by name.
const alias = { "raft-node": join(root, "src", "index.ts") };
const bundle = await bundleProgram("bench/main.ts", `bench-${process.pid}.mjs`, { alias });
const removeHome = useTemporaryHome();
try {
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
