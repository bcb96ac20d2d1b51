// `npm run fuzz:parsers` fuzzes the parsers that read a caller's bytes, one after the other, and prints their coverage.

import { resolve } from "node:path";
import { parseArgs } from "node:util";
import { PARSERS, search } from "./search.js";

const NAMES = Object.keys(PARSERS);
const USAGE = `usage: npm run fuzz:parsers -- [${NAMES.join("|")}]... [--seconds N] [--seed N]`;

/** Returns the exit status: 0 if every rule held, 1 on a problem, 2 for invalid arguments. */
export async function main(args: readonly string[], commandMain: string): Promise<number> {
  const options = parse(args);
  if (options === undefined) {
    console.error(USAGE);
    return 2;
  }
  const { parsers, seconds, seed } = options;
  const root = resolve(commandMain, "..", "..", "..");
  for (const parser of parsers) {
    const endMs = performance.now() + seconds * 1_000;
    const report = await search({ root, parser, seed, isOver: () => performance.now() >= endMs });
    const { executions, corpus, probes, missed, problem } = report;
    const reached = `${probes - missed.length} of ${probes} functions and branches`;
    console.log(
      `${parser}, seed ${seed}: ${executions} executions, ${corpus.length} inputs kept, ${reached}`,
    );
    for (const place of new Set(missed)) console.log(`  not reached: ${place}`);
    if (problem === undefined) continue;
    console.error(`FAILED with seed ${seed}: ${problem}`);
    return 1;
  }
  return 0;
}

function parse(args: readonly string[]) {
  try {
    const options = { seconds: { type: "string", default: "20" }, seed: { type: "string" } } as const;
    const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
    const seconds = Number(values.seconds);
    const seed = Number(values.seed ?? Math.floor(Math.random() * 2 ** 31));
    const isValid =
      seconds > 0 && Number.isSafeInteger(seed) && positionals.every((name) => NAMES.includes(name));
    return isValid ? { parsers: positionals.length > 0 ? positionals : NAMES, seconds, seed } : undefined;
  } catch {
    return undefined;
  }
}
