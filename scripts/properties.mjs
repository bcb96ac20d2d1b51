// `npm run test:properties` runs all property tests in rounds, each with a random seed, for `--minutes N` (default 5). Other
// arguments filter files by path. Stops at the first failing round, and prints how to reproduce it.

import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join, sep } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";

const USAGE = "usage: npm run test:properties -- [--minutes N] [--seed N] [WORD IN A FILE'S PATH]...";
/**
 * The maximum number of runs per property in a round, as a multiple of that in `npm test`. The first round measures the base
 * duration. The limit counts runs, not seconds, because a run that times out continues alongside the next test and makes it fail.
 */
const MAX_FACTOR = 20;
/** Shrinking a counterexample takes time. */
const TIMEOUT_MS = 10 * 60_000;
const root = dirname(dirname(fileURLToPath(import.meta.url)));

function readArguments() {
  const options = { minutes: { type: "string", default: "5" }, seed: { type: "string" } };
  const { values, positionals } = parseArgs({ options, allowPositionals: true });
  const minutes = Number(values.minutes);
  const seed = values.seed === undefined ? undefined : Number(values.seed);
  if (!(minutes > 0)) throw new Error("--minutes must be a number above 0");
  if (seed !== undefined && !Number.isSafeInteger(seed)) throw new Error("--seed must be an integer");
  return { minutes, seed, words: positionals };
}

/** Returns the test files that get their number of runs from test/support/property.ts. */
function propertyFiles(words) {
  const names = readdirSync(join(root, "test"), { recursive: true });
  return names
    .map((name) => `test/${name.split(sep).join("/")}`)
    .filter((path) => path.endsWith(".test.ts") && words.every((word) => path.includes(word)))
    .filter((path) => readFileSync(join(root, path), "utf8").includes("propertyRuns("))
    .sort();
}

let running;

/** Resolves with whether all properties held. */
function round(files, seed, factor) {
  const vitest = join(root, "node_modules", "vitest", "vitest.mjs");
  const words = ["run", ...files, "--testTimeout", String(TIMEOUT_MS), "--reporter", "dot"];
  const env = { ...process.env, PROPERTY_SEED: String(seed), PROPERTY_FACTOR: String(factor) };
  running = spawn(process.execPath, [vitest, ...words], { cwd: root, env, stdio: "inherit" });
  return new Promise((resolve, reject) => {
    running.once("error", reject);
    running.once("close", (status) => resolve(status === 0));
  });
}

for (const signal of ["SIGINT", "SIGTERM"]) {
  process.once(signal, () => {
    running?.kill(signal);
    process.exit(130);
  });
}

async function main({ minutes, seed: first, words }) {
  const files = propertyFiles(words);
  if (files.length === 0) {
    console.error(`no property test has ${words.join(" and ")} in its path`);
    return 2;
  }
  const end = performance.now() + minutes * 60_000;
  let rounds = 0;
  let factor = 1;
  for (let leftMs = minutes * 60_000; leftMs > 0; leftMs = end - performance.now()) {
    const seed = rounds === 0 && first !== undefined ? first : randomInt(2 ** 31);
    console.log(`seed ${seed}: ${files.length} files, ${factor} × the usual runs`);
    if (!(await round(files, seed, factor))) {
      console.error(
        `seed ${seed}: FAILED. Reproduce with: PROPERTY_SEED=${seed} PROPERTY_RUNS=N npx vitest run FILE, N from "Property failed after N tests"; add the counterexample as a regression test`,
      );
      return 1;
    }
    rounds += 1;
    const roundMs = leftMs - (end - performance.now());
    const fitting = Math.floor((end - performance.now()) / (roundMs / factor));
    factor = Math.max(1, Math.min(MAX_FACTOR, fitting));
  }
  console.log(`${rounds} rounds, no failures`);
  return 0;
}

let chosen;
try {
  chosen = readArguments();
} catch (error) {
  console.error(`${error.message}\n${USAGE}`);
}
process.exitCode = chosen === undefined ? 2 : await main(chosen);
