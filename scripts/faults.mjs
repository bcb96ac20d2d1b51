// `npm run test:faults [-- --cuts N] [--mutations N]` tests corrupted files and failing disks: failed flushes, page writes and
// meta writes, a full disk, a slow disk, and power cuts. A shim injects the disk faults, and needs Linux and a C compiler.
// Without them, only corruption is tested and a prominent warning is printed.

import { spawnSync } from "node:child_process";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const DEFAULT_CUTS = "600";
const DEFAULT_MUTATIONS = "10000";
const DAMAGE = ["test/storage/corruption.long.test.ts"];
const SHIMMED = [
  "test/storage/disk-fault.long.test.ts",
  "test/storage/lmdb/lmdb-durability.test.ts",
  "test/storage/power-cut.long.test.ts",
  "test/placement/kv/disk/kv-disk-fault.test.ts",
];

function whyNot() {
  if (process.platform !== "linux") return `this is ${process.platform}, not Linux`;
  const compiler = spawnSync("cc", ["--version"], { encoding: "utf8" });
  return compiler.status === 0 ? undefined : "there is no C compiler (cc)";
}

function run() {
  const { values } = parseArgs({
    options: {
      cuts: { type: "string", default: DEFAULT_CUTS },
      mutations: { type: "string", default: DEFAULT_MUTATIONS },
    },
  });
  const reason = whyNot();
  if (reason !== undefined) {
    const line = `!!! SKIPPED: the disk fault tests cannot run: ${reason} !!!`;
    console.error(`${"!".repeat(line.length)}\n${line}\n${"!".repeat(line.length)}`);
  }
  const files = reason === undefined ? [...DAMAGE, ...SHIMMED] : DAMAGE;
  const { status } = spawnSync(
    process.execPath,
    [join(root, "node_modules", "vitest", "vitest.mjs"), "run", "--reporter=verbose", ...files],
    {
      cwd: root,
      stdio: "inherit",
      env: { ...process.env, POWER_CUTS: values.cuts, CORRUPTION_MUTATIONS: values.mutations },
    },
  );
  return status ?? 1;
}

try {
  process.exitCode = run();
} catch (error) {
  console.error(error.message);
  process.exitCode = 2;
}
