// Bundles crash-main.ts with the log's sources, optionally with a mistake in them, and runs it with disk-shim.c.

import { execFile } from "node:child_process";
import { globSync, mkdtempDisposableSync, readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { build, type Plugin } from "esbuild";
import { patch } from "../../../../scripts/code-patch.mjs";
import { PROJECT_ROOT } from "../../../support/source-files.js";
import { shimEnvironment } from "../power-cut.js";
import type { CrashReport } from "./crash-main.js";
import type { Mistake } from "./mistakes.js";
import type { EFFORTS } from "./tears.js";

/** Flushes cost nothing here, and the model does not depend on what they do. */
const MEMORY = "/dev/shm";
const TIMEOUT_MS_PER_SEED = 300_000;

export interface CrashModelOptions {
  /** The compiled shim. */
  readonly shim: string;
  readonly first: number;
  readonly seeds: number;
  readonly effort: keyof typeof EFFORTS;
  readonly mistake?: Mistake;
}

export async function runCrashModel({
  shim,
  first,
  seeds,
  effort,
  mistake,
}: CrashModelOptions): Promise<CrashReport> {
  using temporary = mkdtempDisposableSync(join(MEMORY, "raft-node-test-"));
  const folder = temporary.path;
  symlinkSync(join(PROJECT_ROOT, "node_modules"), join(folder, "node_modules"));
  const outfile = join(folder, "crash-main.mjs");
  await build({
    entryPoints: [join(import.meta.dirname, "crash-main.ts")],
    outfile,
    bundle: true,
    packages: "external",
    // The paths in tsconfig.json lead to type declarations, which cannot run.
    tsconfigRaw: {},
    platform: "node",
    format: "esm",
    plugins: mistake === undefined ? [] : [planted(mistake)],
  });
  const { stdout } = await promisify(execFile)(
    process.execPath,
    [outfile, folder, `${first}`, `${seeds}`, effort],
    {
      env: shimEnvironment(shim, join(folder, "log"), { SHIM_JOURNAL: join(folder, "journal") }),
      timeout: seeds * TIMEOUT_MS_PER_SEED,
    },
  );
  return JSON.parse(stdout);
}

function planted(mistake: Mistake): Plugin {
  const paths = globSync(join(PROJECT_ROOT, "src/raft/storage/**/*.ts"));
  const { path, contents } = patch(new Map(paths.map((each) => [each, readFileSync(each, "utf8")])), mistake);
  return {
    name: "mistake",
    setup: ({ onLoad }) =>
      onLoad({ filter: /\.ts$/ }, (loaded) =>
        loaded.path === path ? { contents, loader: "ts" } : undefined,
      ),
  };
}
