// Tests nodes that run but cannot serve, because their state machine hangs or their state is lost. Uses real nodes on in-memory
// ports.

import { expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type { Cancel } from "../../../../src/util/clock.js";
import { gate } from "../../../support/gate.js";
import { codeOf, ELECTION_MS, type Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import { bytesOf, NotebookMachine } from "../../../support/node-machine.js";
import { holdMachine, settledGroup } from "../support.js";

const HANG_MS = 1_000;
const OPTIONS = { limits: { hangTimeoutMs: HANG_MS }, compaction: { afterEntries: 4, keepEntries: 1 } };

const ignore = (): void => {};

function hangApply(station: Station): Cancel {
  const release = holdMachine(station);
  station.node.propose(bytesOf("stuck")).catch(ignore);
  return release;
}

function hangSnapshot(step: "pin" | "write"): (station: Station) => Cancel {
  return ({ machine, node }) => {
    const { open: release, opened } = gate();
    const snapshot = machine.snapshot.bind(machine);
    machine.snapshot = async () => {
      if (step === "pin") await opened;
      const pinned = await snapshot();
      return { ...pinned, write: (sink) => opened.then(() => pinned.write(sink)) };
    };
    node.takeSnapshot().catch(ignore);
    return release;
  };
}

function hangSnapshotStore({ snapshots, node }: Station): Cancel {
  const { open: release, opened } = gate();
  const create = snapshots.create.bind(snapshots);
  snapshots.create = (metadata, membership, write) =>
    create(metadata, membership, (sink) => write((chunk) => opened.then(() => sink(chunk))));
  node.takeSnapshot().catch(ignore);
  return release;
}

async function writeSome(group: Group, leader: Station): Promise<void> {
  for (let n = 0; n < 10; n += 1) await group.propose(leader.id, `c${n}`);
}

function loseState(group: Group, { id }: Station): Promise<Station> {
  return group.restart({ ...group.crash(id), machine: new NotebookMachine() });
}

test.each([
  { operation: "apply", hang: hangApply, kind: "applyHangs", afterMs: HANG_MS },
  { operation: "snapshot", hang: hangSnapshot("pin"), kind: "snapshotHangs", afterMs: HANG_MS },
  { operation: "snapshot store", hang: hangSnapshotStore, kind: "snapshotHangs", afterMs: 6 * HANG_MS },
])("a leader whose $operation hangs reports it and transfers leadership", async ({ hang, kind, afterMs }) => {
  const { group, leader } = await settledGroup(OPTIONS);
  const release = hang(leader);
  await group.clock.advance(afterMs - TICK_MS);
  expect(leader.node.status()).toMatchObject({ role: "leader", impairment: undefined });
  await group.clock.advance(2 * TICK_MS);
  expect(leader.node.status()).toMatchObject({ role: "follower", impairment: { kind } });
  expect(await group.propose((await group.elect()).id, "next")).toContain("next");
  release();
  await group.clock.advance(2 * TICK_MS);
  expect([leader.node.impairment, leader.machine.commands.at(-1)]).toEqual([undefined, "next"]);
  await group.stop();
});

test("a leader whose snapshot passes no chunk reports that, but leads for as long as a copy may take", async () => {
  const hangTimeoutMs = 100;
  const { group, leader } = await settledGroup({ limits: { hangTimeoutMs } });
  const release = hangSnapshot("write")(leader);
  await group.clock.advance(720 * hangTimeoutMs - TICK_MS);
  const snapshotFailure = expect.stringContaining("passed no chunk");
  expect(leader.node.status()).toMatchObject({ role: "leader", impairment: undefined, snapshotFailure });
  await group.clock.advance(2 * TICK_MS);
  expect(leader.node.status()).toMatchObject({ role: "follower", impairment: { kind: "snapshotHangs" } });
  release();
  await group.clock.advance(2 * TICK_MS);
  expect([leader.node.impairment, leader.node.snapshotFailure]).toEqual([undefined, undefined]);
  await group.stop();
});

test("a command that hangs on every node does not move leadership", async () => {
  const { group, leader, follower, other } = await settledGroup(OPTIONS);
  const { term } = leader.node;
  const releases = [holdMachine(follower), holdMachine(other), hangApply(leader)];
  await group.clock.advance(3 * HANG_MS);
  expect(group.stations.map(({ node }) => [node.term, node.impairment?.kind])).toEqual(
    Array(3).fill([term, "applyHangs"]),
  );
  for (const release of releases) release();
  await group.stop();
});

test("an apply call hangs only once it stops making progress", async () => {
  const { group, leader } = await settledGroup(OPTIONS);
  const machine = Object.assign(leader.machine, { applyProgress: 0 });
  const release = hangApply(leader);
  for (; machine.applyProgress < 10; machine.applyProgress += 1) await group.clock.advance(HANG_MS / 4);
  expect(leader.node.status()).toMatchObject({ role: "leader", impairment: undefined });
  await group.clock.advance(HANG_MS + 2 * TICK_MS);
  expect(leader.node.impairment?.kind).toBe("applyHangs");
  release();
  await group.stop();
});

test("a pause of the whole process does not count as a hang", async () => {
  const { group, leader } = await settledGroup(OPTIONS);
  const release = hangApply(leader);
  await group.clock.settle();
  await group.clock.stall(10 * HANG_MS);
  await group.clock.advance(TICK_MS);
  expect(leader.node.status()).toMatchObject({ role: "leader", impairment: undefined });
  release();
  await group.stop();
});

test("a follower whose restore hangs reports it", async () => {
  const { group, leader, follower } = await settledGroup(OPTIONS);
  group.network.isolate(follower.id);
  await writeSome(group, leader);
  const release = holdMachine(follower);
  group.network.heal();
  await group.clock.advance(7 * HANG_MS);
  expect(follower.node.impairment?.kind).toBe("restoreHangs");
  release();
  await group.clock.advance(TICK_MS);
  expect(follower.node.impairment).toBeUndefined();
  await group.stop();
});

test.each(["leader", "follower"] as const)(
  "a %s that lost its state fetches it automatically",
  async (role) => {
    const { group, ...stations } = await settledGroup(OPTIONS);
    await writeSome(group, stations.leader);
    const { open: deliver, opened } = gate();
    stations[role].snapshots.gate = opened;
    const lost = await loseState(group, stations[role]);
    const leader = await group.elect();
    await group.propose(leader.id, "meanwhile");
    expect([lost.node.impairment?.kind, lost.machine.commands]).toEqual(["stateLost", []]);
    expect(await codeOf(lost.node.takeSnapshot())).toBe("readDropped");
    deliver();
    await group.clock.advance(ELECTION_MS);
    expect([lost.node.impairment, lost.machine.commands]).toEqual([undefined, leader.machine.commands]);
    await group.stop();
  },
);

test("a node that lost its state asks the next leader again", async () => {
  const { group, leader, follower, other } = await settledGroup(OPTIONS);
  await writeSome(group, leader);
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgSnapshot;
  const lost = await loseState(group, follower);
  await group.clock.advance(3 * TICK_MS);
  group.crash(leader.id);
  group.network.heal();
  await group.clock.advance(4 * ELECTION_MS);
  expect([other.node.isLeader, lost.machine.commands]).toEqual([true, leader.machine.commands]);
  await group.stop();
});

test("a node that lost its state but has the longest log leads until a peer catches up", async () => {
  const { group, leader, follower, other } = await settledGroup(OPTIONS);
  await writeSome(group, leader);
  await group.settled(follower.node.compact());
  group.network.isolate(other.id);
  follower.machine.lazy = true;
  await group.propose(leader.id, "last");
  group.crash(leader.id);
  const lost = await loseState(group, follower);
  group.network.heal();
  await group.clock.advance(8 * ELECTION_MS);
  expect([other.node.isLeader, lost.machine.commands]).toEqual([true, leader.machine.commands]);
  await group.stop();
});
