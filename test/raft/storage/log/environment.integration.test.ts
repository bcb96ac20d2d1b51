// Tests the log's file in isolation: read limits, errors for missing or damaged entries, and which changes need a transaction.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { LogDatabase } from "../../../../src/gen/records/raft_pb.js";
import { entrySize, newNormalEntry } from "../../../../src/raft/core/messages.js";
import { LmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { LogEnvironment } from "../../../../src/raft/storage/log/environment.js";
import { FIRST_ENTRY, groupEntryKey } from "../../../../src/raft/storage/log/records/group-keys.js";
import { entryKey } from "../../../../src/raft/storage/log/records/keys.js";
import { SharedLog } from "../../../../src/raft/storage/log/shared-log.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { recordOf } from "../stored-records.js";
import { changeOf, createEnvironment, entriesOf, singly } from "../support.js";

const ENTRIES = entriesOf(1, 5, 1);
const EXTENT = { boundary: { index: 0n, term: 0n }, last: 5n };
const [ENTRY_BYTES = 0] = ENTRIES.map(entrySize);
const [RECORD_BYTES = 0] = ENTRIES.map((entry) => recordOf(entry).length);

/** Groups 7 and 0 have entries 1 to 5. */
async function filled(entries = singly(ENTRIES)): Promise<LogEnvironment> {
  const environment = await createEnvironment(new SharedLog());
  onTestFinished(() => environment.close());
  await environment.write([7n, 0n].map((groupId) => changeOf({ groupId, entries, extent: EXTENT })));
  return environment;
}

describe.each([
  { groupId: 0n, prefix: "" },
  { groupId: 7n, prefix: "/group/7" },
])("entries of group $groupId", ({ groupId, prefix }) => {
  test.each([false, true])("a read returns as many as fit, and at least one (runs: %s)", async (hasRuns) => {
    const entries = hasRuns ? ENTRIES : singly(ENTRIES);
    const environment = await filled(entries);
    const read = (maxBytes: number) => environment.readEntries(groupId, 2n, 5n, maxBytes);
    expect(read(Infinity)).toEqual(entries.slice(1, 4));
    const counts = [0, 2 * ENTRY_BYTES - 1, 2 * ENTRY_BYTES].map((maxBytes) => read(maxBytes).length);
    expect(counts).toEqual([1, 1, 2]);
  });

  test("a read error names the missing or damaged entry", async () => {
    const environment = await filled();
    const value = Buffer.alloc(RECORD_BYTES);
    const place =
      groupId === 0n
        ? { database: LogDatabase.ENTRIES, key: entryKey(3n) }
        : { database: LogDatabase.GROUPS, key: groupEntryKey(3, groupId, 3n) };
    await environment.writeItems([{ ...place, value }]);
    const fault = (code: string, index: number) =>
      expect.objectContaining({ code, file: environment.file, key: `${prefix}/raft/entry/${index}` });
    expect(() => environment.readEntries(groupId, 1n, 6n, Infinity)).toThrow(fault("checksum", 3));
    expect(() => environment.readEntries(groupId, 4n, 7n, Infinity)).toThrow(fault("gap", 6));
  });
});

test("reading records for a copy stops at the byte limit", async () => {
  const environment = await filled();
  const readShared = (limit: number, maxBytes: number) =>
    environment.groupStore?.readItems(FIRST_ENTRY, limit, maxBytes).length;
  const limits = [1, 2 * RECORD_BYTES, 2 * RECORD_BYTES + 1, Infinity];
  expect(limits.map((maxBytes) => readShared(4, maxBytes))).toEqual([1, 2, 3, 4]);
});

test("a batch needs a transaction only if it changes something", async () => {
  const environment = await filled();
  const transaction = (): bigint => {
    const file = LmdbFile.open(environment.file);
    file.close();
    return file.meta.transaction;
  };
  const before = transaction();
  const nothing = changeOf({ groupId: 7n, extent: EXTENT });
  await environment.write([changeOf({}), nothing], 100);
  expect(transaction()).toBe(before);
  await environment.write([changeOf({ entries: entriesOf(6, 6, 1) }), nothing]);
  expect(transaction()).toBe(before + 1n);
});

test("other groups' dead entries are deleted in slices, even by an empty batch", async () => {
  const environment = await filled();
  const entries = entriesOf(6, 8, 1, 400_000);
  await environment.write([changeOf({ groupId: 7n, entries, extent: { ...EXTENT, last: 8n } })]);
  const extent = { boundary: { index: 8n, term: 1n }, last: 8n };
  await environment.write([changeOf({ groupId: 7n, extent, hasNewState: true })]);
  const left: (number | undefined)[] = [];
  while (environment.isCollecting && left.length < 5) {
    await environment.write([], 3);
    left.push(environment.groupStore?.readItems(FIRST_ENTRY, 100, Infinity).length);
  }
  expect(left).toEqual([5, 2, 0]);
});

test("nothing is written when part of a batch cannot be encoded", async () => {
  const environment = await LogEnvironment.create(join(temporaryFolder(), "raft.mdb"));
  onTestFinished(() => environment.close());
  const changes = [0n, 7n].map((groupId) => changeOf({ groupId, entries: ENTRIES, extent: EXTENT }));
  expect(() => environment.write(changes)).toThrow("not prepared for other groups");
  await environment.write([changeOf({ entries: entriesOf(9, 9, 1) })]);
  expect(() => environment.readEntries(0n, 1n, 2n, Infinity)).toThrow("is missing");
});

test("stats() returns the last known size when lmdb throws", async () => {
  const environment = await filled();
  const before = environment.stats();
  await environment.write([changeOf({ entries: entriesOf(6, 6, 1, 100_000) })]);
  const root: { getStats(): object } = Reflect.get(environment, "root");
  vi.spyOn(root, "getStats").mockImplementationOnce(() => {
    throw new Error("MDB_PANIC");
  });
  expect(environment.stats()).toEqual(before);
});

test("stats() returns the final size after close()", async () => {
  const environment = await filled();
  const { usedBytes } = environment.stats();
  await environment.write([changeOf({ entries: entriesOf(6, 6, 1, 100_000) })]);
  await environment.close();
  expect(environment.stats().usedBytes).toBeGreaterThan(usedBytes + 100_000);
});

test("a commit reaches the file without a turn of the event loop", async () => {
  const environment = await filled();
  const data = Buffer.from("the sixth entry");
  const extent = { ...EXTENT, last: 6n };
  const written = environment.write([
    changeOf({ groupId: 0n, entries: [newNormalEntry(1n, 6n, data)], extent }),
  ]);
  const isInFile = (): boolean => readFileSync(environment.file).includes(data);
  // The limit only ends a failing test, whose own timeout cannot fire in this loop.
  for (let tries = 0; tries < 4_000 && !isInFile(); tries += 1)
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
  expect(isInFile()).toBe(true);
  await written;
});
