// Replicas compare their states in simulated time: who is found to differ, what it may still do, and how it is repaired.

import { expect, test } from "vitest";
import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import type { DivergenceStore } from "../../../../src/raft/runtime/options.js";
import type { StateContents } from "../../../../src/raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { readComparisonSignal } from "../../../../src/raft/runtime/signals.js";
import type { Divergence } from "../../../../src/raft/runtime/status/status.js";
import { gate } from "../../../support/gate.js";

import {
  bootstrapMembership,
  ELECTION_MS,
  errorOf,
  Group,
  type TestOptions,
} from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { bytesOf, type NotebookMachine } from "../../../support/node-machine.js";

const IDS = [1n, 2n, 3n];
const INTERVAL_MS = 5_000;
const SOON_MS = INTERVAL_MS + ELECTION_MS;

function contents({ commands }: NotebookMachine): StateContents {
  return { records: commands.map((text, at) => [String(at), text]) };
}

/** Starts a group with one command, and runs it until the states have been compared. */
async function start(options: (id: NodeId) => TestOptions = () => ({}), ids = IDS) {
  const group = await Group.of([]);
  for (const id of ids) await group.add(id, bootstrapMembership(ids), { contents, ...options(id) });
  const { id: leader } = await group.elect();
  await group.propose(leader, "first");
  await group.clock.advance(2 * ELECTION_MS);
  const [follower = 0n, other = 0n] = ids.filter((id) => id !== leader);
  return { group, leader, follower, other };
}

/** Changes a state behind the log's back, and writes so that it is due for a comparison. */
async function damage(group: Group, ...ids: readonly NodeId[]): Promise<void> {
  for (const id of ids) group.at(id).machine.commands[0] += ` damaged on ${id}`;
  await group.propose((await group.elect()).id, "next");
  await group.clock.advance(SOON_MS);
}

async function run<T>(group: Group, call: Promise<T>): Promise<T> {
  await group.settled(call);
  return call;
}

function quarantined(group: Group): NodeId[] {
  return group.stations.filter(({ node }) => node.isQuarantined).map(({ id }) => id);
}

function memoryStore(): DivergenceStore {
  const store = {
    initial: undefined as Divergence | undefined,
    save: (divergence: Divergence | undefined): void => {
      store.initial = divergence;
    },
  };
  return store;
}

test("members compare their states soon after they start, and add nothing to the log", async () => {
  const { group } = await start();
  for (const { node } of group.stations) {
    expect(node.status()).toMatchObject({
      lastIndex: 3n,
      agreement: { agreedIndex: 3n, quarantined: false },
    });
  }
  await group.stop();
});

test("members agree at one index although commands keep coming and one applies late", async () => {
  const { group, leader, follower } = await start();
  const { open, opened } = gate();
  group.at(follower).machine.gate = opened;
  const write = (): Promise<unknown> => group.node(leader).propose(bytesOf("more"));
  await run(group, Promise.all([write(), write()]));
  const compared = group.node(leader).compareStates();
  await run(group, Promise.all([write(), write(), write()]));
  open();
  expect(await run(group, compared)).toEqual({ index: 5n, majority: IDS, differing: [] });
});

test("a member that hears of a round after it has passed its index reports no digest", async () => {
  const { group, leader, follower, other } = await start();
  const late: Message[] = [];
  group.network.filter = (message) => {
    const isLate = message.to === follower && readComparisonSignal(message) !== undefined;
    if (isLate) late.push(message);
    return !isLate;
  };
  const compared = group.node(leader).compareStates();
  await group.propose(leader, "overtakes the announcement");
  await group.clock.advance(ELECTION_MS / 2);
  expect(group.at(follower).machine.commands).toHaveLength(2);
  group.network.heal();
  group.network.inboxOf(follower).step(late);
  expect(await run(group, compared)).toEqual({ index: 3n, majority: [leader, other].sort(), differing: [] });
});

test.each(["stored", "applied"])(
  "a restarted member starts no round until it has %s the entries that it missed",
  async (step) => {
    const { group, leader, follower } = await start();
    const crashed = group.crash(follower);
    await run(
      group,
      Promise.all(Array.from({ length: 1_100 }, () => group.node(leader).propose(bytesOf("missed")))),
    );
    await group.clock.advance(2 * SOON_MS);
    const rounds = (): number => group.node(leader).metrics.counters.comparisons;
    const before = rounds();
    const { open, opened } = gate();
    group.network.filter = ({ msgType }) => step === "applied" || msgType !== MessageType.MsgAppend;
    const { node, machine } = await group.restart(crashed, { contents });
    machine.gate = opened;
    await group.clock.advance(3 * ELECTION_MS);
    expect(rounds()).toBe(before);
    group.network.heal();
    open();
    await group.clock.advance(SOON_MS);
    expect(node.agreement?.agreedIndex).toBe(node.status().commit);
  },
);

