// `npm run test:release` checks that whoever uses the last release can upgrade. It builds that release from git history in a
// temporary folder, and runs the rolling upgrades against it. Meanwhile it puts the current build into a second copy of the release,
// applies the changelog's steps to the release's own examples and manual, and checks those.

import { spawn, spawnSync } from "node:child_process";
import fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { COMPILER, read, root, VITEST } from "./checkout.mjs";
import { ensureBuilt } from "./ensure-built.mjs";
import { useTemporaryHome } from "./temporary-home.mjs";
import { REPORT_FLAGS } from "./test-report.mjs";
import { applyUpgradeSteps } from "./upgrade-steps.mjs";

/** The commit of the last release. */
const LAST_RELEASE = "6e42afb00f3604bcce560a194f09dfc3b975a8e6";

/** The tests of the last release that run the snippets of its manual. */
const EXAMPLE_TESTS = [
  "test/database/client/worker-setup.e2e",
  "test/e2e/getting-started.e2e",
  "test/e2e/package.e2e",
  "test/e2e/testing-as-a-user.search",
  "test/database/protocol/leases/while-held.costly",
];
/** Maps further tests to their examples. While both are unchanged, this checkout's own tests run the same code. */
const TESTS_IF_CHANGED = {
  "test/database/client/tenants.cluster": ["examples/database/tenants.ts"],
  "test/database/engine/database-recipes.costly": ["examples/database"],
  "test/e2e/embedding.e2e": ["examples/seats*", "test/e2e/embedder.mjs"],
  "test/e2e/own-state-machine.e2e": ["examples/own-state-machine"],
  "test/e2e/placement-example/service.e2e": ["examples/placement-center"],
  "test/e2e/node-http2.e2e": ["docs/operate/node-http2.md"],
  "test/e2e/other-languages.e2e": ["examples/other-languages"],
  "test/e2e/ready-loop.e2e": ["examples/ready-loop.ts"],
  "test/server/counter.cluster": ["examples/counter.ts"],
  "test/server/host/log-service.cluster": ["examples/log-service.ts"],
  "test/store/recipes.cluster": [":(glob)examples/*.ts"],
};
/** Parts of the titles that are left out: those tests are slow, or check the package's layout or the wording of reports. */
const OTHER_TITLES = [
  "the package ",
  "a stack trace",
  "from git",
  "loads",
  "simulation finds",
  "when installed by",
  "10,000 remote commands",
  "the oldest TypeScript",
  "V8's coverage",
  // Its script gives the nodes the real home folder.
  "npm run example checks",
  // These suites of while-held run no example, and use internal classes of the release.
  "^(a run that has not been aborted|after a lapse|a stop|the call) ",
];
/** Like `TESTS_IF_CHANGED`, for parts of titles. */
const TITLES_IF_CHANGED = {
  // The release's machine runs in service.e2e if it has changed.
  "passes its own tests": ["examples/placement-center/machine.test.ts"],
  "the tests in docs/database/testing.md": ["docs/database/testing.md"],
  "the tests in docs/reference/command-machines.md": ["docs/reference/command-machines.md"],
  "the recipe for tenants": ["examples/database/tenants*"],
  "the simulation of its upgrade": ["examples/becoming-a-database/*.ts", "examples/placement-center/gen"],
};

process.on("exit", useTemporaryHome());

/** @returns {Promise<boolean | "skipped">} whether all checks passed; problems are printed */
export async function checkLastRelease() {
  if (spawnSync("git", ["cat-file", "-e", `${LAST_RELEASE}^{commit}`], { cwd: root }).status !== 0) {
    console.log(
      `Skipped: the git history lacks ${LAST_RELEASE}. In a shallow clone, run \`git fetch --unshallow\`.`,
    );
    return "skipped";
  }
  await ensureBuilt();
  const scratch = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), "raft-node-last-release-")));
  try {
    const [release, upgraded] = ["release", "upgraded"].map((name) => join(scratch, name));
    const prepare = async () => (await Promise.all([extract(upgraded), build(release)])).every(Boolean);
    if (!(await step("build it", prepare))) return false;
    installCurrentPackage(upgraded);
    applyUpgradeSteps(upgraded);
    // The upgrades mostly wait for one node after another, so the other steps run beside them.
    const upgrades = step("rolling upgrades", () => upgradesWork(release));
    const results = [
      await step("types of its examples", () => run(process.execPath, [COMPILER], upgraded)),
      await step("types of its snippets", () => snippetsCompile(upgraded)),
      await step("its examples and snippets run", () => examplesRun(upgraded)),
      await upgrades,
    ];
    return results.every(Boolean);
  } finally {
    fs.rmSync(scratch, { recursive: true, force: true });
  }
}

async function step(title, check) {
  const startedAt = performance.now();
  const passed = await check();
  const seconds = ((performance.now() - startedAt) / 1000).toFixed(1);
  console.log(`--- last release, ${title}: ${passed ? "ok" : "FAILED"} (${seconds} s)`);
  return passed;
}

async function extract(folder) {
  const archive = `${folder}.tar`;
  fs.mkdirSync(folder);
  return (
    (await run("git", ["archive", "--output", archive, LAST_RELEASE], root)) &&
    run("tar", ["-xf", archive], folder)
  );
}

