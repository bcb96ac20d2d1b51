// `npm run check` runs all checks, or the named steps, without changing any source. CI runs it too. The steps also run after a failure,
// so that one run shows everything that needs fixing. The last line gives the totals.

import { spawnSync } from "node:child_process";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import manifest from "../package.json" with { type: "json" };
import lock from "../package-lock.json" with { type: "json" };
import { changedFiles, isManual, likeliestTests } from "./changed-tests.mjs";
import { root } from "./checkout.mjs";
import { checkLastRelease } from "./last-release.mjs";
import { installOldestConnect } from "./oldest-connect.mjs";
import { runProgram, runTool } from "./run-tool.mjs";
import { STATIC_CHECKS } from "./static-checks.mjs";
import { REPORT_FLAGS, readTestReport } from "./test-report.mjs";

const MAX_FAILURES_SHOWN = 10;
/** .ci/run names itself, because only it installs the same tools again. It also lists the tests for which this machine lacks something. */
const { CHECK_COMMAND = "npm run check --", CHECK_SKIPPED = "" } = process.env;
/** The file with which the description of a test's failure begins. */
const FAILED_FILE = /^test\/\S+\.test\.ts/;
/** These steps run the manual's commands as printed, and some of those call curl. */
const STEPS_WITH_CURL = ["e2e", "release"];
/** Other steps include these tests, so they run only if they are named. */
const NAMED_ONLY = ["smoke", "changed"];

/**
 * Each step runs an npm script, or only some of its `paths` and `titles`. `prepare` returns its environment.
 * Tests with real clocks leave the cores idle while they wait. A step without tight deadlines can use that time: it starts in the
 * background with the step that `beside` names, if that is selected too.
 */
const TEST_STEPS = {
  test: { script: "test" },
  smoke: {
    script: "test:e2e",
    paths: ["test/e2e/package.e2e.test.ts", "test/e2e/failover.e2e.test.ts"],
    titles: ["when installed from a release archive", "when the leader is killed"],
  },
  changed: { paths: () => likeliestTests(changedFiles(flags.since)), mayAllSkip: true },
  rpc: {
    script: "test:cluster",
    paths: ["test/rpc/", "test/client/cluster/", "test/protocol/"],
    prepare: () => installOldestConnect(root),
  },
  cluster: { script: "test:cluster" },
  e2e: { script: "test:e2e" },
  browser: { script: "test:browser", mayAllSkip: !process.env.CHROMIUM },
  long: { script: "test:long" },
  search: { script: "test:search", beside: "static" },
};

/** `run` resolves with the numbers of passed and skipped tests, and a description of each failure. */
const STEPS = [
  ...STATIC_CHECKS.map(([title, check]) => stepOf("static", title, check)),
  ...Object.entries(TEST_STEPS).map(([name, { beside }]) => ({
    name,
    title: name,
    beside,
    run: (backgroundLog) => runTests(name, backgroundLog),
  })),
  stepOf("release", "release", checkLastRelease),
  { ...stepOf("site", "site", buildSite), beside: "browser" },
];
const NAMES = [...new Set(STEPS.map(({ name }) => name))];

const { flags, names } = parse();
const scratch = realpathSync(mkdtempSync(join(tmpdir(), "raft-node-check-")));
process.on("exit", () => rmSync(scratch, { recursive: true, force: true, maxRetries: 3 }));
process.on("SIGINT", () => process.exit(130));
process.exitCode = await runAll();

function parse() {
  try {
    const options = { only: { type: "string", multiple: true }, since: { type: "string" } };
    const { values, positionals } = parseArgs({ options, allowPositionals: true });
    const unknown = positionals.find((name) => !NAMES.includes(name));
    if (unknown !== undefined) throw new Error(`there is no step named "${unknown}"`);
    // Only the step `changed` has tests that read the manual.
    if (positionals.includes("changed") && isManual(changedFiles(values.since)))
      return { flags: values, names: positionals.filter((name) => name !== "test" && name !== "smoke") };
    if (positionals.length > 0) return { flags: values, names: positionals };
    return { flags: values, names: NAMES.filter((name) => !NAMED_ONLY.includes(name)) };
  } catch (error) {
    console.error(error.message);
    console.error(
      `usage: npm run check -- [STEP...] [--only PATH]... [--since COMMIT]\nsteps: ${NAMES.join(", ")}`,
    );
    process.exit(2);
  }
}