test("regular scans wait for a minute while a member lags, and requested ones do not", async () => {
  const { group, leader, follower } = await start();
  const node = group.node(leader);
  group.network.filter = ({ to, msgType }) => to !== follower || msgType !== MessageType.MsgAppend;
  await run(group, Promise.all(Array.from({ length: 1_100 }, () => node.propose(bytesOf("missed")))));
  await group.clock.advance(2 * SOON_MS);
  expect(node.agreement?.agreedIndex).toBe(3n);
  expect((await run(group, node.compareStates())).index).toBe(1_103n);
  await group.propose(leader, "next");
  await group.clock.advance(70_000);
  expect(node.agreement?.agreedIndex).toBe(1_104n);
});

test("a follower that differs reports the range, serves nothing from its state, and keeps it", async () => {
  const { group, follower } = await start();
  const events: Divergence[] = [];
  const node = group.node(follower);
  node.on("divergence", (event) => events.push(event));
  await damage(group, follower);
  expect(quarantined(group)).toEqual([follower]);
  expect(events).toMatchObject([{ agreedIndex: 3n, index: 4n }]);
  expect(node.impairment?.kind).toBe("diverged");
  for (const call of [
    node.readIndex(),
    node.readIndex({ maxStalenessMs: 1e6 }),
    node.internals.openSnapshot(),
  ])
    expect((await errorOf(call)).code).toBe("readDropped");
  expect(group.at(follower).machine.commands).toEqual([`first damaged on ${follower}`, "next"]);
});

test("a quarantined replica still votes and acknowledges, and refuses to be made the leader", async () => {
  const { group, leader, follower, other } = await start();
  await damage(group, follower);
  await errorOf(run(group, group.node(leader).transferLeadership(follower)));
  expect(group.node(follower).isLeader).toBe(false);
  group.crash(leader);
  await group.clock.advance(5 * ELECTION_MS);
  expect(await group.propose(other, "with its vote")).toMatch(/^with its vote/);
});

test("a leader that differs returns no more results, and transfers leadership", async () => {
  const { group, leader } = await start();
  const node = group.node(leader);
  group.at(leader).machine.commands[0] = "damaged";
  const refusals: Promise<unknown>[] = [];
  node.on("divergence", () => refusals.push(errorOf(node.propose(bytesOf("late")))));
  const compared = node.compareStates();
  await group.clock.settle();
  await run(group, compared);
  expect(await Promise.all(refusals)).toMatchObject([{ code: "noLeader", mayBeApplied: false }]);
  await group.clock.advance(ELECTION_MS);
  expect((await group.elect()).id).not.toBe(leader);
});

test("a quarantined replica that has to lead sends no snapshot to a member that is behind", async () => {
  const { group, leader, follower, other } = await start();
  await damage(group, follower);
  const behind = group.crash(other);
  await group.propose(leader, "missed");
  await group.clock.advance(ELECTION_MS);
  await run(group, group.node(follower).compact());
  const stopped = group.crash(leader);
  await group.restart(behind, { contents });
  await group.clock.advance(20 * ELECTION_MS);
  expect([group.node(follower).isLeader, group.at(other).machine.commands]).toEqual([
    true,
    ["first", "next"],
  ]);
  await group.restart(stopped, { contents });
  await group.clock.advance(20 * ELECTION_MS);
  expect(group.at(other).machine.commands).toEqual(["first", "next", "missed"]);
});

test("a quarantine lasts across a restart, and ends with a rebuild", async () => {
  const stores = new Map(IDS.map((id) => [id, memoryStore()]));
  const { group, leader, follower } = await start((id) => ({ divergenceStore: stores.get(id) }));
  await damage(group, follower);
  const { node } = await group.restart(group.crash(follower), {
    contents,
    divergenceStore: stores.get(follower),
  });
  expect(node.agreement).toMatchObject({ agreedIndex: 3n, divergedIndex: 4n, quarantined: true });
  await group.elect();
  expect(await run(group, node.rebuildState())).toMatchObject({
    rebuilt: true,
    comparison: { majority: IDS },
  });
  expect(group.at(follower).machine.commands).toEqual(group.at(leader).machine.commands);
  expect([node.impairment, stores.get(follower)?.initial]).toEqual([undefined, undefined]);
  expect(await run(group, node.rebuildState())).toMatchObject({ rebuilt: false });
});

