// The receipts of idempotency keys in the log's file, on real LMDB.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { newHardState } from "../../../../src/raft/core/messages.js";
import type { ReceiptStore } from "../../../../src/raft/runtime/ports/receipts.js";
import { LogInspector } from "../../../../src/raft/storage/tools/inspect-log.js";
import { verifyLog } from "../../../../src/raft/storage/tools/verify-log.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { testUnlessWindows } from "../../../support/windows-rules.js";
import { damaged } from "../stored-records.js";
import { entriesOf, MEMBERS, openGroup, openGroups, writeOf } from "../support.js";

const TABLE = 1;
const META_BYTES = 2 * 4096;

function put(store: ReceiptStore, position: number): Promise<void> {
  return store.put(TABLE, position, Buffer.from(`page ${position}`));
}

function positionsIn(store: ReceiptStore): number[] {
  const positions: number[] = [];
  for (let page = store.seek(TABLE, 0); page !== undefined;) {
    const position = Number(page.toString().slice("page ".length));
    positions.push(position);
    page = store.seek(TABLE, position + 1);
  }
  return positions;
}

async function storedIn(dir: string, groupId: bigint): Promise<number[]> {
  const logs = await openGroups(dir);
  const positions = positionsIn((await openGroup(logs, groupId)).receiptStore());
  await logs.close();
  return positions;
}

test("receipts are written with the next batch of any group, or at the close", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const [own, other] = [await openGroup(logs, 0n), await openGroup(logs, 7n)];
  const store = own.receiptStore();
  const { batches } = logs.stats();
  const written = put(store, 5);
  expect(positionsIn(store)).toEqual([]);
  await other.append(writeOf(entriesOf(2, 3, 1)));
  await written;
  expect([positionsIn(store), logs.stats().batches]).toEqual([[5], batches + 1]);
  void put(store, 6);
  await logs.close();
  expect([await storedIn(dir, 0n), await storedIn(dir, 7n)]).toEqual([[5, 6], []]);
});

testUnlessWindows("receipts in a batch without its meta page are restored with it", async () => {
  const dir = temporaryFolder();
  const log = await openGroup(await openGroups(dir), 0n);
  const store = log.receiptStore();
  await Promise.all([put(store, 5), log.append(writeOf(entriesOf(2, 5, 1), 5))]);
  const before = readFileSync(join(dir, "raft.mdb"));
  await Promise.all([put(store, 6), log.append(writeOf(entriesOf(6, 9, 1), 6))]);
  const image = readFileSync(join(dir, "raft.mdb"));
  before.copy(image, 0, 0, META_BYTES);
  const cut = temporaryFolder();
  writeFileSync(join(cut, "raft.mdb"), image);
  expect(await storedIn(cut, 0n)).toEqual([5, 6]);
});

test("a group that is removed and readmitted has no receipts", async () => {
  const logs = await openGroups(temporaryFolder());
  const [removed, kept] = [await openGroup(logs, 7n), await openGroup(logs, 8n)];
  await Promise.all([
    put(removed.receiptStore(), 5),
    put(kept.receiptStore(), 5),
    kept.receiptStore().flush(),
  ]);
  await logs.removeGroup(7n);
  await logs.readmitGroup(7n, { hardState: newHardState(1n, 0n, 0n), membership: MEMBERS });
  const stores = [await openGroup(logs, 7n), kept].map((log) => log.receiptStore());
  expect(stores.map(positionsIn)).toEqual([[], [5]]);
});

test("many pages are deleted in several batches, by an import and with their group", async () => {
  const logs = await openGroups(temporaryFolder());
  const store = (await openGroup(logs, 7n)).receiptStore();
  for (const remove of [() => store.clear(), () => logs.removeGroup(7n)]) {
    for (let position = 1; position <= 13_000; position += 1) void put(store, position);
    await store.flush();
    const { batches } = logs.stats();
    await remove();
    expect(positionsIn(store)).toEqual([]);
    expect(logs.stats().batches - batches).toBeGreaterThan(3);
  }
});

test("a start deletes the pages that the removal of a group has left, even damaged ones", async () => {
  const dir = temporaryFolder();
  const file = join(dir, "raft.mdb");
  const first = await openGroups(dir);
  const other = (await openGroup(first, 8n)).receiptStore();
  const left = (await openGroup(first, 7n)).receiptStore();
  await first.removeGroup(7n);
  await Promise.all([put(left, 12345), other.flush()]);
  await first.close();
  writeFileSync(file, damaged(readFileSync(file), Buffer.from("page 12345")));
  const logs = await openGroups(dir);
  await logs.readmitGroup(7n, { hardState: newHardState(1n, 0n, 0n), membership: MEMBERS });
  expect(positionsIn((await openGroup(logs, 7n)).receiptStore())).toEqual([]);
});

testUnlessWindows(
  "a compaction of the file keeps the receipts, with the changes that are made meanwhile",
  async () => {
    const dir = temporaryFolder();
    const logs = await openGroups(dir);
    const [queue, replaced] = [
      (await openGroup(logs, 0n)).receiptStore(),
      (await openGroup(logs, 7n)).receiptStore(),
    ];
    const positions = Array.from({ length: 2_500 }, (_, at) => at + 1);
    for (const position of positions) void put(queue, position);
    await queue.flush();
    let isCompacted = false;
    const compaction = logs.compactFile().finally(() => {
      isCompacted = true;
    });
    let next = positions.length;
    while (!isCompacted) {
      next += 1;
      positions.push(next);
      queue.discard(TABLE, positions.shift() ?? 0);
      await replaced.clear();
      await Promise.all([put(queue, next), put(replaced, next), queue.flush()]);
    }
    expect(await compaction).toBe(true);
    await logs.close();
    expect([await storedIn(dir, 0n), await storedIn(dir, 7n)]).toEqual([positions, [next]]);
  },
);

test("a damaged page of receipts is reported by a verification, and refuses only its group", async () => {
  const dir = temporaryFolder();
  const file = join(dir, "raft.mdb");
  const first = await openGroups(dir);
  await openGroup(first, 8n);
  void put((await openGroup(first, 7n)).receiptStore(), 12345);
  await first.close();
  writeFileSync(file, damaged(readFileSync(file), Buffer.from("page 12345")));
  const inspector = await LogInspector.open(file);
  onTestFinished(() => inspector.close());
  expect((await verifyLog(inspector)).problems).toMatchObject([{ place: "/group/7/raft/keys/1/12345" }]);
  const logs = await openGroups(dir);
  await expect(openGroup(logs, 7n)).rejects.toMatchObject({ code: "checksum" });
  await openGroup(logs, 8n);
});