async function build(folder) {
  return (
    (await extract(folder)) &&
    (await installDependencies(folder)) &&
    run(process.execPath, ["scripts/ensure-built.mjs"], folder)
  );
}

/** The release runs with its own versions of the dependencies. If this checkout has them all, no registry is needed. */
function installDependencies(release) {
  const [older, current] = [release, root].map((folder) => readJson(folder, "package-lock.json").packages);
  if (Object.keys(older).some((path) => path !== "" && older[path].version !== current[path]?.version))
    return run("npm", ["ci", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"], release);
  linkDependencies(release);
  return true;
}

function linkDependencies(release) {
  fs.symlinkSync(join(root, "node_modules"), join(release, "node_modules"));
}

function upgradesWork(release) {
  const args = [VITEST, "run", "test/e2e/upgrade", "client/tenants", ...REPORT_FLAGS];
  return run(process.execPath, args, root, { OLDER_CHECKOUT: release });
}

/** Afterwards, the folder is the current package with the release's examples, manual and tests. */
function installCurrentPackage(release) {
  for (const name of ["dist", "package-lock.json"])
    fs.cpSync(join(root, name), join(release, name), { recursive: true });
  linkDependencies(release);
  // Without scripts, packing cannot build the release's sources again.
  writeJson(release, "package.json", { ...readJson(root, "package.json"), scripts: {} });
  // The release's own scripts would do the same, and later tests would then run its code instead of this build.
  const alreadyBuilt = `export const isFresh = () => true;
export const ensureBuilt = async () => ({ built: false, message: "dist/ is up to date" });`;
  fs.writeFileSync(join(release, "scripts/ensure-built.mjs"), alreadyBuilt);
  // Without its paths, `raft-node` resolves through the `exports` of package.json.
  const { compilerOptions } = readJson(release, "tsconfig.json");
  // The ambient types must fit the dependencies, which are those of this checkout.
  const { types } = readJson(root, "tsconfig.json").compilerOptions;
  writeJson(release, "tsconfig.json", {
    compilerOptions: { ...compilerOptions, types, paths: { lmdb: compilerOptions.paths.lmdb } },
    include: ["examples"],
  });
}

/** Uses the release's own scripts, which know how its manual marks fragments. */
async function snippetsCompile(release) {
  const load = (name) => import(pathToFileURL(join(release, "scripts", name)).href);
  const [{ pagePaths }, { snippetErrors }] = await Promise.all([load("docs.mjs"), load("snippets.mjs")]);
  const errors = snippetErrors(
    new Map(pagePaths().map((path) => [path, fs.readFileSync(join(release, path), "utf8")])),
  );
  for (const error of errors) console.error(error);
  return errors.length === 0;
}

function examplesRun(release) {
  const config = join(root, "scripts/last-release.vitest.mjs");
  const changed = Object.keys(TESTS_IF_CHANGED).filter((file) =>
    hasChanged([`${file}.test.ts`, ...TESTS_IF_CHANGED[file]]),
  );
  const repeated = Object.keys(TITLES_IF_CHANGED).filter((title) => !hasChanged(TITLES_IF_CHANGED[title]));
  const titles = `^(?!.*(${[...OTHER_TITLES, ...repeated].join("|")}))`;
  const args = ["run", "--root", release, "--config", config, "--testNamePattern", titles, ...REPORT_FLAGS];
  const files = [...EXAMPLE_TESTS, ...changed].map((name) => `${name}.test.ts`);
  // Vitest ignores a path that matches nothing.
  const missing = files.filter((file) => !fs.existsSync(join(release, file)));
  for (const file of missing) console.error(`The release has no ${file}: correct scripts/last-release.mjs.`);
  return missing.length === 0 && run(process.execPath, [VITEST, ...args, ...files], release);
}

/** Whether more than line comments, relative imports and the prose of pages have changed since the release. */
function hasChanged(paths) {
  if (paths.some((path) => path.endsWith(".md") && snippetsHaveChanged(path))) return true;
  const ignored = ["^ *//", ' from "\\.'].map((pattern) => `--ignore-matching-lines=${pattern}`);
  const args = ["diff", "--exit-code", ...ignored, LAST_RELEASE, "--", ...paths, ":!*.md"];
  return spawnSync("git", args, { cwd: root }).status !== 0;
}

function snippetsHaveChanged(page) {
  const snippetsOf = (text) => text.match(/^ *```.*?^ *```$/gms)?.join();
  const { stdout } = spawnSync("git", ["show", `${LAST_RELEASE}:${page}`], { cwd: root, encoding: "utf8" });
  return snippetsOf(stdout) !== snippetsOf(read(page));
}

function run(program, args, cwd, env = {}) {
  return new Promise((resolve) => {
    spawn(program, args, { cwd, stdio: "inherit", env: { ...process.env, ...env } })
      .on("error", (error) => console.error(error.message))
      .on("close", (status) => resolve(status === 0));
  });
}

function readJson(folder, name) {
  return JSON.parse(fs.readFileSync(join(folder, name), "utf8"));
}

function writeJson(folder, name, value) {
  fs.writeFileSync(join(folder, name), JSON.stringify(value));
}

if (import.meta.main) {
  process.exitCode = (await checkLastRelease()) ? 0 : 1;
}