async function runAll() {
  if (!existsSync(join(root, "node_modules", "typescript"))) {
    console.error("The dependencies are not installed: run `npm ci` first.");
    return 1;
  }
  const results = await runSteps(STEPS.filter(({ name }) => names.includes(name)));
  printSummary(results);
  return results.some(hasFailed) ? 1 : 0;
}

function printSummary(results) {
  console.log(`\n=== summary (${process.uptime().toFixed(1)} s)`);
  for (const { title, verdict, details } of results)
    console.log(`${verdict.padEnd(7)} ${title} (${details})`);
  printList("The slowest test files:", recordTimes(results));
  printList("This machine skips:", CHECK_SKIPPED.split("\n").filter(Boolean));
  const failures = results.flatMap(({ title, failures }) =>
    failures.map((failure) => `${title}: ${failure}`),
  );
  // Repeats the failures at the end, because that is what people read, and all that some CI systems keep.
  for (const failure of failures.slice(0, MAX_FAILURES_SHOWN)) console.log(`\nFAILED ${failure}`);
  printList("To repeat the failures:", [...new Set(results.filter(hasFailed).map(commandToRepeat))]);
  const sum = (count) => results.reduce((total, result) => total + result[count], 0);
  const skipped = sum("skipped") > 0 ? `, ${sum("skipped")} skipped` : "";
  console.log(`\n${sum("passed")} passed, ${failures.length} failed${skipped}`);
}

/** Saves the times in the form of test/durations.json, and returns the lines of the slowest files. */
function recordTimes(results) {
  const times = results.flatMap(({ times = [] }) => times).filter(([, seconds]) => seconds > 1);
  const steps = Object.fromEntries(results.map(({ title, seconds }) => [title, Math.round(seconds)]));
  const files = Object.fromEntries(times.toSorted());
  mkdirSync(join(root, "reports"), { recursive: true });
  writeFileSync(join(root, "reports/durations.json"), `${JSON.stringify({ steps, files }, null, 2)}\n`);
  const slowest = times.toSorted(([, a], [, b]) => b - a).slice(0, 10);
  return slowest.map(([file, seconds]) => `${String(seconds).padStart(4)} s ${file}`);
}

function printList(heading, lines) {
  if (lines.length > 0) console.log(`\n${heading}\n  ${lines.join("\n  ")}`);
}

function hasFailed({ failures }) {
  return failures.length > 0;
}

/** Selects only the failed files, unless there are many, a failure belongs to no file, or the step runs only some of their tests. */
function commandToRepeat({ name, failures }) {
  const files = new Set(failures.map((failure) => FAILED_FILE.exec(failure)?.[0]));
  const selectsFiles =
    !files.has(undefined) && files.size <= MAX_FAILURES_SHOWN && TEST_STEPS[name]?.titles === undefined;
  const paths = selectsFiles ? [...files] : (flags.only ?? []);
  return [CHECK_COMMAND, name, ...paths.map((path) => `--only ${path}`)].join(" ");
}

async function runSteps(steps) {
  // With `--only`, all steps run the same files.
  const inBackground = steps.filter(({ beside }) => names.includes(beside) && !flags.only);
  const results = [];
  const started = new Map();
  for (const step of steps.filter((step) => !inBackground.includes(step))) {
    for (const other of inBackground.filter(({ beside }) => beside === step.name))
      started.getOrInsertComputed(other, startInBackground);
    results.push(await printStep(step.title, () => runStep(step)));
  }
  for (const { title, finish } of started.values()) results.push(await printStep(title, finish));
  return results;
}

