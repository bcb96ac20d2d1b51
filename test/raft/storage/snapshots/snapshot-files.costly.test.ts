// Tests snapshot bodies on disk. A final name always means a complete, intact file, interrupted transfers resume, old bodies are
// removed once they have no readers, and no input from another node can escape the folder.

import { readdirSync, readFileSync, rmSync, symlinkSync, utimesSync, writeFileSync } from "node:fs";
import { open, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { clone, create, fromBinary } from "@bufbuild/protobuf";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { type Snapshot, type SnapshotMetadata, SnapshotSchema } from "../../../../src/gen/eraftpb_pb.js";
import { type SnapshotDescriptor, SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import { newConfState, newSnapshot } from "../../../../src/raft/core/messages.js";
import type { SnapshotReader, SnapshotReceiver } from "../../../../src/raft/runtime/ports/snapshot-store.js";
import { writeUnlessFull } from "../../../../src/raft/storage/snapshots/snapshot-file.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { crc32ByTable } from "../../../../src/util/crc32.js";
import { collectionsDuring, PACES_COLLECTIONS } from "../../../support/collections.js";
import { addDesktopFiles } from "../../../support/desktop-files.js";
import { beforeFileOperations } from "../../../support/failing-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { MEMBERS } from "../support.js";

const CHUNK = 64 * 1024;

describe("creating a snapshot", () => {
  test("records size, checksum and membership, and survives a restart", async () => {
    const dir = temporaryFolder();
    const files = await SnapshotFiles.open(dir);
    expect(files.latest()).toBeUndefined();
    const body = bytes(300_000, 1);
    const snapshot = await make(files, 10n, body);
    const descriptor = describeOf(snapshot);
    expect(descriptor.sizeBytes).toBe(300_000n);
    expect(descriptor.crc32).toBe(crc32ByTable(body));
    expect(descriptor.membership).toEqual(MEMBERS);
    expect(files.latest()).toEqual(snapshot);
    const again = await SnapshotFiles.open(dir);
    expect(again.latest()).toEqual(snapshot);
    expectBytes(await readAll(later(await again.openRead(descriptor.snapshotId))), body);
  });

  test("flushes a large body as it grows, so that it does not stall the log's flush", async () => {
    const handle = await open(join(temporaryFolder(), "body"), "w");
    onTestFinished(() => handle.close());
    const flush = vi.spyOn(handle, "datasync");
    const chunk = bytes(1024 * 1024, 1);
    for (let mib = 0; mib < 33; mib += 1) {
      await writeUnlessFull(handle, "body", chunk, mib * chunk.length);
    }
    expect(flush).toHaveBeenCalledTimes(2);
  });

  test.runIf(PACES_COLLECTIONS)("causes frequent garbage collections, as does reading it", async () => {
    const files = await SnapshotFiles.open(temporaryFolder());
    const chunk = new Uint8Array(1024 * 1024);
    const chunks = 80;
    const create = () =>
      files.create(metadata(10n), MEMBERS, async (sink) => {
        for (let nth = 0; nth < chunks; nth += 1) await sink(chunk);
      });
    expect(await collectionsDuring(create)).toBeGreaterThan(8);
    const reader = later(await files.openRead(describeOf(files.latest() ?? expect.fail()).snapshotId));
    const read = async () => {
      for (let nth = 0; nth < chunks; nth += 1) await reader.read(nth * chunk.length, chunk.length);
    };
    expect(await collectionsDuring(read)).toBeGreaterThan(8);
  });

  test("is found again among the files of a desktop", async () => {
    const dir = temporaryFolder();
    const snapshot = await make(await SnapshotFiles.open(dir), 10n, bytes(10, 1));
    addDesktopFiles(dir);
    expect((await SnapshotFiles.open(dir)).latest()).toEqual(snapshot);
  });

  test("accepts an empty body", async () => {
    const files = await SnapshotFiles.open(temporaryFolder());
    const { snapshotId } = describeOf(await make(files, 10n, bytes(0, 1)));
    expectBytes(await readAll(later(await files.openRead(snapshotId))), bytes(0, 1));
  });

  test("leaves no files when it fails halfway", async () => {
    const dir = temporaryFolder();
    const files = await SnapshotFiles.open(dir);
    const broken = files.create(metadata(10n), MEMBERS, async (sink) => {
      await sink(bytes(1000, 1));
      throw new Error("the state machine failed");
    });
    await expect(broken).rejects.toThrow("the state machine failed");
    expect(files.latest()).toBeUndefined();
    expect(readdirSync(dir)).toEqual([]);
  });

  test("waits for in-flight chunks when it fails", async () => {
    const dir = temporaryFolder();
    const files = await SnapshotFiles.open(dir, { maxBytes: 1000 });
    const broken = files.create(metadata(10n), MEMBERS, async (sink) => {
      void sink(bytes(1000, 1));
      void sink(bytes(1, 1));
      throw new Error("the state machine failed");
    });
    await expect(broken).rejects.toMatchObject({ code: "tooLarge" });
    expect(readdirSync(dir)).toEqual([]);
  });

  test("rejects a string in place of bytes", async () => {
    const dir = temporaryFolder();
    const files = await SnapshotFiles.open(dir);
    const broken = files.create(metadata(10n), MEMBERS, async (sink) => {
      for (const row of ["one", "two"]) await Reflect.apply(sink, undefined, [row]);
    });
    await expect(broken).rejects.toThrow("Buffer.from(text)");
    expect(files.latest()).toBeUndefined();
    expect(readdirSync(dir)).toEqual([]);
  });

  test("rejects a body over the size limit", async () => {
    const dir = temporaryFolder();
    const files = await SnapshotFiles.open(dir, { maxBytes: 1000 });
    await expect(make(files, 10n, bytes(1001, 1))).rejects.toMatchObject({ code: "tooLarge" });
    expect(readdirSync(dir)).toEqual([]);
    await make(files, 10n, bytes(1000, 1));
  });

  test("writes chunks in order, even if the caller does not await them", async () => {
    const files = await SnapshotFiles.open(temporaryFolder());
    const chunks = Array.from({ length: 20 }, (_, at) => bytes(1 + at * 100, at));
    const snapshot = await files.create(metadata(3n), MEMBERS, async (sink) => {
      await Promise.all(chunks.map((chunk) => sink(chunk)));
    });
    const reader = later(await files.openRead(describeOf(snapshot).snapshotId));
    expect(Buffer.concat(chunks).equals(await readAll(reader))).toBe(true);
  });
});

describe("a disk that fills up", () => {
  const KEEP = 1_000_000;

  test("a body that does not fit is rejected before any write", async () => {
    const dir = temporaryFolder();
    const disk = { free: KEEP + 149_999 };
    const files = await SnapshotFiles.open(dir, { keepFreeBytes: KEEP, freeBytes: async () => disk.free });
    const { snapshot, body, receiver } = await transfer();
    const descriptor = describeOf(snapshot);
    await expect(files.receive(descriptor)).rejects.toMatchObject({
      code: "noSpace",
      message: expect.stringContaining(`${KEEP + 149_999} bytes left, and ${KEEP + 150_000} are needed`),
    });
    expect(readdirSync(dir)).toEqual([]);
    await receiver.suspend();
    disk.free += 1;
    const started = later(await files.receive(descriptor));
    await started.write(0, body.subarray(0, 100_000));
    await started.suspend();
    // Bytes already received need no more space.
    disk.free = KEEP + 50_000;
    const resumed = later(await files.receive(descriptor));
    expect(resumed.receivedBytes).toBe(100_000);
    await send(resumed, body);
    await resumed.finish();
    await files.install(snapshot);
    expectBytes(await readAll(later(await files.openRead(descriptor.snapshotId))), body);
  });

  test("a body is rejected if there is no space to restore its state", async () => {
    const dir = temporaryFolder();
    const disk = { free: KEEP + 299_999 };
    const freeBytes = async () => disk.free;
    const options = { keepFreeBytes: KEEP, freeBytes, isStateOnDisk: () => true };
    const files = await SnapshotFiles.open(dir, options);
    const { snapshot, body, receiver } = await transfer();
    await receiver.suspend();
    const descriptor = describeOf(snapshot);
    await expect(files.receive(descriptor)).rejects.toMatchObject({ code: "noSpace" });
    disk.free += 1;
    const taken = later(await files.receive(descriptor));
    await send(taken, body);
    await taken.finish();
    // The sender missed the response and offers it again. The body's own reservation does not count against it.
    disk.free = KEEP + 150_000;
    const offered = later(await files.receive(descriptor));
    await offered.finish();
    // After a restart it is offered again, and the space may be gone.
    const restarted = await SnapshotFiles.open(dir, options);
    disk.free = KEEP + 149_999;
    await expect(restarted.receive(descriptor)).rejects.toMatchObject({ code: "noSpace" });
    disk.free += 1;
    await restarted.receive(descriptor);
    await restarted.install(snapshot);
    expect(restarted.latest()).toEqual(snapshot);
  });

  test("creating a snapshot fails if space runs out before or during the write", async () => {
    const dir = temporaryFolder();
    const disk = { free: KEEP - 1 };
    const files = await SnapshotFiles.open(dir, { keepFreeBytes: KEEP, freeBytes: async () => disk.free });
    await expect(make(files, 10n, bytes(1000, 1))).rejects.toMatchObject({ code: "noSpace" });
    disk.free = KEEP;
    const before = await make(files, 10n, bytes(1000, 1));
    const growing = files.create(metadata(20n), MEMBERS, async (sink) => {
      const piece = bytes(1024 * 1024, 1);
      for (let at = 0; at < 32; at += 1) {
        if (at === 8) disk.free = KEEP - 1;
        await sink(piece);
      }
    });
    await expect(growing).rejects.toMatchObject({ code: "noSpace" });
    expect(files.latest()).toEqual(before);
    expect(readdirSync(dir)).toEqual([`${describeOf(before).snapshotId}.snap`]);
  });

  test.skipIf(process.platform !== "linux")(
    "ENOSPC fails a write with noSpace and the file's name",
    async () => {
      const { files, snapshot, body, receiver } = await transfer();
      await receiver.suspend();
      const { snapshotId } = describeOf(snapshot);
      const part = join(files.dir, `${snapshotId}.part`);
      rmSync(part);
      symlinkSync("/dev/full", part);
      const full = later(await files.receive(describeOf(snapshot)));
      await expect(full.write(0, body.subarray(0, 1000))).rejects.toMatchObject({
        code: "noSpace",
        file: part,
        message: expect.stringContaining("ENOSPC"),
      });
      expect(full.receivedBytes).toBe(0);
    },
  );
});

describe("receiving a snapshot", () => {
  test("resumes where it stopped, even after a restart", async () => {
    const { files, receiver, snapshot, body } = await transfer();
    await receiver.write(0, body.subarray(0, 70_000));
    await receiver.suspend();
    const second = later(await files.receive(describeOf(snapshot)));
    expect(second.receivedBytes).toBe(70_000);
    await second.write(70_000, body.subarray(70_000, 90_000));
    await second.suspend();
    const restarted = await SnapshotFiles.open(files.dir);
    const third = later(await restarted.receive(describeOf(snapshot)));
    expect(third.receivedBytes).toBe(90_000);
    await send(third, body);
    await third.finish();
    await restarted.install(snapshot);
    expectBytes(await readAll(later(await restarted.openRead(describeOf(snapshot).snapshotId))), body);
  });

  test.each([
    ["is missing", 0],
    ["was truncated", 40_000],
    ["has a part of the next chunk", 80_000],
  ])("resumes from the stored bytes when the partial file %s", async (_, storedBytes) => {
    const { files, receiver, snapshot, body } = await transfer();
    await receiver.write(0, body.subarray(0, 70_000));
    await receiver.suspend();
    const part = join(files.dir, `${describeOf(snapshot).snapshotId}.part`);
    if (storedBytes === 0) rmSync(part);
    else writeFileSync(part, body.subarray(0, storedBytes));
    const next = later(await files.receive(describeOf(snapshot)));
    expect(next.receivedBytes).toBe(storedBytes);
    await send(next, body);
    await next.finish();
    await files.install(snapshot);
  });

  test("rejects out-of-order chunks and excess bytes", async () => {
    const { receiver, body } = await transfer();
    await receiver.write(0, body.subarray(0, 1000));
    await expect(receiver.write(999, body.subarray(999, 2000))).rejects.toMatchObject({ code: "incomplete" });
    await expect(receiver.write(2000, body.subarray(2000, 3000))).rejects.toMatchObject({
      code: "incomplete",
    });
    await expect(receiver.write(1000, bytes(body.length, 9))).rejects.toMatchObject({ code: "tooLarge" });
    expect(receiver.receivedBytes).toBe(1000);
    await send(receiver, body);
    await receiver.finish();
  });

  test("discards a body whose checksum does not match", async () => {
    const { files, receiver, snapshot, body } = await transfer();
    await send(receiver, bytes(body.length, 77));
    await expect(receiver.finish()).rejects.toMatchObject({ code: "checksum" });
    expect(readdirSync(files.dir)).toEqual([]);
    expect(later(await files.receive(describeOf(snapshot))).receivedBytes).toBe(0);
  });

  test("discards a body that is finished too early", async () => {
    const { files, receiver, body } = await transfer();
    await receiver.write(0, body.subarray(0, 1000));
    await expect(receiver.finish()).rejects.toMatchObject({ code: "incomplete" });
    expect(readdirSync(files.dir)).toEqual([]);
  });

  test("a new attempt supersedes the earlier ones", async () => {
    const { files, receiver, snapshot, body } = await transfer();
    await receiver.write(0, body.subarray(0, 1000));
    const [second, third] = await Promise.all([
      files.receive(describeOf(snapshot)),
      files.receive(describeOf(snapshot)),
    ]);
    await expect(receiver.write(1000, body.subarray(1000, 2000))).rejects.toMatchObject({
      code: "superseded",
    });
    await expect(second.write(1000, body.subarray(1000, 2000))).rejects.toMatchObject({ code: "superseded" });
    expect(third.receivedBytes).toBe(1000);
    await send(third, body);
    await third.finish();
    await receiver.suspend();
    await files.install(snapshot);
  });

  test("needs no bytes for a body that is already stored", async () => {
    const { files, receiver, snapshot, body } = await transfer();
    await send(receiver, body);
    await receiver.finish();
    for (const state of ["received", "installed"]) {
      const again = later(await files.receive(describeOf(snapshot)));
      expect(again.receivedBytes, state).toBe(body.length);
      await again.finish();
      await files.install(snapshot);
    }
  });

  test("does not restart a transfer that is finishing", async () => {
    for (let turns = 0; turns < 600; turns += 20) {
      const { files, receiver, snapshot, body } = await transfer();
      await send(receiver, body);
      const finished = receiver.finish();
      for (let turn = 0; turn < turns; turn += 1) await nextTurn();
      const again = later(await files.receive(describeOf(snapshot)));
      expect(again.receivedBytes, `after ${turns} turns`).toBe(body.length);
      await again.finish();
      await finished;
      await files.install(snapshot);
    }
  });

  test("rejects invalid IDs and bodies over the size limit", async () => {
    const files = await SnapshotFiles.open(temporaryFolder(), { maxBytes: 1000 });
    for (const snapshotId of ["../escape", "a/b", "", ".hidden", "x".repeat(129), "nul\0", "a.snap"]) {
      const descriptor = create(SnapshotDescriptorSchema, { snapshotId, sizeBytes: 10n });
      await expect(files.receive(descriptor), snapshotId).rejects.toThrow("is not a snapshot id");
    }
    const snapshotId = "x".repeat(128);
    for (const sizeBytes of [1001n, 2n ** 63n]) {
      const large = create(SnapshotDescriptorSchema, { snapshotId, sizeBytes });
      await expect(files.receive(large)).rejects.toMatchObject({ code: "tooLarge" });
    }
    later(await files.receive(create(SnapshotDescriptorSchema, { snapshotId, sizeBytes: 1000n })));
  });

  test("keeps only the newest few abandoned bodies", async () => {
    const dir = temporaryFolder();
    const files = await SnapshotFiles.open(dir);
    for (let at = 0; at < 6; at += 1) {
      const descriptor = create(SnapshotDescriptorSchema, { snapshotId: `s${at}`, sizeBytes: 100n });
      const receiver = later(await files.receive(descriptor));
      await receiver.write(0, bytes(10, at));
      await receiver.suspend();
      utimesSync(join(dir, `s${at}.part`), 1_000 + at, 1_000 + at);
    }
    expect(readdirSync(dir).toSorted()).toEqual(["s3.part", "s4.part", "s5.part"]);
  });

  test("rejects installing a snapshot that was not received", async () => {
    const { files, snapshot } = await transfer();
    await expect(files.install(snapshot)).rejects.toMatchObject({ name: "SnapshotNotFound" });
  });
});

describe("crashes and disk faults", () => {
  test("files that cannot be deleted do no harm and are removed later", async () => {
    const { files, receiver, snapshot, body } = await transfer();
    await receiver.suspend();
    const { dir } = files;
    for (const name of ["1-1-00.tmp", "1-1-01.part"]) await writeFile(join(dir, name), "half a body");
    const busy = await SnapshotFiles.open(dir);
    const work = async (): Promise<void> => {
      const old = describeOf(await make(busy, 10n, bytes(10, 1)));
      const reader = later(await busy.openRead(old.snapshotId));
      await make(busy, 20n, bytes(10, 2));
      await reader.close();
      const again = later(await busy.receive(describeOf(snapshot)));
      await send(again, body);
      await again.finish();
      await busy.install(snapshot);
    };
    await beforeFileOperations(work, (name) =>
      name === "rm" ? Promise.reject(new Error("EBUSY: the file is in use")) : undefined,
    );
    expect(busy.latest()).toEqual(snapshot);
    expect(readdirSync(dir).filter((name) => name.endsWith(".snap"))).toHaveLength(3);
    await make(busy, 40n, bytes(10, 4));
    expect(readdirSync(dir).filter((name) => name.endsWith(".snap"))).toHaveLength(1);
    const { snapshotId } = describeOf(await make(await SnapshotFiles.open(dir), 50n, bytes(10, 5)));
    expect(readdirSync(dir)).toEqual([`${snapshotId}.snap`]);
  });

  test("a snapshot is still offered after opening it fails with EMFILE", async () => {
    const dir = temporaryFolder();
    const files = await SnapshotFiles.open(dir);
    const snapshot = await make(files, 10n, bytes(10, 1));
    const tooMany = Object.assign(new Error("too many open files"), { code: "EMFILE" });
    const opening = beforeFileOperations(
      () => files.openRead(describeOf(snapshot).snapshotId),
      (name) => (name === "open" ? Promise.reject(tooMany) : undefined),
    );
    await expect(opening).rejects.toThrow(tooMany);
    expect(files.latest()).toEqual(snapshot);
    // The failed open left no reader behind.
    const { snapshotId } = describeOf(await make(files, 20n, bytes(10, 2)));
    expect(readdirSync(dir)).toEqual([`${snapshotId}.snap`]);
  });

  test("a transfer fails if its partial file cannot be opened, and resumes later", async () => {
    const { files, receiver, snapshot, body } = await transfer();
    await receiver.write(0, body.subarray(0, 10));
    await receiver.suspend();
    const failures = [Object.assign(new Error("permission denied"), { code: "EACCES" })];
    const receiving = beforeFileOperations(
      () => files.receive(describeOf(snapshot)),
      (name) => (name === "open" && failures.length > 0 ? Promise.reject(failures.pop()) : undefined),
    );
    await expect(receiving).rejects.toThrow("permission denied");
    expect(later(await files.receive(describeOf(snapshot))).receivedBytes).toBe(10);
  });

  test.each(["gone", "cut", "changed"])("a snapshot whose file is %s can be received again", async (how) => {
    const { files, receiver, snapshot, body } = await transfer();
    const descriptor = describeOf(snapshot);
    const arrive = async (by: SnapshotReceiver): Promise<void> => {
      await send(by, body);
      await by.finish();
      await files.install(clone(SnapshotSchema, snapshot));
    };
    const read = async () => readAll(later(await files.openRead(descriptor.snapshotId)));
    await arrive(receiver);
    const file = join(files.dir, `${descriptor.snapshotId}.snap`);
    if (how === "gone") rmSync(file);
    else writeFileSync(file, how === "cut" ? body.subarray(1) : bytes(body.length, 77));
    await expect(read()).rejects.toThrow();
    expect(files.latest(), "the damaged snapshot is no longer offered").toBeUndefined();
    const again = later(await files.receive(descriptor));
    expect(again.receivedBytes).toBe(0);
    await arrive(again);
    expectBytes(await read(), body);
    expect(files.latest()).toEqual(snapshot);
  });

  test("tolerates a file that disappears during cleanup", async () => {
    const dir = temporaryFolder();
    const files = await SnapshotFiles.open(dir);
    // A dangling link is listed but cannot be found.
    symlinkSync(join(dir, "nowhere"), join(dir, "1-1-00.part"));
    const snapshot = await make(files, 10n, bytes(10, 1));
    expect(files.latest()).toBe(snapshot);
  });

  test("temporary files are removed on the first change, not on open", async () => {
    const dir = temporaryFolder();
    await writeFile(join(dir, "1-1-00.tmp"), "half a body");
    const files = await SnapshotFiles.open(dir);
    expect(readdirSync(dir)).toEqual(["1-1-00.tmp"]);
    const { snapshotId } = describeOf(await make(files, 10n, bytes(10, 1)));
    expect(readdirSync(dir)).toEqual([`${snapshotId}.snap`]);
  });

  test("a truncated or corrupted snapshot file is rejected by name", async () => {
    const dir = temporaryFolder();
    const { snapshotId } = describeOf(await make(await SnapshotFiles.open(dir), 10n, bytes(5000, 1)));
    const file = join(dir, `${snapshotId}.snap`);
    const whole = readFileSync(file);
    for (let size = 0; size < whole.length; size += 97) {
      writeFileSync(file, whole.subarray(0, size));
      await expect(SnapshotFiles.open(dir), `truncated to ${size}`).rejects.toMatchObject({
        name: "StorageFault",
        file,
      });
    }
    for (let at = 5000; at < whole.length; at += 1) {
      const changed = Buffer.from(whole);
      changed[at] = (changed[at] ?? 0) ^ 0x10;
      writeFileSync(file, changed);
      await expect(SnapshotFiles.open(dir), `byte ${at} changed`).rejects.toMatchObject({
        name: "StorageFault",
        file,
      });
    }
    await truncate(file, 0);
    await expect(SnapshotFiles.open(dir)).rejects.toThrow("move this file away");
  });
});

/** Closes the reader or suspends the receiver when the test ends. */
function later<T extends Pick<SnapshotReader, "close"> | Pick<SnapshotReceiver, "suspend">>(file: T): T {
  onTestFinished(() => ("close" in file ? file.close() : file.suspend()));
  return file;
}

let sentSnapshot: Snapshot | undefined;

/** Creates another node's snapshot, and a receiver for it in an empty store. */
async function transfer() {
  const body = bytes(150_000, 4);
  sentSnapshot ??= await make(await SnapshotFiles.open(temporaryFolder()), 30n, body);
  const snapshot = clone(SnapshotSchema, sentSnapshot);
  const dir = temporaryFolder();
  const files = Object.assign(await SnapshotFiles.open(dir), { dir });
  return { files, snapshot, body, receiver: later(await files.receive(describeOf(snapshot))) };
}

async function send(
  receiver: { readonly receivedBytes: number; write(offset: number, data: Uint8Array): Promise<void> },
  body: Uint8Array,
): Promise<void> {
  while (receiver.receivedBytes < body.length) {
    const offset = receiver.receivedBytes;
    await receiver.write(offset, body.subarray(offset, offset + CHUNK));
  }
}

async function make(files: SnapshotFiles, index: bigint, body: Uint8Array): Promise<Snapshot> {
  return files.create(metadata(index), MEMBERS, async (sink) => {
    for (let offset = 0; offset < body.length; offset += CHUNK)
      await sink(body.subarray(offset, offset + CHUNK));
  });
}

async function readAll(reader: SnapshotReader): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  for (let offset = 0; ;) {
    const chunk = await reader.read(offset, CHUNK);
    if (chunk.length === 0) break;
    chunks.push(chunk);
    offset += chunk.length;
  }
  expect(chunks.reduce((sum, chunk) => sum + chunk.length, 0)).toBe(reader.sizeBytes);
  return new Uint8Array(Buffer.concat(chunks));
}

/** The test runner's element-wise comparison would take seconds. */
function expectBytes(found: Uint8Array, expected: Uint8Array): void {
  expect(Buffer.compare(found, expected)).toBe(0);
}

function metadata(index: bigint): SnapshotMetadata {
  const { metadata } = newSnapshot(index, 2n, newConfState({ voters: [1n, 2n, 3n] }));
  if (metadata === undefined) throw new Error("the snapshot has no metadata");
  return metadata;
}

function describeOf(snapshot: Snapshot): SnapshotDescriptor {
  return fromBinary(SnapshotDescriptorSchema, snapshot.data);
}

function bytes(length: number, seed: number): Uint8Array {
  const result = new Uint8Array(length);
  for (let at = 0; at < length; at += 1) result[at] = (at * 31 + seed * 7 + (at >> 8)) & 0xff;
  return result;
}
