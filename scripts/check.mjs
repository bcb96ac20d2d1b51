// `npm run check` runs all checks without changing any source. CI runs it too. Every step runs even if an earlier one
// failed, so that one run shows everything that needs fixing. The last line gives the totals.
// `--no-tests` leaves out the tests. If NEWEST_NODE names another Node.js executable, `npm test` is repeated with it. It
// also runs the long tests, because the image uses it, and the searches, for which it takes a third less time.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, existsSync, mkdtempSync, openSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, dirname, join, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { gzipSync } from "node:zlib";
import { checkApi } from "./api.mjs";
import { checkDocs } from "./docs.mjs";
import { checkLastRelease } from "./last-release.mjs";
import { readTestReport } from "./test-report.mjs";

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const { values: flags } = parseArgs({ options: { "no-tests": { type: "boolean" } } });
const NEWEST_NODE = process.env.NEWEST_NODE || undefined;
const scratch = mkdtempSync(join(tmpdir(), "raft-node-check-"));
/** The size limit of the core's browser bundle, minified and gzipped, without the protobuf runtime. */
const coreLimitBytes = 40_000;
const MAX_FAILURES_SHOWN = 10;
/** Maps each folder with a buf.gen.yaml to its output folder. */
const GENERATED = { ".": "src/gen", "examples/placement-center": "gen" };

/** Maps the steps that run tests to their npm scripts, and to the executable if it is not this one. */
const TEST_SCRIPTS = {
  tests: { script: "test" },
  ...(NEWEST_NODE && { "tests on the newest Node.js": { script: "test", node: NEWEST_NODE } }),
  // The searches hardly wait, so they use the CPU while the tests of the following steps wait for timers and disks.
  searches: { script: "test:search", node: NEWEST_NODE, inBackground: true },
  "tests of clusters": { script: "test:cluster" },
  "end-to-end tests": { script: "test:e2e" },
  "long tests": { script: "test:long", node: NEWEST_NODE },
  "tests in a browser": { script: "test:browser" },
};

const testSteps = [
  ...Object.keys(TEST_SCRIPTS).map((title) => [title, (output) => runTests(title, output)]),
  ["users of the last release can upgrade", checkLastRelease],
];

/** Each step returns true if it passed, or "skipped". Otherwise it prints what is needed to fix the failure. */
const steps = [
  ["generated code is up to date", generatedCodeIsUpToDate],
  ["proto files", () => runTool("@bufbuild/buf/bin/buf", ["lint"])],
  [
    "format and lint",
    () => runTool("@biomejs/biome/bin/biome", ["ci", "--error-on-warnings", ...colors(), "."]),
  ],
  ["types", () => hasRightTypes("tsconfig.json")],
  ["types of the browser code", () => hasRightTypes("tsconfig.pages.json")],
  ["the core runs in a browser", coreBundlesForBrowsers],
  ["the API report is up to date", checkApi],
  ["documents agree with the program", checkDocs],
  ...(flags["no-tests"] ? [] : testSteps),
];

try {
  process.exitCode = await runAll();
} finally {
  rmSync(scratch, { recursive: true, force: true });
}

async function runAll() {
  if (!existsSync(join(root, "node_modules", "typescript"))) {
    console.error("The dependencies are not installed: run `npm ci` first.");
    return 1;
  }
  const results = [];
  const background = [];
  for (const [title, run] of steps) {
    if (TEST_SCRIPTS[title]?.inBackground) background.push([title, startInBackground(title, run)]);
    else results.push(await report(title, () => timed(run)));
  }
  for (const [title, finish] of background) results.push(await report(title, finish));
  console.log("\n=== summary");
  for (const { title, passed, seconds } of results) {
    console.log(`${verdictOf(passed).padEnd(7)} ${title} (${seconds} s)`);
  }
  const outcomes = results.map(outcomeOf);
  const failures = outcomes.flatMap((outcome) => outcome.failures);
  // Repeats the failures at the end, because that is what people read, and all that some CI systems keep.
  for (const failure of failures.slice(0, MAX_FAILURES_SHOWN)) console.log(`\nFAILED ${failure}`);
  const sum = (count) => outcomes.reduce((total, outcome) => total + outcome[count], 0);
  const skipped = sum("skipped") > 0 ? `, ${sum("skipped")} skipped` : "";
  console.log(`\n${sum("passed")} passed, ${failures.length} failed${skipped}`);
  return results.every((result) => result.passed) ? 0 : 1;
}

async function timed(run) {
  const startedAt = performance.now();
  let passed = false;
  try {
    passed = await run();
  } catch (error) {
    console.error(error);
  }
  return { passed, seconds: ((performance.now() - startedAt) / 1000).toFixed(1) };
}

async function report(title, finish) {
  console.log(`\n=== ${title}`);
  const { passed, seconds } = await finish();
  console.log(`=== ${title}: ${verdictOf(passed)} (${seconds} s)`);
  return { title, passed, seconds };
}

