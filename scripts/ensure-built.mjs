// Builds dist/ if it is missing or out of date, and returns quickly otherwise. `npm start` and `npm run demo` run it, and
// test/global-setup.ts imports it. Concurrent runs are safe.

import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { COMPILER, filesUnder, root } from "./checkout.mjs";
import { bundleCommand } from "./command.mjs";
import { writeCommonJs } from "./commonjs.mjs";
import { pruneDeclarations } from "./declarations.mjs";
import { bundleLibrary, forwardEntryPoints } from "./library.mjs";
import { buildPages } from "./pages.mjs";
import { inlineSqliteThread } from "./sqlite-thread.mjs";

const stampFile = join(root, "dist", ".built-from");
// The lock is outside dist/, so that removing dist/ never removes a lock that is held.
const lockDir = join(root, "node_modules", ".raft-node-build-lock");
const LOCK_POLL_MS = 100;
const LOCK_WAIT_MS = 120_000;

/**
 * Types are not checked, which halves the time and lets tests run in the middle of a change. `npm run check` checks them.
 * @returns {Promise<{ built: boolean, message: string }>} whether a build ran, and a one-line summary
 * @throws Error with the compiler's output if the build fails
 */
export async function ensureBuilt() {
  if (!existsSync(COMPILER)) {
    throw new Error("The dependencies are not installed: run `npm ci` first.");
  }
  if (isFresh()) return { built: false, message: "dist/ is up to date" };
  const release = await takeLock();
  try {
    // The process that held the lock may have just built the same sources.
    if (isFresh()) return { built: false, message: "dist/ is up to date" };
    return await build();
  } finally {
    release();
  }
}

async function build() {
  const startedAt = performance.now();
  const fingerprint = sourceFingerprint();
  const result = spawnSync(process.execPath, [COMPILER, "-p", "tsconfig.build.json", "--noCheck"], {
    cwd: root,
    encoding: "utf8",
  });
  if (result.status !== 0) throw new Error(`The build failed:\n${result.stdout ?? ""}${result.stderr ?? ""}`);
  removeOutputsWithoutSource();
  forwardEntryPoints(root);
  await inlineSqliteThread(root);
  await writeCommonJs(root);
  await buildPages(root);
  await bundleCommand(root);
  await bundleLibrary(root);
  pruneDeclarations(root);
  writeFileSync(stampFile, fingerprint);
  const seconds = ((performance.now() - startedAt) / 1000).toFixed(1);
  return { built: true, message: `built dist/ in ${seconds} s` };
}

/** Whether dist/ was built from the current sources. */
export function isFresh() {
  if (!existsSync(stampFile)) return false;
  return readFileSync(stampFile, "utf8") === sourceFingerprint();
}

/** Changes when a source file is added, removed, renamed or touched, or when the compiler's settings change. */
function sourceFingerprint() {
  const hash = createHash("sha256");
  const settings = [
    "tsconfig.json",
    "tsconfig.build.json",
    "tsconfig.pages.json",
    "package.json",
    "scripts/bundles.mjs",
    "scripts/command.mjs",
    "scripts/commonjs.mjs",
    "scripts/declarations.mjs",
    "scripts/library.mjs",
    "scripts/licenses.mjs",
    "scripts/pages.mjs",
    "scripts/sqlite-thread.mjs",
  ];
  for (const file of [...settings, ...filesUnder("src")]) {
    const { mtimeMs, size } = statSync(join(root, file));
    hash.update(`${file}\0${mtimeMs}\0${size}\n`);
  }
  return hash.digest("hex");
}

function removeOutputsWithoutSource() {
  for (const output of filesUnder("dist")) {
    const source = output.replace("dist", "src").replace(/(\.d\.ts|\.js|\.js\.map)$/, ".ts");
    if (!existsSync(join(root, source))) rmSync(join(root, output), { force: true });
  }
}

async function takeLock() {
  const deadline = Date.now() + LOCK_WAIT_MS;
  const ownerFile = join(lockDir, "pid");
  for (;;) {
    try {
      mkdirSync(lockDir);
      writeFileSync(ownerFile, String(process.pid));
      return () => rmSync(lockDir, { recursive: true, force: true });
    } catch (error) {
      if (error.code !== "EEXIST") throw error;
    }
    if (ownerIsGone(ownerFile)) {
      rmSync(lockDir, { recursive: true, force: true });
      continue;
    }
    if (Date.now() > deadline) {
      throw new Error(
        `Another build has not finished in ${LOCK_WAIT_MS / 1000} s. If no build is running, remove ${lockDir}`,
      );
    }
    await sleep(LOCK_POLL_MS);
  }
}

function ownerIsGone(ownerFile) {
  try {
    process.kill(Number(readFileSync(ownerFile, "utf8")), 0);
    return false;
  } catch (error) {
    return error.code === "ESRCH";
  }
}

/** Builds, and reports on standard error, because standard output is reserved for the command that runs next. */
export async function buildAndReport() {
  try {
    const { message } = await ensureBuilt();
    console.error(message);
  } catch (error) {
    console.error(error.message);
    process.exitCode = 1;
  }
}

if (import.meta.main) await buildAndReport();
