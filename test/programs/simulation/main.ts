// `npm run simulate` runs one seed, several, or as many as fit into a time limit. Prints how to replay each failure.

import { writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { messageOf } from "../../../src/util/thrown.js";
import { type CoreInput, recordCoreInputs } from "./core-inputs.js";
import { LEASE_MUTANTS } from "./database/leases/mutants.js";
import { LEASES_THEME, simulateLeases } from "./database/leases/simulation.js";
import { DATABASE_MUTANTS } from "./database/mutants.js";
import { DATABASE_THEME, simulateDatabase, VIEWS_THEME } from "./database/simulation.js";
import { VIEW_MUTANTS } from "./database/views/mutants.js";
import { MUTANTS as STORE_MUTANTS } from "./mutants.js";
import { KEYED_WRITES_MUTANTS, OWN_PARTS_MUTANTS } from "./own-parts/mutants.js";
import { KEYED_WRITES_THEME, OWN_PARTS_THEME, simulateOwnParts } from "./own-parts/simulation.js";
import { howToOpen, playgroundStory } from "./playground-story.js";
import { PODS_MUTANTS } from "./pods/mutants.js";
import { PODS_THEME, simulatePods } from "./pods/simulation.js";
import { type Outcome, simulate } from "./simulation.js";
import { THEME_NAMES } from "./swarm.js";

export { simulate, simulateDatabase, simulateLeases };
export const MUTANTS = [
  ...STORE_MUTANTS,
  ...DATABASE_MUTANTS,
  ...VIEW_MUTANTS,
  ...LEASE_MUTANTS,
  ...PODS_MUTANTS,
  ...OWN_PARTS_MUTANTS,
  ...KEYED_WRITES_MUTANTS,
];

const THEMES = [
  ...THEME_NAMES,
  DATABASE_THEME,
  VIEWS_THEME,
  LEASES_THEME,
  PODS_THEME,
  OWN_PARTS_THEME,
  KEYED_WRITES_THEME,
];

const USAGE = `usage: npm run simulate -- [--seed N | --seeds N [--from N] | --minutes N [--from N]] [--mutants [NAME]] [--theme NAME] [--tail LINES] [--quiet] [--first]`;

const OPTIONS = {
  seed: { type: "string" },
  seeds: { type: "string" },
  from: { type: "string" },
  minutes: { type: "string" },
  tail: { type: "string" },
  /** The directed or unsurvivable theme that every seed follows. */
  theme: { type: "string" },
  /** Prints only failures. */
  quiet: { type: "boolean" },
  /** Stops at the first failure. */
  first: { type: "boolean" },
} as const;

interface Arguments {
  readonly firstSeed: number;
  readonly seeds: number;
  readonly minutes: number;
  readonly tail: number;
  readonly quiet: boolean;
  readonly first: boolean;
  readonly theme: string | undefined;
}

/** Returns a message if the arguments are invalid. */
function parse(args: readonly string[]): Arguments | string {
  try {
    const { values } = parseArgs({ args: [...args], options: OPTIONS });
    const { quiet = false, first = false, theme } = values;
    if (theme !== undefined && !THEMES.includes(theme)) return `--theme must be one of: ${THEMES.join(", ")}`;
    const number = (name: keyof typeof OPTIONS, fallback: number): number => {
      if (values[name] === undefined) return fallback;
      const value = Number(values[name]);
      if (Number.isFinite(value) && value >= 0) return value;
      throw new RangeError(`--${name} needs a number`);
    };
    const minutes = number("minutes", 0);
    const seeds = number(
      "seeds",
      minutes > 0 ? Number.POSITIVE_INFINITY : values.seed === undefined ? 20 : 1,
    );
    return {
      firstSeed: number("seed", number("from", 1)),
      seeds,
      minutes,
      tail: number("tail", 60),
      quiet,
      first,
      theme,
    };
  } catch (error) {
    return messageOf(error);
  }
}

/** Returns the exit status, which is 0 if no seed failed. */
export async function main(args: readonly string[]): Promise<number> {
  const parsed = parse(args);
  if (typeof parsed === "string") {
    console.error(`${parsed}\n${USAGE}`);
    return 2;
  }
  const { firstSeed, seeds, minutes, tail, quiet, first, theme } = parsed;
  const startedMs = performance.now();
  let simulatedMs = 0;
  let done = 0;
  const failed: number[] = [];
  const outcomes = new Map<string, number>();
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
    if (minutes > 0 && performance.now() - startedMs > minutes * 60_000) break;
    done += 1;
    for await (const outcome of runsOf(seed, tail, theme)) {
      simulatedMs += outcome.simulatedMs;
      for (const [what, times] of outcome.outcomes) outcomes.set(what, (outcomes.get(what) ?? 0) + times);
      if (outcome.violation !== undefined || !quiet) console.log(outcome.lines.join("\n"));
      if (outcome.violation === undefined) continue;
      failed.push(seed);
      break;
    }
    if (first && failed.length > 0) break;
  }
  const wallMinutes = (performance.now() - startedMs) / 60_000;
  const hours = simulatedMs / 3_600_000;
  console.log(
    `${done} seeds, ${hours.toFixed(2)} simulated hours in ${wallMinutes.toFixed(2)} minutes: ` +
      `${(hours / wallMinutes).toFixed(2)} simulated hours per minute; ${failed.length} failed ${failed.join(" ")}`,
  );
  console.log(
    [...outcomes]
      .sort()
      .map(([what, times]) => `${what} ${times}`)
      .join(", "),
  );
  return failed.length === 0 ? 0 : 1;
}

