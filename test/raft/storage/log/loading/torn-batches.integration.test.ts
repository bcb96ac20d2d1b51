// Starts the log on handmade results of a power cut, which the crash model (../../models) is unlikely to produce or cannot.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { LmdbFile, META_PAGES } from "../../../../../src/raft/storage/lmdb/lmdb-file.js";
import { canDeferMetaFlush, MetaPages } from "../../../../../src/raft/storage/lmdb/meta-pages.js";
import { groupEntryKey } from "../../../../../src/raft/storage/log/records/group-keys.js";
import { entryKey } from "../../../../../src/raft/storage/log/records/keys.js";
import { temporaryFolder } from "../../../../support/temporary-folder.js";
import { PAGE_BYTES } from "../../models/cached-file.js";
import { contents, entriesOf, numbered, openGroup, openGroups, writeOf } from "../../support.js";

const BEFORE = numbered(2, 3, 1);
const RESTORED = [...BEFORE, ...numbered(4, 6, 2), ...numbered(7, 9, 3), ...numbered(10, 12, 4)];

/** The file before and after a batch of three runs. */
interface LastBatch {
  readonly before: Buffer;
  readonly after: Buffer;
}

async function writeBatch(groupId: bigint): Promise<LastBatch> {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const log = await openGroup(logs, groupId);
  await log.append(writeOf(entriesOf(2, 3, 1)));
  const before = readFileSync(join(dir, "raft.mdb"));
  await log.append(writeOf([...entriesOf(4, 6, 2), ...entriesOf(7, 9, 3), ...entriesOf(10, 12, 4)], 3, 4));
  const after = readFileSync(join(dir, "raft.mdb"));
  await logs.close();
  return { before, after };
}

/** Returns `file` with the pages that the batch has written, but without its meta page. */
function withPagesOf({ before, after }: LastBatch, file = before): Buffer {
  const image = Buffer.concat([file], after.length);
  for (let at = META_PAGES * PAGE_BYTES; at < after.length; at += PAGE_BYTES) {
    const page = after.subarray(at, at + PAGE_BYTES);
    if (!page.equals(before.subarray(at, at + PAGE_BYTES))) image.set(page, at);
  }
  return image;
}

function folderWith(image: Buffer): string {
  const dir = temporaryFolder();
  writeFileSync(join(dir, "raft.mdb"), image);
  return dir;
}

async function entriesAfterStart(dir: string, groupId: bigint): Promise<string[]> {
  const logs = await openGroups(dir);
  const entries = contents(await openGroup(logs, groupId));
  await logs.close();
  return entries;
}

describe.skipIf(!canDeferMetaFlush()).each([
  { groupId: 0n, middleKey: entryKey(9n, 3), olderKey: entryKey(8n, 3) },
  { groupId: 7n, middleKey: groupEntryKey(8, 7n, 9n, 3), olderKey: groupEntryKey(8, 6n, 9n, 3) },
])("a batch of group $groupId whose meta page was lost", ({ groupId, middleKey, olderKey }) => {
  test("is restored if its pages are complete", async () => {
    const image = withPagesOf(await writeBatch(groupId));
    expect(await entriesAfterStart(folderWith(image), groupId)).toEqual(RESTORED);
  });

  test("is kept if a failed flush has left that page in the cache, which evicts it during the start", async () => {
    const batch = await writeBatch(groupId);
    const dir = folderWith(batch.after);
    const { open } = MetaPages;
    using _ = vi.spyOn(MetaPages, "open").mockImplementationOnce((file) => {
      writeFileSync(file, withPagesOf(batch));
      return open(file);
    });
    const logs = await openGroups(dir);
    await (await openGroup(logs, groupId)).append(writeOf(entriesOf(13, 13, 4)));
    await logs.close();
    expect(await entriesAfterStart(dir, groupId)).toEqual([...RESTORED, ...numbered(13, 13, 4)]);
  });

  test("is ignored if a tear has left one of its values under an older key", async () => {
    const image = withPagesOf(await writeBatch(groupId));
    image.set(olderKey, image.indexOf(middleKey));
    expect(await entriesAfterStart(folderWith(image), groupId)).toEqual(BEFORE);
  });

  // A command's data can imitate pages with the right transaction, number and checksum, but cannot know the session.
  test("is ignored if its inventory is from another log with the same history", async () => {
    const { before } = await writeBatch(groupId);
    const image = withPagesOf(await writeBatch(groupId), before);
    expect(await entriesAfterStart(folderWith(image), groupId)).toEqual(BEFORE);
  });

  test("is restored by the next start, whichever read of the first start fails", async () => {
    const image = withPagesOf(await writeBatch(groupId));
    const { readPages } = LmdbFile.prototype;
    const reads = vi.spyOn(LmdbFile.prototype, "readPages");
    onTestFinished(() => reads.mockRestore());
    await entriesAfterStart(folderWith(image), groupId);
    const count = reads.mock.calls.length;
    for (let failing = 0; failing < count; failing += 1) {
      for (let earlier = 0; earlier < failing; earlier += 1) reads.mockImplementationOnce(readPages);
      reads.mockImplementationOnce(() => {
        throw Object.assign(new Error("EIO: i/o error, read"), { code: "EIO" });
      });
      const dir = folderWith(image);
      await expect(openGroups(dir), `read ${failing}`).rejects.toThrow("EIO");
      expect(await entriesAfterStart(dir, groupId), `read ${failing}`).toEqual(RESTORED);
    }
  });

  test.each([
    { fault: "damaged", make: (path: string) => writeFileSync(path, "not a batch"), message: "checksum" },
    { fault: "unreadable", make: (path: string) => mkdirSync(path), message: "EISDIR" },
  ])("stops the start if the copy that an earlier start has saved is $fault", async ({ make, message }) => {
    const image = withPagesOf(await writeBatch(groupId));
    const dir = folderWith(image);
    make(join(dir, "raft.mdb-batch"));
    await expect(openGroups(dir)).rejects.toThrow(message);
    expect(readFileSync(join(dir, "raft.mdb")).equals(image)).toBe(true);
  });
});
