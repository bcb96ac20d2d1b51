// A node crashes, and its next release has another handler for the commands that it applies again.

import { cpSync, rmSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { defineDurableMachine, defineMachine, table } from "../../../../src/index.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { systemClock } from "../../../../src/util/system-clock.js";
import { addressesFor, quickOptions, startNode } from "../../../support/nodes.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

const input = z.number();

const inMemory = (credit: (amount: number) => number) =>
  defineMachine({
    initial: () => ({ balance: 0 }),
    commands: {
      deposit: {
        input,
        apply(state, amount) {
          state.balance += credit(amount);
        },
      },
    },
    queries: { balance: ({ balance }) => balance },
  });

const inTables = (credit: (amount: number) => number) =>
  defineDurableMachine({
    tables: { rows: table<number, number>() },
    commands: {
      deposit: { input, apply: ({ rows }, amount) => rows.put(1, (rows.get(1) ?? 0) + credit(amount)) },
    },
    queries: { balance: ({ rows }) => rows.get(1) },
  });

describe.each([
  ["memory", inMemory],
  ["tables", inTables],
])("a state in %s", (_, release) => {
  /** The state was saved after the first of three deposits. */
  async function crashed() {
    const members = await addressesFor(1);
    const [at = expect.fail()] = members;
    const start = (dataDir: string, credit: (amount: number) => number) =>
      startNode(at, {
        ...quickOptions(members),
        dataDir,
        machine: Object(release(credit)) as ReturnType<typeof inMemory>,
        logger: SILENT,
      });
    const [running, dataDir] = [temporaryFolder(), temporaryFolder()];
    const first = await start(running, (amount) => amount);
    // Tables are otherwise saved a moment after each command.
    const { after } = systemClock;
    const timers = vi
      .spyOn(systemClock, "after")
      .mockImplementation((ms, run) => after.call(systemClock, ms, run.name === "flush" ? () => {} : run));
    onTestFinished(() => timers.mockRestore());
    await first.commands.deposit(1);
    await first.node.takeSnapshot();
    for (const amount of [10, 100]) await first.commands.deposit(amount);
    cpSync(running, dataDir, { recursive: true, filter: (path) => !/lock[^/]*$/.test(path) });
    await first.close();
    const balanceWith = async (credit: (amount: number) => number): Promise<unknown> => {
      const node = await start(dataDir, credit);
      const failure = node.node.fatal.then((error) => Promise.reject(error));
      const balance = node.queries.balance().catch(() => failure);
      return Promise.race([failure, balance]).finally(() => node.close().catch(() => {}));
    };
    return { dataDir, balanceWith };
  }

  const withFee = (amount: number): number => (amount === 10 ? 9 : amount);

  test("refuses a handler with other changes, until the earlier release has saved the state", async () => {
    const { balanceWith } = await crashed();
    for (const _ of [1, 2])
      await expect(balanceWith(withFee)).rejects.toThrow("start the earlier release once");
    expect(await balanceWith((amount) => (2 * amount) / 2)).toBe(111);
    expect(await balanceWith(withFee)).toBe(111);
  });

  test("accepts the other changes once the applied mark is deleted", async () => {
    const { dataDir, balanceWith } = await crashed();
    rmSync(join(dataDir, "applied"));
    expect(await balanceWith(withFee)).toBe(110);
  });
});