type Run = Pick<Outcome, "simulatedMs" | "outcomes"> & {
  readonly violation: unknown;
  readonly lines: readonly string[];
};

/** Without a theme, a seed runs the key-value store, a database, its views, its leases, and pods that manage their own members. */
async function* runsOf(seed: number, tail: number, theme: string | undefined): AsyncGenerator<Run> {
  if (theme === OWN_PARTS_THEME || theme === KEYED_WRITES_THEME)
    return yield await simulateOwnParts(seed, tail, theme);
  if (theme !== DATABASE_THEME && theme !== VIEWS_THEME && theme !== LEASES_THEME && theme !== PODS_THEME) {
    const outcome = await simulate(seed, tail, theme);
    const lines = [lineOf(outcome)];
    if (outcome.violation !== undefined) lines.push(storyOf(outcome, theme));
    if (outcome.violation !== undefined && tail > 0) lines.push(await writePlaygroundStory(outcome, theme));
    yield { ...outcome, lines };
  }
  if (theme === undefined || theme === DATABASE_THEME) yield await simulateDatabase(seed, tail);
  if (theme === undefined || theme === VIEWS_THEME) yield await simulateDatabase(seed, tail, VIEWS_THEME);
  if (theme === undefined || theme === LEASES_THEME) yield await simulateLeases(seed, tail);
  if (theme === undefined || theme === PODS_THEME) yield await simulatePods(seed, tail);
}

/** Reruns the seed to record the inputs of its nodes. */
async function writePlaygroundStory(
  { seed, violation }: Outcome,
  theme: string | undefined,
): Promise<string> {
  const inputs: CoreInput[] = [];
  const stop = recordCoreInputs(inputs);
  const { swarm } = await simulate(seed, 0, theme).finally(stop);
  const title = `Seed ${seed} of the simulator. Violated: ${violation?.invariant}.`;
  const story = playgroundStory(title, swarm.voters, inputs);
  const path = join(tmpdir(), `raft-node-seed-${seed}.txt`);
  writeFileSync(path, story.text);
  return howToOpen(story, path);
}

function lineOf({ seed, violation, traceHash, simulatedMs, events, outcomes, faults }: Outcome): string {
  const calls = ["read", "write", "compareAndSet"].reduce((sum, kind) => sum + (outcomes.get(kind) ?? 0), 0);
  return (
    `seed ${seed}: ${violation === undefined ? "ok" : "FAILED"}, hash ${traceHash}, ${(simulatedMs / 1_000).toFixed(0)} s, ` +
    `${events} events, ${calls} calls; ${faults.join(" ")}`
  );
}

function storyOf({ seed, violation, tail, swarm }: Outcome, theme: string | undefined): string {
  const { faults, ...setting } = swarm;
  return [
    ...tail,
    `settings: ${JSON.stringify({ ...setting, faults: [...faults] })}`,
    `violated: ${violation?.invariant}: ${violation?.what}`,
    `replay: npm run simulate -- --seed ${seed}${theme === undefined ? "" : ` --theme "${theme}"`}`,
  ].join("\n");
}
