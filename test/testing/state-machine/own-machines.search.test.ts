// The state machines of this package pass the contract that users' machines must pass.

import "./interpreter-only.js";
import { describe, test } from "vitest";
import { z } from "zod";
import {
  defineDatabase,
  defineDurableMachine,
  defineMachine,
  type Machine,
  openMachine,
  type Table,
  table,
} from "../../../src/database/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { StateMachine } from "../../../src/raft/runtime/ports/state-machine.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { stateMachineContract } from "../../../src/testing.js";
import { standalone } from "../../database/support.js";
import { allowCommand, deleteCommand, setCommand } from "../../store/kv/support.js";

const KEYS = ["a", "b", "a", "c", "d", "b", "e"];

describe("the store", () => {
  const changes = KEYS.map((key, at) =>
    KEYS.indexOf(key) < at ? deleteCommand(0n, key) : setCommand(0n, key, "v"),
  );
  const commands = [allowCommand(0n), ...changes].map(({ data }) => data);
  for (const { name, run } of stateMachineContract((dir) => KvStateMachine.open({ dir }), commands))
    test(name, run);
});

const toggling = {
  tables: { keys: table<string, boolean>() },
  commands: {
    toggle: {
      input: z.string(),
      apply({ keys }: { keys: Table<string, boolean> }, key: string): void {
        if (!keys.delete(key)) keys.put(key, true);
      },
    },
  },
};

const inMemory = defineMachine({
  initial: () => ({ keys: [] as string[] }),
  commands: { toggle: { input: z.string(), apply: ({ keys }, key) => keys.push(key) } },
});

test.each([
  ["a database", defineDatabase(toggling)],
  ["a durable machine", defineDurableMachine(toggling)],
  ["a typed machine in memory", inMemory],
] as const)("%s passes", async (_, machine: Machine) => {
  const { commands, entries, stateMachine } = await standalone(machine);
  // An entry of a database is valid only at its index, and the contract puts the setup entry at index 2.
  await stateMachine.apply([], 2n);
  for (const key of KEYS) await commands["toggle"]?.(key);
  const open = (dir: string): Promise<StateMachine> => openMachine(machine, { dir, logger: SILENT });
  for (const { run } of stateMachineContract(open, entries, recordsOf)) await run();
});

/** The snapshot of a durable machine has its change feed, which is stored batch by batch. */
async function recordsOf(machine: StateMachine): Promise<string[]> {
  const contents = await machine.contents?.();
  const records = Array.from((await contents?.records) ?? [], String);
  contents?.release?.();
  return records.sort();
}
