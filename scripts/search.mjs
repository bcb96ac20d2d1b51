// `npm run search` runs the searches of searches.mjs with fresh seeds until the time is up, and prints the command that repeats each
// failure. Only one runs at a time, because some use real clocks.

import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { closeSync, mkdirSync, openSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { root } from "./checkout.mjs";
import { ensureBuilt } from "./ensure-built.mjs";
import { SEARCHES } from "./searches.mjs";

const USAGE = `usage: npm run search -- [--minutes N] [NAME...]\nnames: ${Object.keys(SEARCHES).join(", ")}`;
const LOGS = join(root, "reports", "search");
/** The seeds that follow the first one must still fit in 31 bits. */
const MAX_FIRST_SEED = 2 ** 30;
const ROUND_TIMEOUT_MINUTES = 15;
/** A search that keeps failing leaves its time to the others. */
const MAX_FAILURES = 5;
const LINES_SHOWN = 40;

/** Returns a message if the arguments are invalid. */
function parse() {
  try {
    const options = { minutes: { type: "string", default: "10" } };
    const { values, positionals } = parseArgs({ options, allowPositionals: true });
    const minutes = Number(values.minutes);
    if (!(minutes > 0 && Number.isFinite(minutes))) return "--minutes must be a number above 0";
    const unknown = positionals.find((name) => !Object.hasOwn(SEARCHES, name));
    if (unknown !== undefined) return `there is no search named "${unknown}"`;
    return { minutes, names: positionals.length > 0 ? positionals : Object.keys(SEARCHES) };
  } catch (error) {
    return error.message;
  }
}

/** Returns whether the command has passed. The signal ends it, with all the processes that it has started. */
async function run(command, log, signal) {
  const output = openSync(log, "w");
  const child = spawn(command, { cwd: root, shell: true, detached: true, stdio: ["ignore", output, output] });
  closeSync(output);
  const kill = () => process.kill(-child.pid, "SIGKILL");
  signal.addEventListener("abort", kill);
  const [status] = await once(child, "exit").finally(() => signal.removeEventListener("abort", kill));
  return status === 0;
}

async function playRound(search, interrupted) {
  const seed = search.firstSeed + search.rounds * search.count;
  search.rounds += 1;
  const command = search.command(seed, search.count);
  const log = join(LOGS, `${search.name}-${seed}.log`);
  console.log(`${search.name}: ${command}`);
  const startedAt = performance.now();
  const timeout = AbortSignal.timeout(ROUND_TIMEOUT_MINUTES * 60_000);
  const passed = await run(command, log, AbortSignal.any([interrupted, timeout]));
  search.spentMs += performance.now() - startedAt;
  if (!interrupted.aborted && !timeout.aborted) search.seeds += search.count;
  if (passed || interrupted.aborted) return rmSync(log);
  const output = readFileSync(log, "utf8");
  // Some searches name the one seed of the round that has failed.
  const replay = /^replay: (.+)$/m.exec(output)?.[1] ?? command;
  const reason = timeout.aborted ? `: it did not end within ${ROUND_TIMEOUT_MINUTES} minutes` : "";
  const failure = `FAILED ${search.name}${reason}\n  output: ${log}\n  repeat: ${replay}`;
  search.failures.push(failure);
  console.log([...output.split("\n").slice(-LINES_SHOWN), failure].join("\n"));
}

/** Returns the search that is furthest behind its share of the time. */
function nextOf(searches) {
  return searches
    .filter(({ failures }) => failures.length < MAX_FAILURES)
    .sort((one, other) => one.spentMs / one.share - other.spentMs / other.share)[0];
}

function printSummary(searches) {
  const rows = searches.map(({ name, firstSeed, seeds, spentMs, failures }) => [
    name,
    { "first seed": firstSeed, seeds, seconds: Math.round(spentMs / 1000), "failed rounds": failures.length },
  ]);
  console.table(Object.fromEntries(rows));
  for (const failure of searches.flatMap(({ failures }) => failures)) console.log(failure);
}

async function main() {
  const settings = parse();
  if (typeof settings === "string") {
    console.error(`${settings}\n${USAGE}`);
    return 2;
  }
  await ensureBuilt();
  mkdirSync(LOGS, { recursive: true });
  const interruption = new AbortController();
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => interruption.abort());
  const searches = settings.names.map((name) => ({
    ...SEARCHES[name],
    name,
    firstSeed: randomInt(MAX_FIRST_SEED),
    rounds: 0,
    seeds: 0,
    spentMs: 0,
    failures: [],
  }));
  const end = performance.now() + settings.minutes * 60_000;
  while (performance.now() < end && !interruption.signal.aborted) {
    const search = nextOf(searches);
    if (search === undefined) break;
    await playRound(search, interruption.signal);
  }
  printSummary(searches);
  if (searches.some(({ failures }) => failures.length > 0)) return 1;
  return interruption.signal.aborted ? 130 : 0;
}

process.exitCode = await main();
