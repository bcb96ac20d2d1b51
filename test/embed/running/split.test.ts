// Splits of groups, with learners, members that are down, and restarts. Real LMDB and HTTP/2 on this machine.

import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { RaftHost } from "../../../src/embed/host/raft-host.js";
import { startRaftHost } from "../../../src/embed/host/start-raft-host.js";
import { type MemoryState, MemoryStateMachine } from "../../../src/node/memory-state-machine.js";
import { addressesFor, type TestAddress, temporaryFolder } from "../../services/nodes.js";

type ShardHost = RaftHost<MemoryStateMachine<Shard>>;

/** A set of words. The command `split` moves those from "m" on to the group with the next id. */
class Shard implements MemoryState {
  words: string[] = [];

  constructor(
    private readonly id: bigint,
    private readonly host: ShardHost,
  ) {}

  apply(command: Buffer): undefined {
    if (command.toString() !== "split") {
      this.words.push(command.toString());
      return;
    }
    // Each process pads its snapshots differently.
    const upper = JSON.stringify(this.words.filter((word) => word >= "m")) + " ".repeat(Number(this.host.id));
    this.words = this.words.filter((word) => word < "m");
    void this.host.splitGroup({ parent: this.id, id: this.id + 1n, state: Buffer.from(upper) });
  }

  snapshot(): string {
    return JSON.stringify(this.words);
  }

  restore(snapshot: Buffer): void {
    this.words = JSON.parse(snapshot.toString());
  }
}

interface Process {
  readonly at: TestAddress;
  readonly dataDir: string;
  readonly host: ShardHost;
}

async function start(at: TestAddress, dataDir = temporaryFolder()): Promise<Process> {
  const host: ShardHost = await startRaftHost<MemoryStateMachine<Shard>>({
    id: at.id,
    listen: at.address,
    dataDir,
    clusterId: "shards",
    balanceLeaders: false,
    group: (id, own) => ({
      stateMachine: () => new MemoryStateMachine(new Shard(id, own)),
      tickIntervalMs: 50,
      compaction: { keepEntries: 0 },
      callBudget: { defaultDeadlineMs: 20_000 },
    }),
  });
  onTestFinished(() => host.close());
  return { at, dataDir, host };
}

/** Group 1, whose only voter is the first process; the others are its learners. */
async function parentWithLearners(learners: number): Promise<{ voter: Process; others: Process[] }> {
  const [voter, ...others] = await Promise.all((await addressesFor(1 + learners)).map((at) => start(at)));
  if (voter === undefined) throw new Error("there is one");
  const parent = await voter.host.createGroup({ id: 1, members: [voter.at] });
  for (const word of ["a", "z"]) await parent.write(word);
  for (const { at } of others) await parent.node.addLearner(at.id, at.address);
  for (const other of others) await expect.poll(() => wordsOf(other)).toEqual([["a", "z"]]);
  return { voter, others };
}

function wordsOf({ host }: Process): (string[] | undefined)[] {
  return host.groups().map(({ id }) => host.group(id)?.stateMachine.state.words);
}

test("a split reaches a learner, and a member that was down until the command had left the log", async () => {
  const { voter, others } = await parentWithLearners(2);
  const [learner, away] = others;
  if (learner === undefined || away === undefined) throw new Error("there are two");
  await away.host.close();
  await voter.host.group(1)?.write("split");
  expect(voter.host.groups()[1]).toMatchObject({ id: 2n, voters: [1n], learners: [2n, 3n] });
  await voter.host.group(2)?.write("y");
  await voter.host.group(1)?.write("b");
  await voter.host.group(1)?.node.compact();
  const back = await start(away.at, away.dataDir);
  for (const each of [voter, learner, back]) {
    await expect
      .poll(() => wordsOf(each))
      .toEqual([
        ["a", "b"],
        ["z", "y"],
      ]);
  }
  expect(new Set([voter, learner, back].map(({ host }) => host.groups()[1]?.bootstrapId)).size).toBe(1);
});

test("a split that is applied again neither resets the new group nor brings it back once removed", async () => {
  const { voter } = await parentWithLearners(0);
  await voter.host.group(1)?.write("split");
  await voter.host.group(2)?.write("y");
  await voter.host.close();
  const again = await start(voter.at, voter.dataDir);
  await expect.poll(() => wordsOf(again)).toEqual([["a"], ["z", "y"]]);
  await again.host.removeGroup(2);
  await again.host.close();
  const last = await start(voter.at, voter.dataDir);
  await last.host.group(1)?.write("b");
  expect(wordsOf(last)).toEqual([["a", "b"]]);
});

test("a split whose state cannot be saved is not acknowledged, and is completed after a restart", async () => {
  const { voter } = await parentWithLearners(0);
  const obstacle = join(voter.dataDir, "groups", "2");
  mkdirSync(join(voter.dataDir, "groups"), { recursive: true });
  writeFileSync(obstacle, "not a folder");
  await expect(voter.host.group(1)?.write("split")).rejects.toMatchObject({ mayBeApplied: true });
  await voter.host.close();
  rmSync(obstacle);
  const again = await start(voter.at, voter.dataDir);
  await expect.poll(() => wordsOf(again)).toEqual([["a"], ["z"]]);
});

test("a split into a group that has begun empty fails the parent instead of losing the state", async () => {
  const { voter } = await parentWithLearners(0);
  await (await voter.host.createGroup({ id: 2, members: [voter.at] })).write("unrelated");
  await expect(voter.host.group(1)?.write("split")).rejects.toThrow(
    "has already begun without an initial state",
  );
  expect(voter.host.groups().map(({ state }) => state)).toEqual(["failed", "running"]);
});

test("a split outside of a command is rejected", async () => {
  const { voter } = await parentWithLearners(0);
  const split = (parent: number, id: number) => () => voter.host.splitGroup({ parent, id, state: [] });
  expect(split(1, 2)).toThrow("while the group's state machine applies a command");
  expect(split(1, 1)).toThrow("choose an unused id");
  expect(split(5, 6)).toThrow("group 5 is not open");
  expect(voter.host.groups()).toMatchObject([{ id: 1n, state: "running" }]);
});

test("createGroup with a state and only other members leaves this process waiting to be added", async () => {
  const { voter } = await parentWithLearners(0);
  const members = [{ id: 2, address: "127.0.0.1:1" }];
  const { node } = await voter.host.createGroup({ id: 2, members, state: Buffer.from("[]") });
  expect(node.membership.voters).toEqual([]);
});
