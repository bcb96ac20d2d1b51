// Tests that every StateMachine must pass. This file makes a case of each rule, and reports the first cause of a failure.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { types } from "node:util";
import type { StateMachine } from "../../raft/runtime/ports.js";
import type { ContractCase } from "../contract-case.js";
import { Bench, type Subject } from "./bench.js";
import { CRASH_RULES } from "./crash-rules.js";
import { settlesWithin, sleep } from "./real-time.js";
import { RULES, type Rule } from "./rules.js";

const DEADLINE_MS = 120_000;
const CLOSE_MS = 10_000;
const LATE_CHUNK_MS = 250;

/** Cases run one at a time, because a thread has one debugger. */
let previousCase: Promise<unknown> = Promise.resolve();

/**
 * Returns the test cases for a `StateMachine`. They also copy its folder in the middle of `apply` and `restore`, and open the copies
 * as after `kill -9`.
 *
 * @param open opens the machine whose files are in `dir`, which is empty for a new one. Several machines are open at once.
 * @param commands at least four commands, of every kind. Each half of them must change the state.
 * @param compare returns the data on which replicas must agree. Default: the bytes of a snapshot, so pass it if equal states can give
 *   different bytes.
 * @throws TypeError if an argument is invalid
 */
export function stateMachineContract<M extends StateMachine>(
  open: (dir: string) => M | Promise<M>,
  commands: readonly Uint8Array[],
  compare?: (machine: M) => unknown,
): readonly ContractCase[] {
  if (typeof open !== "function")
    throw new TypeError("open must be a function, as in `(dir) => new Store(dir)`");
  if (!Array.isArray(commands) || commands.length < 4 || !commands.every(types.isUint8Array))
    throw new TypeError("commands must be an array of at least four Uint8Arrays");
  if (compare !== undefined && typeof compare !== "function")
    throw new TypeError("compare must be a function that returns a machine's data");
  const subject: Subject = {
    open,
    ...(compare && { compare }),
    commands: commands.map((data) => Buffer.from(data)),
  };
  const rules = Object.entries({ ...RULES, ...CRASH_RULES });
  return rules.map(([name, rule], at) => ({
    name,
    run: (): Promise<void> => {
      const earlier = rules.slice(0, at).map((entry) => entry[1]);
      const result = previousCase.then(() => runCase(subject, rule, earlier));
      previousCase = Promise.allSettled([result]);
      return result;
    },
  }));
}

async function runCase(subject: Subject, rule: Rule, earlier: readonly Rule[]): Promise<void> {
  const root = mkdtempSync(join(tmpdir(), "raft-node-contract-"));
  const bench = new Bench(subject, root);
  try {
    const checked = rule(bench).catch(async (failure: unknown) => {
      // One mistake breaks many rules, and only the first of them names it.
      for (const check of earlier) await check(bench);
      throw failure;
    });
    const hasEnded = await settlesWithin(DEADLINE_MS, checked);
    assert(
      hasEnded,
      `the case has not ended in ${DEADLINE_MS / 1_000} s: a call of the machine hangs, or there are too many commands`,
    );
    await checked.catch(async (failure: unknown) => {
      await sleep(LATE_CHUNK_MS);
      if (!bench.hasLateChunk) throw failure;
    });
    assert(
      !bench.hasLateChunk,
      "a snapshot's write has resolved before its last chunk: await all of its work, and do not use forEach",
    );
  } finally {
    await settlesWithin(CLOSE_MS, bench.closeAll());
    rmSync(root, { recursive: true, force: true, maxRetries: 3 });
  }
}
