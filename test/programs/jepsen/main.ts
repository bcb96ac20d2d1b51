// `npm run test:jepsen` repeats fault injection runs against a real cluster until the time is up.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { runOnce } from "./run.js";
import { canFindOwners } from "./socket-owner.js";

const USAGE =
  "usage: npm run test:jepsen -- [--minutes N] [--seed N] [--size N] [--only-surroundings] [--json]";
const RUN_SECONDS = 120;
const MAX_SEED = 2 ** 31;

/** Returns the exit status: 0 on success, 1 on a problem, 2 for invalid arguments. */
export async function main(args: readonly string[], commandMain: string): Promise<number> {
  const settings = parse(args);
  if (typeof settings === "string") {
    console.error(`${settings}\n${USAGE}`);
    return 2;
  }
  if (!canFindOwners()) {
    console.error("SKIPPED: finding the node that opened a connection requires Linux's /proc/net/tcp");
    return 0;
  }
  const endMs = performance.now() + settings.minutes * 60_000;
  let failures = 0;
  for (let seed = settings.seed; ; seed += 1) {
    const leftSeconds = (endMs - performance.now()) / 1_000;
    if (seed > settings.seed && leftSeconds < RUN_SECONDS / 2) break;
    const dir = mkdtempSync(join(tmpdir(), "raft-node-jepsen-"));
    const seconds = Math.round(Math.min(RUN_SECONDS, leftSeconds));
    const report = await runOnce({
      seed,
      seconds,
      size: settings.size,
      onlySurroundings: settings.onlySurroundings,
      main: commandMain,
      dir,
      log: (line) => console.error(line),
    });
    if (settings.json) console.log(JSON.stringify(report));
    else console.log(report);
    if (report.problems.length === 0) {
      rmSync(dir, { recursive: true, force: true, maxRetries: 10 });
      continue;
    }
    failures += 1;
    console.error(`FAILED with seed ${seed}; data and logs are in ${dir}:\n${report.problems.join("\n")}`);
  }
  console.error(failures === 0 ? "all runs passed" : `${failures} runs FAILED`);
  return failures === 0 ? 0 : 1;
}

function parse(args: readonly string[]) {
  try {
    const { values } = parseArgs({
      args: [...args],
      options: {
        minutes: { type: "string", default: "2" },
        seed: { type: "string" },
        size: { type: "string", default: "5" },
        "only-surroundings": { type: "boolean", default: false },
        json: { type: "boolean", default: false },
      },
    });
    const minutes = Number(values.minutes);
    const seed = values.seed === undefined ? Math.floor(Math.random() * MAX_SEED) : Number(values.seed);
    const size = Number(values.size);
    if (!(minutes > 0)) return "--minutes must be a number above 0";
    if (!Number.isSafeInteger(seed)) return "--seed must be an integer";
    if (!Number.isInteger(size) || size < 3 || size > 7) return "--size must be 3 to 7";
    return { minutes, seed, size, onlySurroundings: values["only-surroundings"], json: values.json };
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}
