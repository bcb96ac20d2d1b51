// `npm run explore` visits every state of small groups of real `RawNode`s. Start reading at scenarios.ts and search.ts.

import { parseArgs } from "node:util";
import { MUTANTS, type Mutant } from "./mutants.js";
import { SCENARIOS, type Scenario } from "./scenarios.js";
import type { replay, search } from "./search.js";

const USAGE = `usage: npm run explore -- [--scenario NAME] [--mutant NAME] [--faults N] [--states N]
       npm run explore -- --scenario NAME [--mutant NAME] --replay SCHEDULE
       npm run explore -- --mutants`;

/** The default limit for each scenario, which keeps the search within a default heap. */
const MAX_STATES = 5_000_000;

interface Explorer {
  readonly search: typeof search;
  readonly replay: typeof replay;
}

/** Builds search.ts with the core, and plants the mutant if there is one. */
type Load = (mutant: Mutant | undefined) => Promise<Explorer>;

/** Returns the exit status: 0 if all holds, 1 for a violation or a missed mutant, 2 if the search could not run or finish. */
export async function main(args: readonly string[], load: Load): Promise<number> {
  try {
    return await run(args, load);
  } catch (error) {
    console.error(`${error instanceof Error ? error.message : error}\n${USAGE}`);
    return 2;
  }
}

async function run(args: readonly string[], load: Load): Promise<number> {
  const text = { type: "string" } as const;
  const { values } = parseArgs({
    args: [...args],
    options: {
      scenario: text,
      mutant: text,
      faults: text,
      states: text,
      replay: text,
      mutants: { type: "boolean" },
    },
  });
  const maxStates = countOf("--states", values.states) ?? MAX_STATES;
  const maxFaults = countOf("--faults", values.faults);
  if (values.mutants) return findMutants(load, maxStates);
  const mutant = values.mutant === undefined ? undefined : named(MUTANTS, values.mutant);
  const chosen = values.scenario ?? mutant?.scenario;
  const explorer = await load(mutant);
  if (values.replay !== undefined) {
    if (chosen === undefined) throw new Error("--replay needs --scenario");
    return printReplay(explorer, named<Scenario>(SCENARIOS, chosen), values.replay);
  }
  let status = 0;
  for (const name of chosen === undefined ? Object.keys(SCENARIOS) : [chosen]) {
    const scenario = named<Scenario>(SCENARIOS, name);
    const outcome = explorer.search({ ...scenario, maxFaults: maxFaults ?? scenario.maxFaults }, maxStates);
    console.log(
      `${name}: ${outcome.states} states, ${outcome.coreRuns} runs of the core, ${outcome.recoveries} recoveries`,
    );
    if (outcome.violation !== undefined) {
      printReplay(explorer, scenario, outcome.schedule);
      const planted = mutant === undefined ? "" : ` --mutant "${values.mutant}"`;
      console.log(`replay: npm run explore -- --scenario "${name}"${planted} --replay "${outcome.schedule}"`);
      return 1;
    }
    if (outcome.isCutShort) {
      console.log("incomplete: raise --states to visit the rest");
      status = 2;
    }
  }
  return status;
}

function printReplay(explorer: Explorer, scenario: Scenario, schedule: string): number {
  const violation = explorer.replay(scenario, schedule, console.log);
  console.log(violation === undefined ? "no violation" : `violated: ${violation.message}`);
  return violation === undefined ? 0 : 1;
}

/** A mutant counts as found if it violates the expected guarantee, and its schedule repeats that. */
async function findMutants(load: Load, maxStates: number): Promise<number> {
  let status = 0;
  for (const [name, mutant] of Object.entries(MUTANTS)) {
    const explorer = await load(mutant);
    const scenario = SCENARIOS[mutant.scenario];
    const { violation, schedule, states } = explorer.search(scenario, maxStates);
    const isFound =
      violation?.guarantee === mutant.violates &&
      explorer.replay(scenario, schedule, () => {})?.message === violation.message;
    console.log(
      `${isFound ? "found" : "MISSED"} in ${states} states: ${name} (${violation?.message ?? "no violation"})`,
    );
    if (!isFound) status = 1;
  }
  return status;
}

function named<T>(table: Readonly<Record<string, T>>, name: string): T {
  const found = Object.hasOwn(table, name) ? table[name] : undefined;
  if (found === undefined) throw new Error(`"${name}" must be one of:\n  ${Object.keys(table).join("\n  ")}`);
  return found;
}

function countOf(flag: string, text: string | undefined): number | undefined {
  if (text === undefined) return undefined;
  if (!/^\d+$/.test(text)) throw new Error(`${flag} must be a whole number, got "${text}"`);
  return Number(text);
}
