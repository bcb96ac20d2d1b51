// `node scripts/test-program.mjs NAME [ARGS]` runs a search or a comparison. NAME is `datadriven`, one of vitest-runs.mjs, or a
// folder of test/programs/ whose main.ts exports `main(args, commandMain)`. Each returns its exit status.

import { renameSync } from "node:fs";
import { dirname, join } from "node:path";
import { pathToFileURL } from "node:url";
import { root } from "./checkout.mjs";
import { ensureBuilt } from "./ensure-built.mjs";
import { bundleProgram } from "./program-bundle.mjs";
import { useTemporaryHome } from "./temporary-home.mjs";
import { VITEST_RUNS } from "./vitest-runs.mjs";

const [name, ...args] = process.argv.slice(2);
process.on("exit", useTemporaryHome());

async function load(entry) {
  // Another run of the same program must not load a half-written file.
  const unfinished = await bundleProgram(`test/${entry}`, `${name}.mjs.${process.pid}`);
  const bundle = join(dirname(unfinished), `${name}.mjs`);
  renameSync(unfinished, bundle);
  return import(pathToFileURL(bundle).href);
}

if (Object.hasOwn(VITEST_RUNS, name)) {
  process.exitCode = await VITEST_RUNS[name](args).catch((error) => {
    console.error(error.message);
    return 2;
  });
} else if (name === "datadriven") {
  const { main } = await load("raft/core/datadriven-main.ts");
  process.exitCode = main(args, process.env.INIT_CWD ?? process.cwd(), console.log);
} else {
  await ensureBuilt();
  const { main } = await load(`programs/${name}/main.ts`);
  process.exitCode = await main(args, join(root, "dist", "cli", "main.js"));
}
