// After a recovery, a group skips the indexes of its lost writes, whichever node is killed meanwhile.

import { describe, expect, test } from "vitest";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { asksForVote } from "../../../../src/raft/runtime/message-kinds.js";
import { EARLIEST_CLOCK_MS } from "../../../../src/raft/runtime/snapshots/jump-clock.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { ELECTION_MS, Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import { bytesOf, NotebookMachine } from "../../../support/node-machine.js";

/** The microseconds at which the time of day of a `ManualClock` begins. */
const JUMP = BigInt(EARLIEST_CLOCK_MS) * 1_000n;

/** Returns a group as `recover` leaves it. If it has a voter to spare, that one lacks the last command. */
async function recovered(ids: readonly NodeId[]): Promise<Group> {
  const group = await Group.of(ids);
  const { id: leader } = await group.elect();
  await group.propose(leader, "a");
  const spare = ids.filter((id) => id !== leader).slice(Math.floor(ids.length / 2));
  const stopped = spare.map((id) => group.crash(id));
  await group.propose(leader, "b");
  stopped.push(...group.stations.map(({ id }) => group.crash(id)));
  for (const station of stopped) {
    const log = station.log.afterCrash();
    await group.settled(log.saveMembership({ ...log.membership, pendingJumps: 1 }), 0);
    await group.restart({ ...station, log });
  }
  return group;
}

/** Calls `onStep` after each change of what the log, the state machine or the snapshot store would keep in a crash. */
function watchSteps({ events, snapshots }: Station, onStep: () => void): void {
  events.push = (event = "") => {
    if (/^(durable|applied|restored) /.test(event)) onStep();
    return 0;
  };
  const [create, install] = [snapshots.create.bind(snapshots), snapshots.install.bind(snapshots)];
  snapshots.create = (...given) => create(...given).finally(onStep);
  snapshots.install = (snapshot) => install(snapshot).finally(onStep);
  snapshots.beforeWrite = onStep;
}

/** Kills a node, and returns a function that starts it on what its disk has now. The dead one can no longer change that. */
function kill(group: Group, id: NodeId, isInMemory: boolean): () => Promise<Station> {
  const station = group.crash(id);
  const log = station.log.afterCrash();
  const machine = isInMemory ? new NotebookMachine() : station.machine.afterCrash();
  const snapshots = new MemorySnapshots();
  for (const [name, body] of station.snapshots.bodies) snapshots.bodies.set(name, body);
  const latest = station.snapshots.latest();
  return async () => {
    if (latest !== undefined) await snapshots.install(latest);
    return group.restart({ ...station, log, machine, snapshots });
  };
}

/** Offers a new command to each leader at every tick, and returns those that are acknowledged, by their indexes. */
function writer(group: Group) {
  const acknowledged = new Map<bigint, string>();
  let count = 0;
  const writeWhile = async (isWanted: (ticks: number) => boolean): Promise<void> => {
    for (let ticks = 0; ticks < 300 && isWanted(ticks); ticks += 1) {
      for (const { node } of group.stations.filter((station) => station.node.isLeader)) {
        const text = `new ${count++}`;
        node.propose(bytesOf(text)).then(
          ({ index }) => acknowledged.set(index, text),
          () => {},
        );
      }
      await group.clock.advance(TICK_MS);
    }
  };
  return { acknowledged, writeWhile };
}

/** Returns false if the group has acknowledged a write before that step. */
async function killAtStep(ids: readonly NodeId[], step: number, downTicks: number, isInMemory: boolean) {
  const group = await recovered(ids);
  const { acknowledged, writeWhile } = writer(group);
  let restart: (() => Promise<Station>) | undefined;
  let steps = 0;
  for (const station of group.stations) {
    watchSteps(station, () => {
      if (steps++ === step) restart = kill(group, station.id, isInMemory);
    });
  }
  await writeWhile(() => restart === undefined && acknowledged.size === 0);
  if (restart === undefined) return false;
  await writeWhile((ticks) => ticks < downTicks);
  await restart();
  const { size } = acknowledged;
  await writeWhile(() => acknowledged.size === size);
  await group.clock.advance(2 * ELECTION_MS);

  const where = `a kill at step ${step}`;
  const [first = [], ...others] = group.stations.map(({ machine }) => machine.commands);
  expect(acknowledged.size, where).toBeGreaterThan(size);
  expect(first.slice(0, 2), where).toEqual(["a", "b"]);
  expect(first, where).toEqual([...new Set(first)]);
  expect(first, where).toEqual(expect.arrayContaining([...acknowledged.values()]));
  for (const other of others) expect(other, where).toEqual(first);
  for (const index of acknowledged.keys()) expect(index, where).toBeGreaterThan(JUMP);
  for (const { node } of group.stations)
    expect([node.failure, node.isQuarantined], where).toEqual([undefined, false]);
  return true;
}

