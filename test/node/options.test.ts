// Options of a node that are left open, or cannot be.

import { expect, test } from "vitest";
import { DEFAULT_CONFIG } from "../../src/core/config.js";
import {
  completeCompaction,
  completeLimits,
  completeTickInterval,
  DEFAULT_COMPACTION,
  DEFAULT_LIMITS,
  leaseMs,
  maxTicksAtOnce,
  raftConfig,
} from "../../src/node/options.js";
import { nodeSettings } from "../../src/node/settings.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { MemorySnapshots } from "../../src/testing/memory-snapshots.js";
import { bootstrapMembership } from "../support/node-harness.js";
import { MemoryLog } from "../support/node-log.js";
import { NotebookMachine } from "../support/node-machine.js";

const LIMITS = Object.keys(DEFAULT_LIMITS);
const none = (names: readonly string[]): object => Object.fromEntries(names.map((name) => [name, undefined]));

test("what is undefined stands for its default", () => {
  expect(completeLimits({ ...none(LIMITS) })).toEqual(DEFAULT_LIMITS);
  const compaction = none([...Object.keys(DEFAULT_COMPACTION), "maxRetainedEntries", "maxHeldEntries"]);
  expect(completeCompaction({ ...compaction })).toEqual(DEFAULT_COMPACTION);
  expect(completeCompaction({ ...compaction }, true)).toEqual({ ...DEFAULT_COMPACTION, snapshots: "always" });
  const configOf = (raft: object) => raftConfig({ id: 1n, raft }, 0n, () => 0);
  expect(configOf(none(Object.keys(DEFAULT_CONFIG)))).toEqual({
    ...configOf({}),
    randomInt: expect.anything(),
  });
});

test.each(LIMITS)("a node has limits.%s, or refuses by name what is none", (name) => {
  for (const value of [0, -1, Number.NaN])
    expect(() => completeLimits({ [name]: value })).toThrow(
      `limits.${name} must be greater than 0, got ${value}`,
    );
});

test.each([
  [{ keepEntries: -1 }, "compaction.keepEntries"],
  [{ keepEntries: 1.5 }, "compaction.keepEntries"],
  [{ afterEntries: 10, keepEntries: 10 }, "compaction.afterEntries"],
  [{ afterEntries: Number.POSITIVE_INFINITY }, "compaction.afterEntries"],
  [{ maxRetainedEntries: -1 }, "compaction.maxRetainedEntries"],
  [{ maxHeldEntries: 0.5 }, "compaction.maxRetainedEntries"],
])("compaction with %o is refused", (given, name) => {
  expect(() => completeCompaction(given)).toThrow(name);
});

test("the log of a state in memory is compacted up to snapshots only", () => {
  expect(() => completeCompaction({ snapshots: "onDemand" }, true)).toThrow('must be "always"');
});

test("there are no leases unless they are wanted, and followers keep to their leader", () => {
  const config = raftConfig({ id: 1n }, 0n, () => 0);
  expect(leaseMs(config, 100, true)).toBe(500);
  expect(leaseMs(config, 100, undefined)).toBe(0);
  expect(leaseMs({ ...config, checkQuorum: false }, 100, true)).toBe(0);
  expect(leaseMs({ ...config, electionTick: 2 }, 100, true)).toBe(0);
});

test("times follow from the length and the number of ticks", () => {
  const clock = new ManualClock();
  const settings = nodeSettings({
    id: 1n,
    clusterId: "test",
    clock,
    stateMachine: new NotebookMachine(),
    log: MemoryLog.bootstrap(clock, bootstrapMembership([1n])),
    snapshots: new MemorySnapshots(),
    transport: () => ({ send: () => {}, setMembers: () => {}, close: async () => {} }),
    tickIntervalMs: 30,
    leaseReads: true,
    raft: { electionTick: 20 },
  });
  expect(settings).toMatchObject({ tickIntervalMs: 30, electionTimeoutMs: 600, leaseMs: 270 });
});

test("what of the core is the node's own business stays so, whatever a program says", () => {
  const own = { id: 1n, applied: 5n, randomInt: () => 0 };
  const safe = {
    disableProposalForwarding: true,
    readOnlyOption: "safe",
    maxApplyUnpersistedLogLimit: 0,
  };
  const wishes: object = {
    id: 9n,
    applied: 9n,
    randomInt: () => 9,
    readOnlyOption: "leaseBased",
    disableProposalForwarding: false,
    maxApplyUnpersistedLogLimit: 9,
    priority: 7n,
  };
  const config = raftConfig({ id: own.id, raft: { ...wishes } }, own.applied, own.randomInt);
  expect(config).toMatchObject({ ...own, ...safe, priority: 7n });
});

test("a tick takes 100 ms, or any time that is one", () => {
  expect([undefined, 0.5].map(completeTickInterval)).toEqual([100, 0.5]);
  for (const value of [0, -1, Number.NaN])
    expect(() => completeTickInterval(value)).toThrow("tickIntervalMs");
});

test("a quarter of an election timeout at most is made up for after a stall, and always one tick", () => {
  const atOnce = (electionTick: number) =>
    maxTicksAtOnce(raftConfig({ id: 1n, raft: { electionTick, heartbeatTick: 1 } }, 0n, () => 0));
  expect([3, 7, 8, 11, 40].map(atOnce)).toEqual([1, 1, 2, 2, 10]);
});

test("the least that compaction may be told is taken, and the new name of a limit counts before its old one", () => {
  const least = { afterEntries: 1, keepEntries: 0, maxRetainedEntries: 0, maxHeldEntries: -1 };
  expect(completeCompaction(least)).toMatchObject(least);
});
