// Tests a single snapshot body: reading, validation on receipt and installation, and which of two snapshots is the latest.

import { readdirSync, readFileSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { create, toBinary } from "@bufbuild/protobuf";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { SnapshotMetadataSchema } from "../../../../src/gen/eraftpb_pb.js";
import { SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import { newConfState, newSnapshot } from "../../../../src/raft/core/messages.js";
import {
  descriptorOf,
  encodeTrailer,
  isSnapshotId,
} from "../../../../src/raft/storage/snapshots/snapshot-file.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { crc32 } from "../../../../src/util/checksum.js";
import { beforeFileOperations } from "../../../support/failing-files.js";
import { openFiles } from "../../../support/open-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { fileHandles, MEMBERS } from "../support.js";

const BODY = Buffer.from("0123456789");

function described(snapshotId = "s", index = 10n, term = 2n) {
  const descriptor = create(SnapshotDescriptorSchema, {
    snapshotId,
    sizeBytes: BigInt(BODY.length),
    crc32: crc32(BODY),
  });
  const snapshot = newSnapshot(index, term, newConfState(), toBinary(SnapshotDescriptorSchema, descriptor));
  return { descriptor, snapshot };
}

const { descriptor, snapshot } = described();

async function storeWith(contents: Readonly<Record<string, Buffer>>) {
  const dir = temporaryFolder();
  for (const [name, bytes] of Object.entries(contents)) writeFileSync(join(dir, name), bytes);
  return { dir, files: await SnapshotFiles.open(dir) };
}

async function readerOf(body = BODY) {
  const { dir, files } = await storeWith({ "s.snap": Buffer.concat([body, encodeTrailer(snapshot)]) });
  const reader = await files.openRead("s");
  onTestFinished(() => reader.close());
  return { dir, files, reader };
}

async function watchReads() {
  const read = vi.spyOn(await fileHandles(), "read");
  onTestFinished(() => read.mockRestore());
  return read;
}

describe("a reader", () => {
  test("stops at the end of the body, and reuses a large enough buffer", async () => {
    const { reader } = await readerOf();
    const read = async (offset: number, maxBytes: number, memoryBytes: number) => {
      const memory = new Uint8Array(memoryBytes);
      const bytes = await reader.read(offset, maxBytes, memory);
      return { text: Buffer.from(bytes).toString(), isInMemory: bytes.buffer === memory.buffer };
    };
    expect(await read(2, 4, 9)).toEqual({ text: "2345", isInMemory: true });
    expect(await read(2, 4, 3)).toEqual({ text: "2345", isInMemory: false });
    expect(await read(7, 9, 3)).toEqual({ text: "789", isInMemory: true });
    expect(await reader.read(11, 4)).toHaveLength(0);
  });

  test("detects a damaged body at its last chunk, even after seeking", async () => {
    const { files, reader } = await readerOf(Buffer.from("X123456789"));
    for (const offset of [5, 0, 0]) await reader.read(offset, 5);
    expect(files.latest()).toEqual(snapshot);
    await expect(reader.read(5, 5)).rejects.toMatchObject({ code: "checksum" });
    expect(files.latest()).toBeUndefined();
  });

  test.each([
    { code: "EIO", isClosed: false, isOffered: false },
    { code: "EIO", isClosed: true, isOffered: true },
    { code: "ENOMEM", isClosed: false, isOffered: true },
  ])("marks the snapshot as damaged only for some read errors: %j", async ({ code, isClosed, isOffered }) => {
    const { files, reader } = await readerOf();
    (await watchReads()).mockRejectedValueOnce(Object.assign(new Error(code), { code }));
    if (isClosed) await reader.close();
    await expect(reader.read(0, 5)).rejects.toThrow(code);
    expect(files.latest()).toEqual(isOffered ? snapshot : undefined);
  });

  test("keeps a damaged latest snapshot's file until any other snapshot exists", async () => {
    const { dir, files, reader } = await readerOf();
    truncateSync(join(dir, "s.snap"), 5);
    await expect(reader.read(0, 10)).rejects.toMatchObject({
      code: "incomplete",
      problem: "it ends at byte 5",
    });
    await reader.close();
    expect(readdirSync(dir)).toEqual(["s.snap"]);
    const older = await files.create(create(SnapshotMetadataSchema, { index: 9n }), MEMBERS, (sink) =>
      sink(BODY),
    );
    expect(files.latest()).toEqual(older);
    expect(readdirSync(dir)).toEqual([`${descriptorOf(older).snapshotId}.snap`]);
  });
});

describe("a receiver", () => {
  test("rejects excess bytes, and any write to a complete body", async () => {
    const { files } = await storeWith({});
    const receiver = await files.receive(descriptor);
    await expect(receiver.write(0, Buffer.alloc(BODY.length + 1))).rejects.toMatchObject({
      code: "tooLarge",
    });
    await receiver.write(0, BODY);
    await receiver.finish();
    await expect(receiver.finish()).rejects.toMatchObject({ code: "superseded" });
    const again = await files.receive(descriptor);
    await expect(again.write(BODY.length, Buffer.of(1))).rejects.toThrow(RangeError);
  });

  test.each([
    { bytes: Buffer.from("01234"), code: "incomplete" },
    { bytes: Buffer.from("X123456789"), code: "checksum" },
  ])("releases its file and reservation when the body is invalid ($code)", async ({ bytes, code }) => {
    const dir = temporaryFolder();
    const options = { keepFreeBytes: 0, freeBytes: async () => 2 * BODY.length, isStateOnDisk: () => true };
    const files = await SnapshotFiles.open(dir, options);
    const receiver = await files.receive(descriptor);
    await receiver.write(0, bytes);
    await expect(receiver.finish()).rejects.toMatchObject({ code });
    await expect(receiver.write(bytes.length, Buffer.alloc(0))).rejects.toMatchObject({
      code: "superseded",
    });
    expect(openFiles(dir)).toEqual([]);
    await (await files.receive(described("other").descriptor)).suspend();
  });

  test("serializes calls that the caller does not await", async () => {
    const { dir, files } = await storeWith({});
    const receiver = await files.receive(descriptor);
    const calls = [
      receiver.write(0, BODY.subarray(0, 4)),
      receiver.write(4, BODY.subarray(4)),
      receiver.finish(),
    ];
    await Promise.all([...calls, receiver.suspend(), receiver.suspend()]);
    expect(readFileSync(join(dir, "s.body"))).toEqual(BODY);
  });

  test.each(["suspended", "superseded"])("does not reread the bytes of a %s receiver", async (end) => {
    const { files } = await storeWith({});
    const first = await files.receive(descriptor);
    await first.write(0, BODY.subarray(0, 4));
    if (end === "suspended") await first.suspend();
    const read = await watchReads();
    const next = await files.receive(descriptor);
    await next.write(4, BODY.subarray(4));
    await next.finish();
    expect(read).not.toHaveBeenCalled();
  });

  test.skipIf(process.platform !== "linux")(
    "leaves no file open if it cannot read the partial file",
    async () => {
      const { dir, files } = await storeWith({ "s.part": BODY });
      (await watchReads()).mockRejectedValueOnce(new Error("EIO"));
      await expect(files.receive(descriptor)).rejects.toThrow("EIO");
      expect(openFiles(dir)).toEqual([]);
    },
  );

  test("reuses a complete partial file and discards an overlong one", async () => {
    const { dir, files } = await storeWith({ "s.part": BODY, "long.part": Buffer.alloc(BODY.length + 1) });
    const [whole, long] = [
      await files.receive(descriptor),
      await files.receive(described("long").descriptor),
    ];
    await Promise.all([whole.finish(), long.suspend()]);
    expect([whole.receivedBytes, readFileSync(join(dir, "long.part")).length]).toEqual([BODY.length, 0]);
  });
});

test("a snapshot ID must be a portable file name that does not look like an option", () => {
  const ids = ["2-10-ab", "A_z", "7", "-a", "_a", "a\\b", "a:b", "a b", "a\n", "\na", "é"];
  expect(ids.filter(isSnapshotId)).toEqual(["2-10-ab", "A_z", "7"]);
});

describe("an installation", () => {
  test("rejects an invalid snapshot ID", async () => {
    const { dir } = await storeWith({ "s.body": BODY });
    const files = await SnapshotFiles.open(join(dir, "inner"));
    await expect(files.install(described("../s").snapshot)).rejects.toThrow("is not a snapshot id");
    expect(readFileSync(join(dir, "s.body"))).toEqual(BODY);
  });

  test("truncates the bytes that an earlier attempt left after the body", async () => {
    const { dir, files } = await storeWith({ "s.body": Buffer.concat([BODY, Buffer.alloc(1_000)]) });
    await files.install(snapshot);
    expect(readFileSync(join(dir, "s.snap"))).toEqual(Buffer.concat([BODY, encodeTrailer(snapshot)]));
  });

  test("does not rename a file that cannot be read back", async () => {
    const { dir, files } = await storeWith({ "s.body": BODY });
    (await watchReads()).mockResolvedValueOnce({ bytesRead: 0, buffer: BODY });
    await expect(files.install(snapshot)).rejects.toMatchObject({ code: "incomplete" });
    expect([files.latest(), readdirSync(dir)]).toEqual([undefined, ["s.body"]]);
  });

  test("can run twice concurrently, alongside another offer", async () => {
    const { dir, files } = await storeWith({ "s.body": BODY });
    const [, , offered] = await Promise.all([
      files.install(snapshot),
      files.install(snapshot),
      files.receive(descriptor),
    ]);
    expect([offered.receivedBytes, readdirSync(dir)]).toEqual([BODY.length, ["s.snap"]]);
  });

  test("removes a crash's leftovers, on a retry if the first attempt fails", async () => {
    const { dir, files } = await storeWith({ "s.body": BODY, "old.tmp": BODY });
    const failed = beforeFileOperations(
      () => files.install(snapshot),
      (name) => (name === "readdir" ? Promise.reject(new Error("EIO")) : undefined),
    );
    await expect(failed).rejects.toThrow("EIO");
    await files.install(snapshot);
    expect(readdirSync(dir)).toEqual(["s.snap"]);
  });
});

test.each([
  { index: 10n, term: 1n, latest: "s" },
  { index: 10n, term: 3n, latest: "other" },
  { index: 9n, term: 3n, latest: "s" },
  { index: 11n, term: 1n, latest: "other" },
])(
  "of snapshots at 10 (term 2) and $index (term $term), $latest is the latest",
  async ({ index, term, latest }) => {
    const other = described("other", index, term).snapshot;
    const [own, others] = [
      Buffer.concat([BODY, encodeTrailer(snapshot)]),
      Buffer.concat([BODY, encodeTrailer(other)]),
    ];
    const { files: found } = await storeWith({ "s.snap": own, "other.snap": others });
    const { files } = await storeWith({ "s.snap": own, "other.body": BODY });
    await files.install(other);
    const expected = latest === "s" ? snapshot : other;
    expect([found.latest(), files.latest()]).toEqual([expected, expected]);
  },
);

test.each([
  { bodyBytes: 9, code: "incomplete", problem: "its body has 9 bytes, not 10" },
  { bodyBytes: 11, code: "incomplete", problem: "its body has 11 bytes, not 10" },
  { bodyBytes: -1, code: "checksum", problem: "the checksum of its description does not match" },
])("a file with $bodyBytes bytes before its description is rejected", async ({ bodyBytes, ...fault }) => {
  const whole = Buffer.concat([Buffer.alloc(11), encodeTrailer(snapshot)]);
  await expect(storeWith({ "s.snap": whole.subarray(11 - bodyBytes) })).rejects.toMatchObject(fault);
});