test("a replica that agrees again serves again, and replaces its diverged snapshot", async () => {
  const { group, follower } = await start();
  await damage(group, follower);
  const { node, machine, snapshots } = group.at(follower);
  const diverged = await run(group, node.takeSnapshot());
  machine.commands[0] = "first";
  await run(group, node.compareStates());
  expect(quarantined(group)).toEqual([]);
  expect(snapshots.latest()?.data).not.toEqual(diverged.data);
});

/** Damages an idle follower, so that the leader's snapshot has the index of its state. */
function damageInPlace(group: Group, id: NodeId): void {
  group.at(id).machine.commands[0] = "damaged";
}

function expectRepaired(group: Group, id: NodeId): void {
  const { machine, snapshots } = group.at(id);
  expect(machine.commands).toEqual(["first"]);
  expect(Buffer.concat([...snapshots.bodies.values()]).toString()).not.toContain("damaged");
}

test.each(["before", "during"])(
  "a snapshot that begins %s the installation of the leader's does not undo a rebuild",
  async (moment) => {
    const { group, follower } = await start();
    const { node, snapshots } = group.at(follower);
    damageInPlace(group, follower);
    const { open: create, opened: creation } = gate();
    const { open: install, opened: installation } = gate();
    const takeSnapshot = async (): Promise<void> => {
      snapshots.gate = creation;
      node.takeSnapshot().catch(() => {});
      await group.clock.settle();
    };
    if (moment === "before") await takeSnapshot();
    snapshots.gate = installation;
    const rebuilding = node.rebuildState({ force: true });
    await group.clock.advance(ELECTION_MS / 2);
    if (moment === "during") await takeSnapshot();
    for (const open of [install, create]) {
      open();
      await group.clock.settle();
    }
    await run(group, rebuilding);
    expectRepaired(group, follower);
    await run(group, node.takeSnapshot());
  },
);

test("a second rebuild at the same index replaces the snapshot that was taken in between", async () => {
  const { group, follower } = await start();
  const { node } = group.at(follower);
  for (let rebuilds = 0; rebuilds < 2; rebuilds += 1) {
    damageInPlace(group, follower);
    await run(group, node.takeSnapshot());
    await run(group, node.rebuildState({ force: true }));
    expectRepaired(group, follower);
  }
});

test("a second rebuild at the same index succeeds while a snapshot is being taken", async () => {
  const { group, follower } = await start();
  const { node, machine } = group.at(follower);
  damageInPlace(group, follower);
  await run(group, node.rebuildState({ force: true }));
  damageInPlace(group, follower);
  const { open, opened } = gate();
  const snapshot = machine.snapshot.bind(machine);
  machine.snapshot = async () => {
    const pinned = await snapshot();
    return { ...pinned, write: (sink) => opened.then(() => pinned.write(sink)) };
  };
  const taken = node.takeSnapshot();
  const rebuilt = node.rebuildState({ force: true });
  await group.clock.advance(ELECTION_MS);
  open();
  await run(group, Promise.all([taken, rebuilt]));
  expectRepaired(group, follower);
});

test("without a majority that agrees, all report it and keep serving until one is chosen by force", async () => {
  const { group, leader, follower, other } = await start();
  await damage(group, follower, other);
  for (const { node, warnings } of group.stations) {
    expect(node.agreement).toMatchObject({ disputedIndex: 4n, divergedIndex: undefined, quarantined: false });
    expect(warnings.join()).toContain("no majority agrees");
    await run(group, node.readIndex());
  }
  const rebuild = (force: boolean): ReturnType<RaftNode["rebuildState"]> =>
    run(group, group.node(follower).rebuildState({ force }));
  expect((await errorOf(rebuild(false))).message).toContain("no majority");
  expect((await rebuild(true)).comparison).toMatchObject({
    majority: [leader, follower].sort(),
    differing: [other],
  });
  expect(quarantined(group)).toEqual([other]);
});

test("learners are compared, but form no majority", async () => {
  const { group, leader, follower } = await start();
  for (const id of [4n, 5n]) {
    await group.add(id, undefined, { contents });
    await run(group, group.node(leader).addLearner(id, `node-${id}:7000`));
  }
  await group.clock.advance(ELECTION_MS);
  for (const id of [follower, 4n, 5n]) group.at(id).machine.commands[0] = "the same damage";
  expect((await run(group, group.node(4n).compareStates())).differing).toEqual([follower, 4n, 5n]);
});

test("in the mode report, a replica that differs says so and keeps serving", async () => {
  const { group, follower } = await start(() => ({ comparison: { mode: "report" } }));
  await damage(group, follower);
  const node = group.node(follower);
  expect(node.agreement).toMatchObject({ divergedIndex: 4n, quarantined: false });
  expect(await run(group, node.readIndex())).toBe(4n);
});