describe.each([
  { ids: [1n], downTicks: 0, isInMemory: false },
  { ids: [1n], downTicks: 0, isInMemory: true },
  { ids: [1n, 2n], downTicks: 0, isInMemory: false },
  { ids: [1n, 2n], downTicks: 0, isInMemory: true },
  { ids: [1n, 2n, 3n], downTicks: 30, isInMemory: false },
])("voters $ids, down for $downTicks ticks, in memory: $isInMemory", ({ ids, downTicks, isInMemory }) => {
  test("a kill at any step of the jump loses no write, and uses no index again", async () => {
    let step = 0;
    while (await killAtStep(ids, step, downTicks, isInMemory)) step += 1;
    expect(step).toBeGreaterThan(8);
  });
});

test.each([{ ids: [1n] }, { ids: [1n, 2n] }])(
  "a linearizable read on voters $ids waits for the jump",
  async ({ ids }) => {
    const group = await recovered(ids);
    for (const { snapshots } of group.stations)
      snapshots.beforeWrite = () => new Promise((resolve) => group.clock.after(2 * TICK_MS, resolve));
    const reads = Promise.all(
      group.stations.map(({ node, machine }) => node.readIndex().then(() => machine.appliedIndex)),
    );
    await group.settled(reads);
    for (const index of await reads) expect(index).toBeGreaterThan(JUMP);
    await group.stop();
  },
);

test("a follower serves reads under a leader that does not jump, as one of an older version", async () => {
  const group = await Group.of([1n, 2n, 3n]);
  const { id: leader } = await group.elect();
  const station = group.crash(leader === 1n ? 2n : 1n);
  const log = station.log.afterCrash();
  await group.settled(log.saveMembership({ ...log.membership, pendingJumps: 1 }), 0);
  const { node, machine } = await group.restart({ ...station, log });
  await group.propose(leader, "a");
  const read = node.readIndex();
  await group.settled(read);
  await read;
  expect(machine.commands).toEqual(["a"]);
});

test("a node that stops during the jump releases its state and its snapshots", async () => {
  const group = await recovered([1n, 2n]);
  const copying = Promise.withResolvers<void>();
  for (const { snapshots } of group.stations) snapshots.beforeWrite = () => copying.promise;
  await group.elect();
  await group.clock.advance(ELECTION_MS);
  group.clock.after(TICK_MS, copying.resolve);
  await group.stop();
});

describe.each([{ ids: [1n, 2n, 3n] }, { ids: [1n, 2n, 3n, 4n] }])("voters $ids", ({ ids }) => {
  test("a restore that outlasts the election timeout does not cost the jumping leader its place", async () => {
    const group = await recovered(ids);
    for (const { machine } of group.stations) {
      const restore = machine.restore.bind(machine);
      machine.restore = async (...given) => {
        await new Promise<void>((resolve) => group.clock.after(8 * ELECTION_MS, resolve));
        return restore(...given);
      };
    }
    const first = await group.elect();
    const { acknowledged, writeWhile } = writer(group);
    await writeWhile(() => acknowledged.size === 0);
    expect(acknowledged.size).toBeGreaterThan(0);
    expect(group.leader()?.id).toBe(first.id);
    expect(group.stations.flatMap(({ warnings }) => warnings)).toEqual([]);
  });

  test("the group continues after each leader was cut off as it jumped", async () => {
    const group = await recovered(ids);
    const hasJumped = (id: NodeId): boolean => group.node(id).status().lastIndex > JUMP;
    // A node that has jumped still votes, but cannot be elected.
    group.network.filter = (message) => !(asksForVote(message) && hasJumped(message.from));
    await group.clock.advance(20 * ELECTION_MS);
    group.network.heal();
    const { acknowledged, writeWhile } = writer(group);
    await writeWhile(() => acknowledged.size === 0);
    await group.clock.advance(2 * ELECTION_MS);
    expect(acknowledged.size).toBeGreaterThan(0);
    for (const { node, machine } of group.stations) {
      expect(machine.commands).toEqual(group.leader()?.machine.commands);
      expect(node.isQuarantined).toBe(false);
    }
  });
});
