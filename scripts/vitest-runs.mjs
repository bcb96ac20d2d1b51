// The searches that run test files with other settings than the suites do. Each resolves with an exit status, and rejects
// invalid arguments.

import { spawn, spawnSync } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { parseArgs } from "node:util";
import { filesUnder, read, root, VITEST } from "./checkout.mjs";

export const VITEST_RUNS = { crash, faults, "go-worker": goWorker, properties, scenarios };

/**
 * The maximum number of runs per property in a round, as a multiple of that in `npm test`. The limit counts runs, not seconds,
 * because a run that times out continues alongside the next test and makes it fail.
 */
const MAX_FACTOR = 20;
const SHRINKING_TIMEOUT_MS = 10 * 60_000;
/** A shim injects the faults of these tests. It needs Linux and a C compiler. */
const DISK_FAULTS = [
  "test/raft/storage/disk-fault.long.test.ts",
  "test/raft/storage/lmdb/lmdb-durability.costly.test.ts",
  "test/raft/storage/models/crashes.search.test.ts",
  "test/raft/storage/power-cut.long.test.ts",
  "test/store/kv/disk/kv-disk-fault.costly.test.ts",
];

const option = (value) => ({ type: "string", default: String(value) });
const randomSeed = () => randomInt(2 ** 31);

/** Kills a process repeatedly while it writes to the log. */
async function crash(args) {
  const { values } = parseArgs({ args, options: { kills: option(2_000), seed: option(randomSeed()) } });
  const kills = integer(values, "kills", 1);
  const seed = integer(values, "seed", 0);
  console.log(`${kills} kills, seed ${seed}`);
  const env = { CRASH_KILLS: kills, CRASH_SEED: seed, CRASH_PROGRESS: 1 };
  const status = await vitest(["test/raft/storage/crash.e2e.test.ts", "--disable-console-intercept"], env);
  if (status !== 0) console.error(`FAILED: reproduce with --kills ${kills} --seed ${seed}`);
  return status;
}

/** Tests corrupted files, failing disks and power cuts. */
async function faults(args) {
  const options = { cuts: option(600), mutations: option(10_000), seed: option(randomSeed()) };
  const { values } = parseArgs({ args, options });
  const seed = integer(values, "seed", 0);
  const env = {
    POWER_CUT_SEED: seed,
    CRASH_MODEL_FIRST: seed,
    CORRUPTION_SEED: seed,
    POWER_CUTS: integer(values, "cuts", 0),
    CORRUPTION_MUTATIONS: integer(values, "mutations", 0),
  };
  const files = ["test/raft/storage/corruption.long.test.ts"];
  if (process.platform === "linux" && spawnSync("cc", ["--version"]).status === 0) files.push(...DISK_FAULTS);
  else console.error("\n!!! SKIPPED: the disk fault tests need Linux and a C compiler (cc) !!!\n");
  return vitest(["--reporter=verbose", ...files], env);
}

/** Runs the manual's worker in Go through the faults that CI causes for the one in Python. */
async function goWorker() {
  return vitest(["test/e2e/other-languages.e2e.test.ts"], { EXAMPLE_GO: "go", EXAMPLE_PYTHON: "" });
}

/** Plays the transcripts, or rewrites their expected output. */
async function scenarios(args) {
  const { values } = parseArgs({ args, options: { rewrite: { type: "boolean" } } });
  return vitest(["test/raft/scenarios"], { REWRITE: values.rewrite ? "1" : "" });
}

/** Runs the property tests in rounds with random seeds, until one fails. Positional arguments filter the files by path. */
async function properties(args) {
  const options = { minutes: option(5), seed: option(randomSeed()) };
  const { values, positionals: words } = parseArgs({ args, options, allowPositionals: true });
  const totalMs = Number(values.minutes) * 60_000;
  if (!(totalMs > 0)) throw new Error("--minutes must be a number above 0");
  const files = propertyTests().filter((path) => words.every((word) => path.includes(word)));
  if (files.length === 0) throw new Error(`no property test has ${words.join(" and ")} in its path`);

  const end = performance.now() + totalMs;
  let rounds = 0;
  let factor = 1;
  for (let leftMs = totalMs; leftMs > 0; leftMs = end - performance.now()) {
    const seed = rounds === 0 ? integer(values, "seed") : randomSeed();
    console.log(`seed ${seed}: ${files.length} files, ${factor} × the usual runs`);
    const env = { PROPERTY_SEED: seed, PROPERTY_FACTOR: factor };
    if ((await vitest([...files, `--testTimeout=${SHRINKING_TIMEOUT_MS}`, "--reporter=dot"], env)) !== 0) {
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

/** Returns the paths of the test files that have properties. */
export function propertyTests() {
  return filesUnder("test").filter(
    (path) => path.endsWith(".test.ts") && read(path).includes("propertyRuns("),
  );
}

function integer(values, name, least) {
  const value = Number(values[name]);
  if (!Number.isSafeInteger(value)) throw new Error(`--${name} must be an integer, got "${values[name]}"`);
  if (least !== undefined && value < least)
    throw new Error(`--${name} must be at least ${least}, got ${value}`);
  return value;
}

async function vitest(args, env) {
  const options = { cwd: root, stdio: "inherit", env: { ...process.env, ...env } };
  const child = spawn(process.execPath, [VITEST, "run", ...args], options);
  const stop = (signal) => {
    child.kill(signal);
    process.exit(130);
  };
  process.on("SIGINT", stop).on("SIGTERM", stop);
  const [status] = await once(child, "close");
  process.off("SIGINT", stop).off("SIGTERM", stop);
  return status ?? 1;
}