test.each<[string, TestOptions]>([
  ["has the comparison turned off", { comparison: { mode: "off" } }],
  ["lists its state in another format", { contents: () => ({ records: [], format: "other" }) }],
  ["cannot list its state right now", { contents: () => undefined }],
  ["fails to list its state", { contents: () => ({ records: Promise.reject(new Error("unreadable")) }) }],
])("a member that %s causes no alarm, and the others still compare", async (_, options) => {
  const { group } = await start((id) => (id === 3n ? options : {}));
  await run(group, (await group.elect()).node.transferLeadership(1n));
  await damage(group, 3n);
  expect(await run(group, group.node(2n).compareStates())).toMatchObject({
    majority: [1n, 2n],
    differing: [],
  });
  expect(group.stations.map(({ node }) => node.impairment)).toEqual([undefined, undefined, undefined]);
});

test("a member whose scan is slow is judged when it ends, and applies commands meanwhile", async () => {
  const { open, opened } = gate();
  let slow: NotebookMachine | undefined;
  const pinned = (machine: NotebookMachine): StateContents => {
    const { records } = contents(machine);
    return { records: machine === slow ? opened.then(() => records) : records, release: () => {} };
  };
  const { group, leader, follower } = await start(() => ({ contents: pinned }));
  slow = group.at(follower).machine;
  await damage(group, follower);
  await group.propose(leader, "meanwhile");
  await group.clock.advance(SOON_MS);
  expect([quarantined(group), slow.commands.at(-1)]).toEqual([[], "meanwhile"]);
  open();
  await group.clock.settle();
  expect(quarantined(group)).toEqual([follower]);
});

test("an unchanged state is compared again after an hour", async () => {
  const { group, follower } = await start();
  group.at(follower).machine.commands[0] = "damaged";
  await group.clock.advance(60_000);
  expect(quarantined(group)).toEqual([]);
  await group.clock.stall(3_600_000);
  await group.clock.advance(SOON_MS);
  expect(quarantined(group)).toEqual([follower]);
});

test("a costly state is scanned rarely, but at once when the members' changes differ", async () => {
  let scans = 0;
  const { group, leader, follower } = await start();
  for (const { machine } of group.stations) {
    Object.defineProperty(machine, "changeChecksum", { get: () => machine.commands.join().length });
    machine.contents = () => {
      scans += 1;
      group.clock.jump(100);
      return contents(machine);
    };
  }
  await run(group, group.node(leader).compareStates());
  const before = scans;
  await damage(group);
  expect(scans).toBe(before);
  await damage(group, follower);
  expect([quarantined(group), scans]).toEqual([[follower], before + IDS.length]);
  await damage(group, follower);
  await group.clock.advance(60_000);
  expect(scans).toBe(before + IDS.length);
});

test("the wait for the records counts for the budget of scans, but not as a stall", async () => {
  const { group, leader } = await start();
  let scans = 0;
  for (const { id, machine } of group.stations) {
    machine.contents = () => {
      if (id === leader) scans += 1;
      const listed = new Promise<void>((resolve) => group.clock.after(60, resolve));
      return { records: listed.then(() => contents(machine).records) };
    };
  }
  await run(group, group.node(leader).compareStates());
  scans = 0;
  for (let second = 0; second < 40; second += 1) {
    await group.propose(leader, "next");
    await group.clock.advance(1_000);
  }
  // The three replicas share a clock, and so a budget: each pauses for 18 seconds.
  expect(scans).toBe(2);
});

test("a group compares its changes before it falls asleep, and then sets no timer", async () => {
  const liveness = new TestLiveness();
  const { group, leader, follower } = await start(() => ({ liveness }));
  await group.clock.advance(5 * ELECTION_MS);
  group.at(follower).machine.commands[0] = "damaged";
  await group.propose(leader, "next");
  await group.clock.advance(SOON_MS);
  expect(quarantined(group)).toEqual([follower]);
  expect(group.stations.map(({ node }) => node.isAsleep)).toEqual([true, true, true]);
  expect(group.clock.timerCount).toBe(0);
});

test("JSON.stringify accepts the agreement and the results of a comparison and a rebuild", async () => {
  const { group, follower } = await start();
  const { node } = group.at(follower);
  const views = [
    node.agreement,
    await run(group, node.compareStates()),
    await run(group, node.rebuildState()),
  ];
  expect(JSON.parse(JSON.stringify(views))).toMatchObject([
    { agreedIndex: "3" },
    { majority: ["1", "2", "3"] },
    { comparison: { index: "3" } },
  ]);
});
