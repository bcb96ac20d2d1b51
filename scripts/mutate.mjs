// `npm run mutate [-- [--again | --every N] FILE|FOLDER ...]` runs mutation tests: it makes thousands of small changes to the code, one at a
// time, and checks that each makes a test fail. Prints the surviving mutants and the score of each folder. `--report` only prints
// the scores from each file's last run. `--again` runs only new mutants and previous survivors. `--every N` runs a sample, which is
// neither recorded nor judged. Exits with 1 if a part misses its requirement in mutation/parts.mjs.

import { existsSync, mkdirSync, statSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { filesUnder, inProject, read, root } from "./checkout.mjs";
import { Bench } from "./mutation/bench.mjs";
import { bundleTests } from "./mutation/bundle.mjs";
import { readExplanations } from "./mutation/explanations.mjs";
import { instrument } from "./mutation/instrument.mjs";
import { PARTS } from "./mutation/parts.mjs";
import { isUnnoticed, renderMutant, renderSummary, score, unexplained } from "./mutation/report.mjs";

const REPORT = "reports/mutation/report.json";
const EXPLANATIONS = "scripts/mutation/survivors.md";

process.exitCode = await main(process.argv.slice(2));

async function main(args) {
  if (args[0] === "--report") return conclude(readReport(), new Set(PARTS.flatMap(mutableFiles)));
  const again = args[0] === "--again";
  const isSample = args[0] === "--every";
  const every = isSample ? Number(args[1]) : 1;
  if (!Number.isInteger(every) || every < 1) {
    console.error("--every needs a positive integer");
    return 2;
  }
  const named = args.slice(isSample ? 2 : Number(again));
  const targets = named.length > 0 ? named.map(targetFiles) : PARTS.map(mutableFiles);
  if (targets.some((files) => files.length === 0)) return 2;
  const chosen = new Set(targets.flat());
  const startedAt = performance.now();
  const results = [];
  for (const part of PARTS) {
    const mutated = new Set(mutableFiles(part).filter((file) => chosen.has(file)));
    const ofPart = mutated.size === 0 ? [] : await mutate(part, mutated, { again, every });
    if (ofPart === undefined) return 1;
    results.push(...ofPart);
  }
  const seconds = Math.round((performance.now() - startedAt) / 1000);
  if (every > 1) {
    console.log(`\n${seconds} s\n\n${renderSummary(results, [])}`);
    return 0;
  }
  console.log(`\n${seconds} s; see also ${REPORT}\n`);
  return conclude(results, chosen);
}

/** @returns the result of each mutant, or undefined if tests fail on the unmutated code */
async function mutate(part, mutated, { again, every }) {
  const sources = mutableFiles(part);
  const tests = part.tests
    .flatMap((folder) => filesAt(folder, ".test.ts"))
    .filter((file) => !isAmong(part.notRun, file) && !/\.(long|search)\.test\.ts$/.test(file));
  const { contents, mutants: all } = await instrument(root, sources, mutated);
  const mutants = all.filter((_, at) => at % every === 0);
  const bundle = (replaced) => bundleTests(sources, tests, replaced);

  const bench = new Bench({ ...part.env, ...process.env });
  try {
    const { count, failures } = await bench.runUnchanged(await bundle(contents));
    if (failures.length > 0) {
      console.error(`these tests fail without any change:\n${failures.join("\n")}`);
      return undefined;
    }
    console.log(
      `${part.sources.join(", ")}: ${mutants.length} mutants in ${mutated.size} files, ${count} tests`,
    );
    const results = [];
    for (const file of mutated) {
      const ofFile = mutants.filter((mutant) => mutant.file === file);
      if (every > 1 && ofFile.length === 0) continue;
      const noticed = new Map(again ? noticedBefore(file) : []);
      // Instruments only this file, because the switches in other files would slow the tests down.
      await bench.use(await bundle(new Map([[file, contents.get(file)]])));
      const fresh = await runMutants(bench, ofFile, noticed);
      results.push(...fresh);
      if (every === 1) writeReport(file, fresh);
      console.log(`${file}: done, ${results.length} of ${mutants.length}`);
    }
    return results;
  } finally {
    await bench.close();
  }
}

/** Prints the summary for these files and returns the exit code. */
function conclude(results, files) {
  const explanations = readExplanations(join(root, EXPLANATIONS));
  console.log(renderSummary(results, explanations));
  const problems = PARTS.flatMap((part) => {
    const ofPart = results.filter(({ file }) => isAmong(part.sources, file));
    const isWhole = mutableFiles(part).every((file) => files.has(file));
    return ofPart.length === 0 ? [] : problemsOf(part, ofPart, explanations, isWhole);
  });
  for (const problem of problems) console.log(`\n${problem}`);
  return problems.length === 0 ? 0 : 1;
}

function problemsOf(part, results, explanations, isWhole) {
  if (part.minScore === undefined) {
    const open = unexplained(results, explanations).map(renderMutant);
    return open.length === 0
      ? []
      : [`surviving mutants without an explanation (${open.length}):\n${open.join("\n")}`];
  }
  // The score of a few files says little about the whole.
  if (!isWhole || score(results) >= part.minScore) return [];
  return [`tests detect less than ${100 * part.minScore} % of the mutants of ${part.sources.join(", ")}`];
}

async function runMutants(bench, mutants, noticed) {
  const results = [];
  for (const [key, mutant] of withKeys(mutants)) {
    const result = { ...mutant, ...(noticed.get(key) ?? (await bench.runMutant(mutant.id))) };
    results.push(result);
    if (isUnnoticed(result)) console.log(renderMutant(result));
  }
  return results;
}

/** Returns the results of the mutants that were detected in the file's last run, by key. */
function noticedBefore(file) {
  const before = readReport().filter((result) => result.file === file);
  return withKeys(before)
    .filter(([, result]) => !isUnnoticed(result))
    .map(([key, { status, by, tests }]) => [key, { status, by, tests }]);
}

/** A key is stable while the function is unchanged. It consists of the mutation and its occurrence number. */
function withKeys(mutants) {
  const times = new Map();
  return mutants.map((mutant) => {
    const { within, mutator, original, replacement } = mutant;
    const key = JSON.stringify([within, mutator, original, replacement]);
    const nth = (times.get(key) ?? 0) + 1;
    times.set(key, nth);
    return [`${key} #${nth}`, mutant];
  });
}

/** Reads the results of each file's last run, so that a long job can be done in parts. */
function readReport() {
  if (!existsSync(join(root, REPORT))) return [];
  return JSON.parse(read(REPORT)).filter(({ file }) => existsSync(join(root, file)));
}

function writeReport(file, results) {
  const report = [...readReport().filter((result) => result.file !== file), ...results];
  mkdirSync(dirname(join(root, REPORT)), { recursive: true });
  writeFileSync(join(root, REPORT), `${JSON.stringify(report, undefined, 1)}\n`);
}

function mutableFiles({ sources, notMutated }) {
  return sources.flatMap((folder) => filesAt(folder, ".ts")).filter((file) => !isAmong(notMutated, file));
}

function isAmong(paths, file) {
  return paths.some((path) => file === path || file.startsWith(`${path}/`));
}

/** Returns the files that an argument matches, and prints an error if there are none. */
function targetFiles(target) {
  const path = inProject(resolve(process.env.INIT_CWD ?? process.cwd(), target));
  const files = PARTS.flatMap(mutableFiles).filter((file) => isAmong([path], file));
  const folders = PARTS.flatMap(({ sources }) => sources).join(" or ");
  if (files.length === 0) console.error(`${target} matches no file in ${folders} that can be mutated`);
  return files;
}

function filesAt(path, ending) {
  return (statSync(join(root, path)).isFile() ? [path] : filesUnder(path)).filter((file) =>
    file.endsWith(ending),
  );
}
