// Models a disk that loses unflushed data. A file must be flushed before it is renamed. As on Linux, a failed flush loses its
// pages, although they stay readable from memory until the power goes, and the next flush succeeds.

import { fstatSync, statSync } from "node:fs";
import fileSystem from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { dirname, join } from "node:path";
import { create, fromBinary } from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { SnapshotMetadataSchema } from "../../../../src/gen/eraftpb_pb.js";
import { SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { entriesOf, fileHandles, MEMBERS, openLog, writeOf } from "../support.js";

const PAGE_BYTES = 4096;
const PIECE_BYTES = 4 * 1024 ** 2;
/** Large enough to be flushed during the transfer too. */
const BODY = Buffer.alloc(4 * PIECE_BYTES + 2 * PAGE_BYTES, "a state ");

test("an installed snapshot has no lost pages, whichever flush fails", async () => {
  const metadata = create(SnapshotMetadataSchema, { index: 10n, term: 1n });
  const sender = await SnapshotFiles.open(temporaryFolder());
  const snapshot = await sender.create(metadata, MEMBERS, (sink) => sink(BODY));
  const descriptor = fromBinary(SnapshotDescriptorSchema, snapshot.data);
  const disk = await forgetfulDisk();
  let failures = 0;
  for (let hasFailed = true; hasFailed; failures += 1) {
    const dir = temporaryFolder();
    const files = await SnapshotFiles.open(dir);
    const take = async (): Promise<void> => {
      const receiver = await files.receive(descriptor);
      try {
        for (let at = receiver.receivedBytes; at < BODY.length; at = receiver.receivedBytes) {
          await receiver.write(at, BODY.subarray(at, at + PIECE_BYTES));
        }
        await receiver.finish();
      } finally {
        await receiver.suspend();
      }
      await files.install(snapshot);
    };
    disk.failFlush(failures);
    hasFailed = await take().then(
      () => false,
      () => true,
    );
    if (hasFailed) await take();
    const lost = disk.lostPages(join(dir, `${descriptor.snapshotId}.snap`));
    expect(lost, `after flush ${failures} failed`).toBe(0);
  }
  // The flushes are: the body midway and at its end, the description, and both renames. The last round has no failure.
  expect(failures).toBeGreaterThan(5);
});

test("files are flushed before their rename, and folders before the call resolves", async () => {
  const disk = await forgetfulDisk();
  const metadata = create(SnapshotMetadataSchema, { index: 10n, term: 1n });
  const [own, others, dir] = [temporaryFolder(), temporaryFolder(), temporaryFolder()];
  const [sender, files] = [await SnapshotFiles.open(others), await SnapshotFiles.open(own)];
  const snapshot = await sender.create(metadata, MEMBERS, (sink) => sink(BODY.subarray(0, PAGE_BYTES)));
  expect(disk.unflushedPages(others), "a created snapshot").toBe(0);
  const receiver = await files.receive(fromBinary(SnapshotDescriptorSchema, snapshot.data));
  await receiver.write(0, BODY.subarray(0, PAGE_BYTES));
  await receiver.finish();
  expect(disk.unflushedPages(own), "a received body").toBe(0);
  await files.install(snapshot);
  expect(disk.unflushedPages(own), "an installed snapshot").toBe(0);
  const log = await openLog(dir, { bootstrap: MEMBERS, snapshots: files });
  expect(disk.unflushedPages(dir), "a new log").toBe(0);
  await log.append(writeOf(entriesOf(2, 20, 1)));
  expect(await log.compactFile()).toBe(true);
  expect(disk.unflushedPages(dir), "a compacted log file").toBe(0);
  expect(disk.renamed.map(({ name }) => name.replace(/.*\./, ""))).toEqual(
    expect.arrayContaining(["body", "snap", "mdb"]),
  );
  expect(disk.renamed.filter(({ unflushedPages }) => unflushedPages > 0)).toEqual([]);
});

interface ForgetfulDisk {
  /** The renamed files, under their new names. */
  readonly renamed: readonly { readonly name: string; readonly unflushedPages: number }[];
  /** Fails the flush that follows `after` successful ones. */
  failFlush(after: number): void;
  lostPages(file: string): number;
  /** A folder's count is non-zero if it has unflushed names. */
  unflushedPages(path: string): number;
}

async function forgetfulDisk(): Promise<ForgetfulDisk> {
  /** The pages that are not on disk, by inode. */
  const missing = new Map<number, Map<number, "unflushed" | "lost">>();
  const pagesOf = (ino: number) => missing.get(ino) ?? new Map<number, "unflushed" | "lost">();
  let flushesBefore = Number.POSITIVE_INFINITY;
  const handles = await fileHandles();
  const { write, sync, datasync } = handles;
  const { rename } = fileSystem;
  onTestFinished(() => {
    Object.assign(handles, { write, sync, datasync });
    Object.assign(fileSystem, { rename });
    syncBuiltinESMExports();
  });
  const flush: ProxyHandler<typeof sync> = {
    async apply(target, self, args) {
      const pages = pagesOf(fstatSync(self.fd).ino);
      const unflushed = [...pages.keys()].filter((page) => pages.get(page) === "unflushed");
      flushesBefore -= 1;
      if (flushesBefore === -1) {
        for (const page of pages.keys()) pages.set(page, "lost");
        throw new Error("EIO: injected flush failure");
      }
      await Reflect.apply(target, self, args);
      for (const page of unflushed) pages.delete(page);
    },
  };
  const renamed: { name: string; unflushedPages: number }[] = [];
  const unflushedPages = (path: string): number =>
    [...pagesOf(statSync(path).ino).values()].filter((state) => state === "unflushed").length;
  const watchedRename = new Proxy(rename, {
    apply(target, self, args) {
      const [from, to] = args;
      renamed.push({ name: to, unflushedPages: unflushedPages(from) });
      missing.set(statSync(dirname(to)).ino, new Map([[0, "unflushed"]]));
      return Reflect.apply(target, self, args);
    },
  });
  const watchedWrite = new Proxy(write, {
    apply(target, self, args) {
      const [, , length, position] = args;
      const { ino } = fstatSync(self.fd);
      const pages = pagesOf(ino);
      missing.set(ino, pages);
      const end = (position + length) / PAGE_BYTES;
      for (let page = Math.floor(position / PAGE_BYTES); page < end; page += 1) pages.set(page, "unflushed");
      return Reflect.apply(target, self, args);
    },
  });
  Object.assign(handles, {
    write: watchedWrite,
    sync: new Proxy(sync, flush),
    datasync: new Proxy(datasync, flush),
  });
  Object.assign(fileSystem, { rename: watchedRename });
  syncBuiltinESMExports();
  return {
    renamed,
    unflushedPages,
    failFlush: (after) => {
      flushesBefore = after;
    },
    lostPages: (file) => [...pagesOf(statSync(file).ino).values()].filter((state) => state === "lost").length,
  };
}
