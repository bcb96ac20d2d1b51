// Tests how snapshot bodies are chosen, buffered and replaced when damaged, with real snapshot files. A node that has just
// received a snapshot may finish its own at the same position, and the store keeps only one of them.

import { readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { MessageType, type Snapshot } from "../../../../src/gen/eraftpb_pb.js";
import { SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import { newConfState, newMessage, newSnapshot } from "../../../../src/raft/core/messages.js";
import {
  installBody,
  isBootstrap,
  isSamePosition,
  openBody,
  releaseUnlessAccepted,
  restoreFrom,
} from "../../../../src/raft/runtime/snapshots/snapshot-bodies.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { bootstrapMembership, Group, TICK_MS } from "../../../support/node-harness.js";
import { NotebookMachine } from "../../../support/node-machine.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { MEMBERS } from "../../storage/support.js";

const CHUNK_BYTES = 256 * 1024;
const IDS = [1n, 2n, 3n];
const SMALL_LOG = { compaction: { afterEntries: 4, keepEntries: 2 } };
const BODY = Buffer.from("the state as of 66");

async function make(files: SnapshotFiles, index: bigint, body = BODY): Promise<Snapshot> {
  const metadata = {
    $typeName: "eraftpb.SnapshotMetadata",
    index,
    term: 2n,
    confState: newConfState(),
  } as const;
  return files.create(metadata, MEMBERS, (sink) => sink(body));
}

/** Returns a snapshot with this ID and no body. */
function named(snapshotId: string, index: bigint, term = 1n): Snapshot {
  const descriptor = create(SnapshotDescriptorSchema, { snapshotId, membership: bootstrapMembership(IDS) });
  const data = toBinary(SnapshotDescriptorSchema, descriptor);
  return newSnapshot(index, term, newConfState({ voters: [...IDS] }), data);
}

async function received(
  index: bigint,
): Promise<{ readonly files: SnapshotFiles; readonly snapshot: Snapshot }> {
  const snapshot = await make(await SnapshotFiles.open(temporaryFolder()), index);
  const files = await SnapshotFiles.open(temporaryFolder());
  const receiver = await files.receive(fromBinary(SnapshotDescriptorSchema, snapshot.data));
  await receiver.write(0, BODY);
  await receiver.finish();
  await installBody(snapshot, files);
  return { files, snapshot };
}

test("a local snapshot substitutes for a received one at the same position", async () => {
  const { files, snapshot } = await received(66n);
  await make(files, 66n);
  const body = await openBody(snapshot, files);
  expect(Buffer.from(await body.read(0, 100))).toEqual(BODY);
  await body.close();
});

test("a snapshot at another position is no substitute", async () => {
  const { files, snapshot } = await received(66n);
  await make(files, 67n);
  await expect(openBody(snapshot, files)).rejects.toThrow();
});

test.each([
  { options: {}, buffers: 3 },
  { options: { reuseRestoreBuffer: true }, buffers: 1 },
])("a machine with $options is restored from $buffers buffers", async (given) => {
  const body = Buffer.alloc(2 * CHUNK_BYTES + 1, "the state as of 66; ");
  const files = await SnapshotFiles.open(temporaryFolder());
  const snapshot = await make(files, 66n, body);
  const buffers = new Set<ArrayBufferLike>();
  const copies: Buffer[] = [];
  const machine = Object.assign(new NotebookMachine(), {
    ...given.options,
    async restore(appliedIndex: bigint, chunks: AsyncIterable<Uint8Array>) {
      for await (const chunk of chunks) {
        buffers.add(chunk.buffer);
        copies.push(Buffer.from(chunk));
      }
      machine.restoreTo({ appliedIndex, commands: [] });
    },
  });
  await restoreFrom(snapshot, await openBody(snapshot, files), machine);
  expect(Buffer.concat(copies).equals(body)).toBe(true);
  expect(buffers.size).toBe(given.buffers);
});

test.each([
  ["has a wrong first byte", (file: string) => flip(file, 0)],
  ["has a wrong last byte", (file: string, size: number) => flip(file, size - 1)],
  ["is truncated", (file: string, size: number) => truncateSync(file, size - 1)],
  ["is missing", (file: string) => rmSync(file)],
])("a follower catches up from a new snapshot when the leader's file %s", async (_, damage) => {
  // Simulated time races ahead of real file I/O, which must not count as a hang.
  const group = await Group.led(IDS, { ...SMALL_LOG, limits: { hangTimeoutMs: 10_000_000 } });
  const [leader, follower] = [group.at(1n), group.at(2n)];
  const dir = temporaryFolder();
  const files = await SnapshotFiles.open(dir);
  Object.assign(leader.snapshots, {
    latest: () => files.latest(),
    create: files.create.bind(files),
    openRead: files.openRead.bind(files),
  });
  group.network.isolate(follower.id);
  for (let n = 0; n < 20; n += 1) await group.propose(leader.id, `c${n}`);
  const { data } = await leader.node.takeSnapshot();
  const { snapshotId, sizeBytes } = fromBinary(SnapshotDescriptorSchema, data);
  damage(join(dir, `${snapshotId}.snap`), Number(sizeBytes));
  group.network.heal();

  // File I/O takes real time, so the test counts the leader's attempts instead of ticks.
  const attempts = () => leader.events.filter((event) => event.startsWith("send MsgSnapshot to 2")).length;
  const isOver = () => follower.machine.restoredAt.length > 0 || attempts() > 9;
  for (let tick = 0; tick < 20_000 && !isOver(); tick += 1) await group.clock.advance(TICK_MS);
  expect(follower.machine.commands).toEqual(leader.machine.commands);
  expect(attempts()).toBe(2);
  expect(readdirSync(dir), "the damaged one is removed").toHaveLength(1);
  await group.stop();
});

test("the body of a snapshot that arrives too late is released", async () => {
  const group = await Group.led(IDS, SMALL_LOG);
  const [leader, follower] = [group.at(1n), group.at(2n)];
  const released: string[] = [];
  Object.assign(follower.snapshots, { release: (snapshotId: string) => released.push(snapshotId) });
  group.network.isolate(follower.id);
  for (let n = 0; n < 20; n += 1) await group.propose(leader.id, `c${n}`);
  group.network.heal();
  await group.clock.advance(30 * TICK_MS);
  expect(follower.machine.restoredAt).toHaveLength(1);
  expect(released).toEqual([]);
  const snapshot = named("late", 2n);
  const { term } = leader.node.status();
  const message = newMessage(MessageType.MsgSnapshot, follower.id, { from: leader.id, term, snapshot });
  group.network.inboxOf(follower.id).step([message]);
  await group.clock.settle();
  expect(released).toEqual(["late"]);
  await group.stop();
});

test("the body of a snapshot that is not accepted is released, even at the same index", () => {
  const released: string[] = [];
  const store = Object.assign(new MemorySnapshots(), { release: (id: string) => released.push(id) });
  for (const snapshotId of ["accepted", "other"]) {
    const message = newMessage(MessageType.MsgSnapshot, 2n, { snapshot: named(snapshotId, 9n) });
    releaseUnlessAccepted(message, named("accepted", 9n), store);
  }
  expect(released).toEqual(["other"]);
});

test("an empty body is complete on the disk before it is installed", async () => {
  const snapshot = await make(await SnapshotFiles.open(temporaryFolder()), 66n, Buffer.alloc(0));
  const files = await SnapshotFiles.open(temporaryFolder());
  await installBody(snapshot, files);
  expect(files.latest()).toEqual(snapshot);
});

test("a restore waits for a slow state machine, and then closes the body", async () => {
  const steps: string[] = [];
  const machine = new NotebookMachine(undefined, (step) => steps.push(step));
  machine.gate = setImmediate().then(() => setImmediate());
  const close = () => setImmediate().then(() => void steps.push("closed"));
  await restoreFrom(named("", 1n), { sizeBytes: 0, read: async () => new Uint8Array(), close }, machine);
  expect(steps).toEqual(["applied 1", "closed"]);
});

test("a position is an index and a term, and a bootstrap has no body at index 1", () => {
  const others = [named("other", 1n), named("", 2n), named("", 1n, 2n)];
  expect(others.filter((other) => isSamePosition(other, named("", 1n)))).toEqual([named("other", 1n)]);
  expect(others.filter(isBootstrap)).toEqual([named("", 1n, 2n)]);
});

test("offers to a follower that refuses snapshots back off, and resume soon", async () => {
  const group = await Group.led(IDS, SMALL_LOG);
  const [leader, follower] = [group.at(1n), group.at(2n)];
  group.network.isolate(follower.id);
  for (let n = 0; n < 20; n += 1) await group.propose(leader.id, `c${n}`);
  const { snapshots } = follower;
  const receive = snapshots.receive.bind(snapshots);
  let refusals = 0;
  snapshots.receive = async () => {
    refusals += 1;
    throw new Error("no space");
  };
  group.network.heal();
  await group.clock.advance(1_000);
  expect(refusals).toBeGreaterThanOrEqual(3);
  await group.clock.advance(14_000);
  expect(refusals).toBeLessThanOrEqual(12);
  snapshots.receive = receive;
  await group.clock.advance(5_500);
  expect(follower.machine.commands).toEqual(leader.machine.commands);
  await group.stop();
});

function flip(file: string, at: number): void {
  const bytes = readFileSync(file);
  bytes[at] = (bytes[at] ?? 0) ^ 1;
  writeFileSync(file, bytes);
}