/** Returns a function that waits for the step, and then prints its output. */
function startInBackground(title, run) {
  const path = join(scratch, `${title}.log`);
  console.log(`\n=== ${title}: started in the background, with the output in ${path}`);
  const output = openSync(path, "w");
  const running = timed(() => run(output));
  return () =>
    running.finally(() => {
      closeSync(output);
      process.stdout.write(readFileSync(path));
    });
}

function verdictOf(passed) {
  if (passed === "skipped") return passed;
  return passed ? "ok" : "FAILED";
}

/** The steps of `TEST_SCRIPTS` count each test. Any other step counts once if it has failed or was skipped. */
function outcomeOf({ title, passed }) {
  if (passed === "skipped") return { passed: 0, skipped: 1, failures: [] };
  if (!(title in TEST_SCRIPTS)) return { passed: 0, skipped: 0, failures: passed ? [] : [title] };
  const outcome = readTestReport(reportOf(title));
  if (passed || outcome.failures.length > 0) return outcome;
  return { ...outcome, failures: [`${title}: Vitest failed outside of any test; see its output above`] };
}

function reportOf(title) {
  return join(scratch, `${title}.json`);
}

function hasRightTypes(config) {
  return runTool("typescript/bin/tsc", ["--noEmit", "-p", config]);
}

/** Runs the command of the npm script, and adds a report for the summary. */
function runTests(title, output) {
  const { scripts } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  const { script, node } = TEST_SCRIPTS[title];
  const [, ...args] = scripts[script].split(" ");
  const reporters = [
    "--reporter=default",
    "--reporter=./scripts/test-report.mjs",
    `--outputFile=${reportOf(title)}`,
  ];
  return runTool("vitest/vitest.mjs", [...args, ...reporters], { node, output });
}

async function generatedCodeIsUpToDate() {
  const fresh = join(scratch, "generated");
  const stale = [];
  for (const [project, folder] of Object.entries(GENERATED)) {
    const args = ["generate", "--output", join(fresh, project)];
    if (!(await runTool("@bufbuild/buf/bin/buf", args, { cwd: join(root, project) }))) return false;
    const committed = readTree(join(root, project, folder));
    const expected = readTree(join(fresh, project, folder));
    for (const name of new Set([...committed.keys(), ...expected.keys()])) {
      if (committed.get(name) !== expected.get(name)) stale.push(join(project, folder, name));
    }
  }
  for (const path of stale) console.error(`${path} does not match its .proto file`);
  if (stale.length > 0) console.error("Run `npm run generate` and commit the result.");
  return stale.length === 0;
}

/**
 * Bundles `raft-node/core` for browsers. The bundler rejects Node.js built-ins, and all remaining inputs must belong to the core
 * or its generated messages.
 */
async function coreBundlesForBrowsers() {
  const { build } = await import("esbuild");
  const { metafile, outputFiles } = await build({
    absWorkingDir: root,
    entryPoints: ["src/raft/core/index.ts"],
    bundle: true,
    minify: true,
    write: false,
    metafile: true,
    platform: "browser",
    format: "esm",
    target: "es2022",
    external: ["@bufbuild/protobuf", "@bufbuild/protobuf/*"],
    logLevel: "error",
  }).catch(() => ({ metafile: undefined, outputFiles: [] }));
  if (metafile === undefined) return false;
  const unexpected = Object.keys(metafile.inputs).filter(
    (path) => !path.startsWith("src/raft/core/") && !path.startsWith("src/gen/"),
  );
  for (const path of unexpected) console.error(`the core must not import ${path}`);
  const bytes = outputFiles[0]?.contents ?? new Uint8Array();
  const gzippedBytes = gzipSync(bytes).length;
  console.log(
    `raft-node/core: ${bytes.length} bytes minified, ${gzippedBytes} gzipped, without @bufbuild/protobuf; ` +
      `at most ${coreLimitBytes} gzipped`,
  );
  return unexpected.length === 0 && gzippedBytes <= coreLimitBytes;
}

function readTree(dir) {
  if (!existsSync(dir)) return new Map();
  return new Map(
    readdirSync(dir, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile() && !/^(\.|Thumbs\.db|desktop\.ini)/.test(entry.name))
      .map((entry) => join(entry.parentPath, entry.name))
      .map((path) => [relative(dir, path).replaceAll("\\", "/"), readFileSync(path, "utf8")]),
  );
}

async function runTool(script, args, { cwd = root, node = process.execPath, output = "inherit" } = {}) {
  const localTools = join(root, "node_modules", ".bin");
  const child = spawn(node, [join(root, "node_modules", script), ...args], {
    cwd,
    stdio: ["ignore", output, output],
    // The compiler is written in Go, and is faster if it collects garbage less often.
    env: { GOGC: "200", ...process.env, PATH: `${localTools}${delimiter}${process.env.PATH ?? ""}` },
  });
  const [status] = await once(child, "close");
  return status === 0;
}

function colors() {
  return process.stdout.isTTY ? [] : ["--colors=off"];
}
