// Tests several snapshots in one store. Transfers resume independently, installing an older snapshot keeps a newer one, and
// obsolete snapshots are removed once they have no readers.

import { existsSync, readdirSync, renameSync, truncateSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { create, fromBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { type Snapshot, SnapshotMetadataSchema } from "../../../../src/gen/eraftpb_pb.js";
import { type SnapshotDescriptor, SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import { SnapshotFiles, SnapshotNotFound } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { beforeFileOperations } from "../../../support/failing-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { MEMBERS, quiet } from "../support.js";

const BODY_BYTES = 10_000;

interface Sent {
  readonly snapshot: Snapshot;
  readonly descriptor: SnapshotDescriptor;
  readonly body: Buffer;
}

async function make(files: SnapshotFiles, index: bigint): Promise<Sent> {
  const body = Buffer.alloc(BODY_BYTES, `the state at ${index} `);
  const metadata = create(SnapshotMetadataSchema, { index, term: 2n });
  const snapshot = await files.create(metadata, MEMBERS, (sink) => sink(body));
  return { snapshot, descriptor: fromBinary(SnapshotDescriptorSchema, snapshot.data), body };
}

/** Returns two snapshots of the same size from another node. */
async function sentSnapshots(): Promise<readonly [Sent, Sent]> {
  const sender = await SnapshotFiles.open(temporaryFolder());
  return [await make(sender, 10n), await make(sender, 20n)];
}

async function receive(files: SnapshotFiles, { descriptor, body }: Sent, end = BODY_BYTES): Promise<void> {
  const receiver = await files.receive(descriptor);
  await receiver.write(receiver.receivedBytes, body.subarray(receiver.receivedBytes, end));
  await (end === BODY_BYTES ? receiver.finish() : receiver.suspend());
}

test("a transfer resumes with its own checksum after another transfer", async () => {
  const [first, second] = await sentSnapshots();
  const files = await SnapshotFiles.open(temporaryFolder());
  await receive(files, first, 7_000);
  await receive(files, second, 7_000);
  await receive(files, first);
  await files.install(first.snapshot);
  expect(files.latest()).toEqual(first.snapshot);
});

test.each([1, 2])("installing %d of two received snapshots leaves only the newest", async (installed) => {
  const sent = await sentSnapshots();
  const dir = temporaryFolder();
  const files = await SnapshotFiles.open(dir);
  for (const each of sent) await receive(files, each);
  for (const { snapshot } of sent.slice(-installed)) {
    await files.install(snapshot);
    expect(files.latest()).toEqual(snapshot);
  }
  expect(readdirSync(dir)).toEqual([`${sent[1].descriptor.snapshotId}.snap`]);
});

test("a pending snapshot survives installing one received before a restart", async () => {
  const [first, second] = await sentSnapshots();
  const dir = temporaryFolder();
  await receive(await SnapshotFiles.open(dir), first);
  const files = await SnapshotFiles.open(dir);
  await receive(files, second);
  for (const { snapshot } of [first, second]) await files.install(snapshot);
  expect(files.latest()).toEqual(second.snapshot);
});

test("an old snapshot is kept while it is opened, and not found while it is removed", async () => {
  const files = await SnapshotFiles.open(temporaryFolder());
  const { descriptor, body } = await make(files, 10n);
  const open = () => files.openRead(descriptor.snapshotId);
  let newer: Promise<Sent> | undefined;
  const reader = await beforeFileOperations(open, () => {
    if (newer !== undefined) return undefined;
    newer = nextTurn().then(() => make(files, 20n));
    return newer.then(() => {});
  });
  expect(body.equals(await reader.read(0, BODY_BYTES))).toBe(true);
  expect((await files.receive(descriptor)).receivedBytes).toBe(BODY_BYTES);
  const late: Promise<unknown>[] = [];
  await beforeFileOperations(
    () => reader.close(),
    (name) => void (name === "rm" && late.push(open().catch((error: unknown) => error))),
  );
  expect(await Promise.all(late)).toEqual([expect.any(SnapshotNotFound)]);
});

test("creating a snapshot is not disturbed by other snapshots made or received", async () => {
  const [first, second] = await sentSnapshots();
  const files = await SnapshotFiles.open(temporaryFolder());
  const metadata = create(SnapshotMetadataSchema, { index: 30n, term: 2n });
  const snapshot = await files.create(metadata, MEMBERS, async (sink) => {
    await sink(first.body);
    await make(files, 10n);
    await receive(files, second);
    await files.install(second.snapshot);
    await sink(second.body);
  });
  expect(files.latest()).toEqual(snapshot);
  const reader = await files.openRead(fromBinary(SnapshotDescriptorSchema, snapshot.data).snapshotId);
  const body = await reader.read(0, 2 * BODY_BYTES);
  await reader.close();
  expect(Buffer.concat([first.body, second.body]).equals(body)).toBe(true);
});

test("a snapshot at the same index replaces the previous one", async () => {
  const dir = temporaryFolder();
  const files = await SnapshotFiles.open(dir);
  await make(files, 10n);
  const { snapshot, descriptor } = await make(files, 10n);
  expect(files.latest()).toEqual(snapshot);
  expect(readdirSync(dir)).toEqual([`${descriptor.snapshotId}.snap`]);
  expect(descriptor.snapshotId, "begins with term and index").toMatch(/^2-10-[0-9a-f]{16}$/);
});

test("a snapshot file with the wrong name is rejected", async () => {
  const dir = temporaryFolder();
  const { descriptor } = await make(await SnapshotFiles.open(dir), 10n);
  const file = join(dir, "2-10-another.snap");
  renameSync(join(dir, `${descriptor.snapshotId}.snap`), file);
  await expect(SnapshotFiles.open(dir)).rejects.toMatchObject({ code: "incomplete", file });
});

test("an obsolete snapshot is removed only after its reader closes", async () => {
  const dir = temporaryFolder();
  const files = await SnapshotFiles.open(dir);
  const { snapshot, descriptor, body } = await make(files, 10n);
  await files.removeBefore(10n);
  expect(files.latest()).toEqual(snapshot);
  const reader = await files.openRead(descriptor.snapshotId);
  await files.removeBefore(11n);
  expect(files.latest()).toBeUndefined();
  expect(body.equals(await reader.read(0, BODY_BYTES))).toBe(true);
  await reader.close();
  expect(readdirSync(dir)).toEqual([]);
});

test("a damaged snapshot is not offered again when an older one is damaged too", async () => {
  const dir = temporaryFolder();
  const files = await SnapshotFiles.open(dir);
  const older = await make(files, 10n);
  const readers = [await files.openRead(older.descriptor.snapshotId)];
  const newest = await make(files, 20n);
  readers.unshift(await files.openRead(newest.descriptor.snapshotId));
  for (const { descriptor } of [older, newest]) truncateSync(join(dir, `${descriptor.snapshotId}.snap`), 1);
  for (const reader of readers) {
    await expect(reader.read(0, BODY_BYTES)).rejects.toMatchObject({ code: "incomplete" });
    expect(files.latest()).toBeUndefined();
  }
  for (const reader of readers) await reader.close();
  await files.removeBefore(21n);
  expect(readdirSync(dir), "once the log has passed them").toEqual([]);
});

test("create() waits until older snapshots are removed, even by another caller", async () => {
  const dir = temporaryFolder();
  const files = await SnapshotFiles.open(dir);
  const oldest = await make(files, 10n);
  const reader = await files.openRead(oldest.descriptor.snapshotId);
  await make(files, 20n);
  let [begin, go] = [(): void => {}, (): void => {}];
  const hasStarted = new Promise<void>((resolve) => {
    begin = resolve;
  });
  const resumed = new Promise<void>((resolve) => {
    go = resolve;
  });
  let removals = 0;
  await beforeFileOperations(
    async () => {
      const closed = reader.close();
      await hasStarted;
      const left = make(files, 30n).then(({ descriptor }) => [descriptor.snapshotId, readdirSync(dir)]);
      // From here on, create() only cleans up.
      await expect.poll(() => files.latest()?.metadata?.index, { interval: 1 }).toBe(30n);
      await quiet();
      go();
      const [newest, names] = await left;
      expect(names).toEqual([`${newest}.snap`]);
      await closed;
    },
    (name) => {
      if (name === "rm") removals += 1;
      if (name !== "rm" || removals > 1) return undefined;
      begin();
      return resumed;
    },
  );
});

test("createFolderLater defers the folder until the first snapshot", async () => {
  const [first] = await sentSnapshots();
  for (const begin of [
    (files: SnapshotFiles) => make(files, 10n),
    (files: SnapshotFiles) => receive(files, first).then(() => files.install(first.snapshot)),
  ]) {
    const dir = join(temporaryFolder(), "groups", "7");
    const files = await SnapshotFiles.open(dir, { createFolderLater: true });
    expect(files.latest()).toBeUndefined();
    await files.removeBefore(10n);
    expect(existsSync(dir)).toBe(false);
    await begin(files);
    const again = await SnapshotFiles.open(dir, { createFolderLater: true });
    expect(again.latest()).toEqual(files.latest());
    expect(again.latest()?.metadata?.index).toBe(10n);
  }
});

test("the folder is created on open by default", async () => {
  const dir = join(temporaryFolder(), "groups", "7");
  await SnapshotFiles.open(dir);
  expect(readdirSync(dir)).toEqual([]);
});