/** `finish` waits for the step, and prints its output in one piece. */
function startInBackground(step) {
  const title = `${step.title}, in the background`;
  const log = join(scratch, `${step.name}.log`);
  const running = runStep({ ...step, title }, log);
  const finish = async () => {
    const result = await running;
    if (existsSync(log)) console.log(readFileSync(log, "utf8"));
    return result;
  };
  return { title, finish };
}

async function printStep(title, run) {
  console.log(`\n=== ${title}`);
  const result = await run();
  console.log(`=== ${title}: ${result.verdict} (${result.details})`);
  return result;
}

async function runStep({ name, title, run }, backgroundLog) {
  if (STEPS_WITH_CURL.includes(name) && !flags.only && spawnSync("curl", ["--version"]).status !== 0)
    return { passed: 0, skipped: 1, failures: [], name, title, verdict: "skipped", details: "it needs curl" };
  const startedAt = performance.now();
  const outcome = await run(backgroundLog).catch((error) => {
    console.error(error);
    return { passed: 0, skipped: 0, failures: [error.message] };
  });
  const seconds = ((performance.now() - startedAt) / 1000).toFixed(1);
  const details = [`${seconds} s`, outcome.versions].filter(Boolean).join(", ");
  return { ...outcome, name, title, seconds, verdict: verdictOf(outcome), details };
}

function verdictOf({ passed, skipped, failures }) {
  if (failures.length > 0) return "FAILED";
  return passed === 0 && skipped > 0 ? "skipped" : "ok";
}

/** `check` returns whether it has passed, or "skipped". It counts in the totals only if it has not passed. */
function stepOf(name, title, check) {
  const run = async (backgroundLog) => {
    const result = await check(scratch, backgroundLog);
    return {
      passed: 0,
      skipped: result === "skipped" ? 1 : 0,
      failures: result ? [] : ["see its output above"],
    };
  };
  return { name, title, run };
}

function buildSite(_, backgroundLog) {
  return runProgram(process.env.npm_execpath, ["run", "site"], { backgroundLog });
}

/** Runs the command of the step's npm script, with a report for the summary. */
async function runTests(name, backgroundLog) {
  const { script, prepare, mayAllSkip, ...selection } = TEST_STEPS[name];
  const { paths: chosen = [], titles = [] } = flags.only ? { paths: flags.only } : selection;
  const paths = typeof chosen === "function" ? chosen() : chosen;
  if (paths !== chosen && paths.length === 0) return { passed: 0, skipped: 0, failures: [] };
  // Vitest ignores a path that matches nothing, as long as another one matches.
  const missing = paths.find((path) => !existsSync(join(root, path)));
  if (missing !== undefined) throw new Error(`${missing} does not exist`);
  const env = prepare?.();
  const report = join(scratch, `${name}.json`);
  const args = [
    ...(manifest.scripts[script] ?? "vitest run").split(" ").slice(1),
    ...paths,
    ...REPORT_FLAGS,
    `--outputFile=${report}`,
  ];
  if (titles.length > 0) args.push(`--testNamePattern=${titles.join("|")}`);
  if (backgroundLog !== undefined) args.push("--no-file-parallelism");
  const succeeded = await runTool("vitest/vitest.mjs", args, { env, backgroundLog });
  const { passed, skipped, failures, times } = readTestReport(report);
  if (failures.length === 0) {
    const least = mayAllSkip ? 0 : Math.max(titles.length, 1);
    if (!succeeded) failures.push("Vitest failed outside of any test; see its output above");
    else if (passed < least) failures.push(`${passed} tests ran, but the step needs at least ${least}`);
  }
  const connect = env?.OLDEST_CONNECT ?? lock.packages["node_modules/@connectrpc/connect"].version;
  const versions = `Node.js ${process.versions.node}, Connect ${connect}`;
  return { passed, skipped: titles.length > 0 ? 0 : skipped, failures, times, versions };
}
