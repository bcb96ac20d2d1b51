// A command that blocks each leader that evaluates it, with real nodes on in-memory ports.

import { expect, test } from "vitest";
import type { Message } from "../../../../src/gen/eraftpb_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import type { RaftNodeOptions } from "../../../../src/raft/runtime/options.js";
import { intercept } from "../../../../src/testing/cluster/intercept.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import {
  bootstrapMembership,
  ELECTION_MS,
  Group,
  type TestOptions,
  TICK_MS,
} from "../../../support/node-harness.js";
import { bytesOf, NotebookMachine } from "../../../support/node-machine.js";

const BLOCKED_MS = 4 * ELECTION_MS;

type Options = TestOptions & Pick<RaftNodeOptions, "fastFailover">;

/** Starts a group, and sends the slow command to each new leader until it is applied. */
async function afterSlowCommand(size: number, options: Options = {}) {
  const ids = Array.from({ length: size }, (_, at) => BigInt(at + 1));
  const group = await Group.of([], options);
  const { clock, network } = group;
  const runs: NodeId[] = [];
  const down = new Set<NodeId>();
  const blockedUntilMs = new Map<NodeId, number>();
  const isBlocked = (id: NodeId): boolean => clock.nowMs() < (blockedUntilMs.get(id) ?? 0);
  for (const id of ids) {
    const evaluate = (command: Uint8Array): Uint8Array => {
      runs.push(id);
      blockedUntilMs.set(id, clock.nowMs() + BLOCKED_MS);
      return command;
    };
    const parts: TestOptions & Partial<RaftNodeOptions> = {
      stateMachine: Object.assign(new NotebookMachine(), { evaluate, usesEvaluateHook: true }),
      clock: intercept(clock, {
        nowMs: () => Math.max(clock.nowMs(), blockedUntilMs.get(id) ?? 0),
        every: (periodMs, run) => clock.every(periodMs, () => isBlocked(id) || run()),
      }),
      transport: (inbox) => ({
        ...network.connect(new MemorySnapshots())(inbox),
        isDown: (peer) => down.has(peer),
      }),
    };
    await group.add(id, bootstrapMembership(ids), parts);
  }
  await group.elect();
  const held: Message[] = [];
  const passes = (message: Message): boolean => {
    const isHeld = isBlocked(message.from) || isBlocked(message.to);
    if (isHeld) held.push(message);
    return !isHeld;
  };
  network.filter = passes;
  let isApplied = false;
  for (let ticks = 0, term = 0n; !isApplied && ticks < 300; ticks += 1) {
    const node = group.leader()?.node;
    if (node !== undefined && node.term > term) {
      term = node.term;
      const applied = node.propose(bytesOf("slow"), { deadlineMs: 60_000 });
      applied.then(() => (isApplied = true)).catch(() => {});
    }
    await clock.advance(TICK_MS);
    for (const message of held.splice(0).filter(passes)) network.inboxOf(message.to).step([message]);
  }
  /** Returns the time until the leader has a successor. */
  const failoverMs = async (failure: "crash" | "power cut"): Promise<number> => {
    const { id } = await group.elect();
    const startedMs = clock.nowMs();
    group.crash(id);
    if (failure === "crash") {
      down.add(id);
      for (const other of group.stations) network.inboxOf(other.id).reportDown?.(id);
    }
    await clock.settle();
    await group.elect();
    return clock.nowMs() - startedMs;
  };
  return { group, runs, isApplied, failoverMs };
}

test.each<{ size: number; maxRuns: number; raft: TestOptions["raft"] }>([
  { size: 3, maxRuns: 3, raft: {} },
  { size: 5, maxRuns: 4, raft: {} },
  { size: 3, maxRuns: 3, raft: { preVote: false, checkQuorum: false } },
])(
  "$size voters with $raft apply a command that outlasts the election timeout",
  async ({ size, maxRuns, raft }) => {
    const { group, runs, isApplied } = await afterSlowCommand(size, { raft });
    expect(isApplied).toBe(true);
    expect(runs.length).toBeLessThanOrEqual(maxRuns);
    await group.stop();
  },
);

test.each([
  { fastFailover: true, maxMs: 0 },
  { fastFailover: false, maxMs: 2 * ELECTION_MS },
])(
  "a slow command does not delay the failover after a crash (fastFailover: $fastFailover)",
  async (given) => {
    const { group, failoverMs } = await afterSlowCommand(3, { fastFailover: given.fastFailover });
    expect(await failoverMs("crash")).toBeLessThanOrEqual(given.maxMs);
    await group.stop();
  },
);

test.each([
  { when: "right after", waitMs: 0, maxMs: 2 * BLOCKED_MS + 2 * ELECTION_MS },
  { when: "long after", waitMs: 10 * BLOCKED_MS, maxMs: 2 * ELECTION_MS },
])(
  "a leader that loses power $when a slow command is replaced within $maxMs ms",
  async ({ waitMs, maxMs }) => {
    const { group, failoverMs } = await afterSlowCommand(3);
    await group.clock.advance(waitMs);
    expect(await failoverMs("power cut")).toBeLessThanOrEqual(maxMs);
    await group.stop();
  },
);
