// `npm run test:operator` plays an operator on a bad day, with one seed after another, until the time is up.

import { parseArgs } from "node:util";
import { freePorts } from "../../support/ports.js";
import { simulateTime } from "./idle-time.js";
import { runOnce } from "./run.js";

const USAGE = "usage: npm run test:operator -- [--minutes N | --seeds N] [--seed N]... [--steps N] [--trace]";
const MAX_SEED = 2 ** 31;
const PORTS = 16;

/** Exits with 0 on success, 1 if a run has failed, and 2 for invalid arguments. The simulated clock never lets the process end. */
export async function main(args: readonly string[]): Promise<never> {
  const { values } = parseArgs({
    args: [...args],
    options: {
      minutes: { type: "string" },
      seeds: { type: "string" },
      seed: { type: "string", multiple: true },
      steps: { type: "string", default: "12" },
      trace: { type: "boolean", default: false },
    },
  });
  const named = values.seed?.map(Number) ?? [];
  const [first = Math.floor(Math.random() * MAX_SEED)] = named;
  const isReplay = named.length > 0 && values.minutes === undefined;
  const seeds = Number(values.seeds ?? (isReplay ? named.length : MAX_SEED));
  const isCounted = isReplay || values.seeds !== undefined;
  const minutes = Number(values.minutes ?? (isCounted ? Number.POSITIVE_INFINITY : 1));
  const steps = Number(values.steps);
  if (![...named, seeds, steps].every(Number.isSafeInteger) || !(minutes > 0)) {
    console.error(USAGE);
    process.exit(2);
  }
  const ports = await freePorts(PORTS);
  // Commands listen for signals too, and would only end themselves.
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
  simulateTime();
  const endSeconds = process.uptime() + minutes * 60;
  const total = { seeds: 0, failed: 0, steps: 0, acknowledged: 0 };
  const commands: Record<string, { succeeded: number; failed: number }> = {};
  for (; total.seeds < seeds && process.uptime() < endSeconds; total.seeds += 1) {
    const seed = named[total.seeds] ?? first + total.seeds;
    const report = await runOnce({ seed, steps, ports, trace: values.trace ? console.log : undefined });
    total.steps += report.steps;
    total.acknowledged += report.acknowledged;
    for (const [name, [succeeded, failed]] of report.counts) {
      const sum = commands[name] ?? { succeeded: 0, failed: 0 };
      commands[name] = { succeeded: sum.succeeded + succeeded, failed: sum.failed + failed };
    }
    if (report.failure !== undefined) {
      total.failed += 1;
      console.log(
        [...(values.trace ? [] : report.story), `FAILED with seed ${seed}: ${report.failure}`].join("\n"),
      );
      console.log(`replay: npm run test:operator -- --seed ${seed} --steps ${steps}\n`);
    }
    const verdict = report.failure === undefined ? "ok" : "FAILED";
    console.log(
      `seed ${seed}: ${verdict}, ${report.steps} steps, ${report.acknowledged} acknowledged writes`,
    );
  }
  console.table(commands);
  const summary = `${total.seeds} seeds from ${first}, ${total.steps} steps, ${total.acknowledged} acknowledged writes, ${total.failed} failed\n`;
  await new Promise((resolve) => process.stdout.write(summary, resolve));
  process.exit(total.failed === 0 ? 0 : 1);
}
