// Tests that every StateMachine must pass. This file makes a case of each rule, and reports the first cause of a failure.

import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import { isBytes } from "../../util/bytes.js";
import { SerialQueue } from "../../util/serial-queue.js";
import type { ContractCase } from "../contract-case.js";
import { Bench } from "./bench.js";
import { CRASH_RULES } from "./crash-rules.js";
import { withMigrations } from "./migrations.js";
import { settlesWithin } from "./real-time.js";
import { RULES } from "./rules.js";

const DEADLINE_MS = 120_000;
const CLOSE_MS = 10_000;
const ALL_RULES = Object.entries({ ...RULES, ...CRASH_RULES });
/** Cases run one at a time, because a thread has one debugger. */
const queue = new SerialQueue();

/**
 * Returns the test cases for a `StateMachine`. They also open copies of its folder from the middle of a call, as after `kill -9`.
 * @param open opens the machine whose files are in `dir`, and creates that folder for a new one. Several machines are open at once.
 * @param commands at least four commands. Each half of them must change the state.
 * @param compare returns the data on which replicas must agree. Default: the bytes of a snapshot.
 */
export function stateMachineContract<M extends StateMachine>(
  open: (dir: string) => M | Promise<M>,
  commands: readonly Uint8Array[],
  compare?: (machine: M) => unknown,
): readonly ContractCase[] {
  if (typeof open !== "function") throw new TypeError("open must be a function that opens a machine");
  if (!Array.isArray(commands) || commands.length < 4 || !commands.every(isBytes))
    throw new TypeError("commands must be an array of at least four Uint8Arrays");
  if (compare !== undefined && typeof compare !== "function")
    throw new TypeError("compare must be a function");
  const subject = { open, commands, ...(compare && { compare }) };
  return ALL_RULES.map(([name, rule], at) => {
    const check = (bench: Bench): Promise<void> =>
      rule(bench).catch(async (failure: unknown) => {
        // One mistake breaks many rules, and only the first of them names it.
        for (const [, earlier] of ALL_RULES.slice(0, at)) await earlier(bench);
        throw failure;
      });
    const run = async (): Promise<void> => {
      const log = await runCase(new Bench(subject), withMigrations);
      await runCase(new Bench({ ...subject, commands: log }), check);
    };
    return { name, run: () => queue.add(run) };
  });
}

async function runCase<T>(bench: Bench, check: (bench: Bench) => Promise<T>): Promise<T> {
  const checked = check(bench);
  const hasEnded = await settlesWithin(DEADLINE_MS, checked);
  await settlesWithin(CLOSE_MS, Promise.allSettled([...bench.dirs.keys()].map((open) => bench.close(open))));
  rmSync(bench.root, { recursive: true, force: true });
  assert(hasEnded, `a call of the machine hangs, or the commands take more than ${DEADLINE_MS / 1_000} s`);
  return checked;
}
