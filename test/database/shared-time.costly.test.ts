// Tests how running nodes share the event loop between handlers, feeds and the program around them, on simulated time.

import { expect, test } from "vitest";
import { z } from "zod";
import {
  createReplica,
  defineDatabase,
  defineDurableMachine,
  openMachine,
  table,
} from "../../src/database/index.js";
import { type NodeLimits, SILENT } from "../../src/raft/runtime/options.js";
import { RaftNode } from "../../src/raft/runtime/raft-node.js";
import { MemoryLog } from "../../src/testing/memory-log.js";
import { MemoryNetwork } from "../../src/testing/memory-network.js";
import { MemorySnapshots } from "../../src/testing/memory-snapshots.js";
import { Random } from "../../src/testing/time/random.js";
import { delay } from "../../src/util/delay.js";
import { EventLoopClock } from "../support/event-loop-clock.js";

type Kind = "database" | "durable";

function times<T>(count: number, make: () => Promise<T>): Promise<T[]> {
  return Promise.all(Array.from({ length: count }, make));
}

/** Starts a group of one node, whose command takes as long as its input says. */
async function startGroup(clock: EventLoopClock, kind: Kind, limits: Partial<NodeLimits> = {}) {
  const definition = {
    tables: { rows: table<number, number>() },
    changeHistory: { maxChanges: 10 },
    commands: { work: { input: z.number(), apply: (_: unknown, ms: number) => clock.spend(ms) } },
  };
  const machine = kind === "database" ? defineDatabase(definition) : defineDurableMachine(definition);
  const parts = { clock, logger: SILENT };
  const stateMachine = await openMachine(machine, parts);
  const [snapshots, random] = [new MemorySnapshots(), new Random(1)];
  const node = await RaftNode.start({
    ...parts,
    id: 1n,
    clusterId: "shared-time",
    log: new MemoryLog({ clock, members: [{ id: 1n, address: "node-1:1" }] }),
    transport: new MemoryNetwork(clock).connect(snapshots),
    randomInt: (min, max) => random.int(min, max),
    snapshots,
    stateMachine,
    limits,
  });
  while (!node.isLeader) await delay(clock, 100);
  const replica = createReplica(stateMachine, {
    ...parts,
    node,
    defaultDeadlineMs: 60_000,
    maxDeadlineMs: 60_000,
    random: () => random.float(),
    wallClockMs: () => Math.round(clock.nowMs()),
    write: (command, options) => node.propose(command, options),
    read: (reader, options) => node.readIndex(options).then(reader),
  });
  await replica.commands.work(0);
  return { node, replica };
}

/** Returns the lengths of the turns during the work, while the program computes for `programMs` in each. */
async function turnsDuring(
  clock: EventLoopClock,
  programMs: number,
  work: Promise<unknown>,
): Promise<number[]> {
  const turnsMs: number[] = [];
  let isDone = false;
  const turn = (startedMs: number): void => {
    clock.spend(programMs);
    clock.soon(() => {
      turnsMs.push(clock.nowMs() - startedMs);
      if (!isDone) turn(clock.nowMs());
    });
  };
  turn(clock.nowMs());
  await clock.run(work);
  isDone = true;
  return turnsMs;
}

test.each<Kind>(["database", "durable"])("the handlers of many %s groups share a turn", async (kind) => {
  const clock = new EventLoopClock();
  const groups = await clock.run(times(20, () => startGroup(clock, kind)));
  const work = Promise.all(groups.map(({ replica }) => times(10, () => replica.commands.work(2))));
  expect(Math.max(...(await turnsDuring(clock, 0.1, work)))).toBeLessThan(40);
});

test.each<Kind>(["database", "durable"])("one %s group gets half of a busy program's time", async (kind) => {
  const clock = new EventLoopClock();
  const { replica } = await clock.run(startGroup(clock, kind));
  const turnsMs = await turnsDuring(
    clock,
    50,
    times(500, () => replica.commands.work(2)),
  );
  expect(turnsMs.length).toBeLessThan(35);
  expect(Math.max(...turnsMs)).toBeLessThan(125);
});

test.each([
  { deadlineMs: 60_000, maxPendingProposals: 1_000, feed: "complete" },
  { deadlineMs: 500, maxPendingProposals: 1_000, feed: "ChangesCompacted" },
  { deadlineMs: 60_000, maxPendingProposals: 100, feed: "ChangesCompacted" },
])(
  "commands wait for a slow feed, but none fails for it: %o",
  async ({ deadlineMs, maxPendingProposals, feed }) => {
    const clock = new EventLoopClock();
    const { node, replica } = await clock.run(startGroup(clock, "durable", { maxPendingProposals }));
    const follow = async (): Promise<string> => {
      let count = 0;
      for await (const _ of replica.changes()) {
        clock.spend(10);
        if (++count === 400) break;
      }
      return "complete";
    };
    const write = async (): Promise<void> => {
      const calls: Promise<unknown>[] = [];
      for (let step = 0; step < 40; step += 1) {
        calls.push(times(10, () => replica.commands.work(0, { deadlineMs })));
        await delay(clock, 5);
      }
      await Promise.all(calls);
    };
    const [ending] = await clock.run(Promise.all([follow().catch(({ name }: Error) => name), write()]));
    expect([ending, node.metrics.counters.proposalsRefused]).toEqual([feed, 0]);
  },
);
