// `npm run fuzz` sends hostile bytes to every listener, service and file parser for the given time.

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { fuzz } from "./run.js";

const USAGE = "usage: npm run fuzz -- [--seconds N] [--seed N] [--json]";

/** Returns the exit status: 0 if the nodes survived, 1 on a problem, 2 for invalid arguments. */
export async function main(args: readonly string[], commandMain: string): Promise<number> {
  const options = parse(args);
  if (typeof options === "string") {
    console.error(`${options}\n${USAGE}`);
    return 2;
  }
  const dir = mkdtempSync(join(tmpdir(), "raft-node-fuzz-"));
  console.error(`seed ${options.seed}`);
  const report = await fuzz({ ...options, main: commandMain, dir, log: (line) => console.error(line) });
  const { suspects, ...summary } = report;
  console.log(options.json ? JSON.stringify(summary) : summary);
  if (report.problem === undefined) {
    rmSync(dir, { recursive: true, force: true, maxRetries: 10 });
    return 0;
  }
  const file = join(dir, "suspects.txt");
  writeFileSync(file, suspects.join("\n"));
  console.error(`FAILED with seed ${options.seed}: ${report.problem}\nthe last inputs are in ${file}`);
  return 1;
}

function parse(args: readonly string[]) {
  try {
    const { values } = parseArgs({
      args: [...args],
      options: {
        seconds: { type: "string", default: "60" },
        seed: { type: "string" },
        json: { type: "boolean", default: false },
      },
    });
    const seconds = Number(values.seconds);
    const seed = values.seed === undefined ? Math.floor(Math.random() * 2 ** 31) : Number(values.seed);
    if (!(seconds > 0)) return "--seconds must be a number above 0";
    if (!Number.isSafeInteger(seed)) return "--seed must be an integer";
    return { seconds, seed, json: values.json };
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}
