// Records whose lengths are near page boundaries read back unchanged, for every key range.

import { join } from "node:path";
import * as fc from "fast-check";
import { open } from "lmdb";
import { expect, test } from "vitest";
import { newNormalEntry } from "../../../../src/raft/core/messages.js";
import { environmentOptions } from "../../../../src/raft/storage/lmdb/environment-options.js";
import { LmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { PAGE_HEADER_BYTES } from "../../../../src/raft/storage/lmdb/lmdb-page.js";
import { type KeySpan, readTree } from "../../../../src/raft/storage/lmdb/lmdb-tree.js";
import { verifyLmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-verify.js";
import { ENTRY_HEADER_BYTES, HARD_STATE_BYTES } from "../../../../src/raft/storage/log/records/run-codec.js";
import { LogInspector } from "../../../../src/raft/storage/tools/inspect-log.js";
import { propertyRuns } from "../../../support/property.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { openGroup, openGroups, writeOf } from "../support.js";

const PAGE_BYTES = 4096;
/** Returns the size of a value that fills its pages except for `spare` bytes. A negative `spare` needs another page. */
const aroundPageEnd = (pages: number, spare: number): number =>
  pages * PAGE_BYTES - PAGE_HEADER_BYTES - spare;

interface Stored {
  /** Determines the key order. */
  readonly number: number;
  readonly keyBytes: number;
  readonly valueBytes: number;
}

const stored: fc.Arbitrary<Stored> = fc.record({
  number: fc.nat(100_000),
  // A page holds few long keys, which makes the tree deep.
  keyBytes: fc.constantFrom(4, 300, 900),
  valueBytes: fc.oneof(
    { weight: 9, arbitrary: fc.nat(30) },
    {
      weight: 1,
      arbitrary: fc
        .tuple(fc.integer({ min: 1, max: 3 }), fc.integer({ min: -2, max: 2 }))
        .map(([pages, spare]) => aroundPageEnd(pages, spare)),
    },
  ),
});

function keyOf({ number, keyBytes }: Pick<Stored, "number" | "keyBytes">): Buffer {
  const key = Buffer.alloc(keyBytes, 1);
  key.writeUInt32BE(number);
  return key;
}

/** Describes a record by its number and its value's length, and flags a value with foreign bytes. */
function described(key: Buffer, value: Buffer): string {
  const number = key.readUInt32BE(0);
  return `${number}: ${value.equals(Buffer.alloc(value.length, number)) ? value.length : "others'"} bytes`;
}

test("every key range returns all its records, whatever their lengths", async () => {
  const records = fc.uniqueArray(stored, { selector: ({ number }) => number, maxLength: 200 });
  await fc.assert(
    fc.property(records, async (written) => {
      const path = join(temporaryFolder(), "any.mdb");
      const root = open<Buffer, Buffer>({ ...environmentOptions(path), pageSize: PAGE_BYTES, noSync: true });
      root.transactionSync(() => {
        for (const each of written) root.put(keyOf(each), Buffer.alloc(each.valueBytes, each.number));
      });
      await root.close();
      const sorted = written.toSorted((a, b) => a.number - b.number);
      const model = sorted.map(({ number, valueBytes }) => `${number}: ${valueBytes} bytes`);
      const strictly: string[] = [];
      await verifyLmdbFile(path, (key, value) => strictly.push(described(key, value)), new Map());
      expect(strictly).toEqual(model);

      const file = LmdbFile.open(path);
      const read = ({ from, to }: KeySpan): string[] =>
        [...readTree(file, file.meta.mainTree, { from, to })].flatMap((item) => {
          if (item.kind !== "value") return [JSON.stringify(item)];
          const isWithin = item.key.compare(from) >= 0 && (to === undefined || item.key.compare(to) <= 0);
          return isWithin ? [described(item.key, item.value)] : [];
        });
      try {
        for (const [at, first] of sorted.entries()) {
          for (const count of [1, 2, 9]) {
            const last = sorted[at + count - 1];
            const span = { from: keyOf(first), to: last && keyOf(last) };
            expect(read(span), `${count} from ${first.number}`).toEqual(model.slice(at, at + count));
          }
        }
      } finally {
        file.close();
      }
    }),
    propertyRuns(3),
  );
});

test("entries that end near page boundaries survive a restart and can be read singly", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  // Allows for the header before the data and the hard state after it.
  const spares = ENTRY_HEADER_BYTES + HARD_STATE_BYTES;
  const lengths = [1, 2].flatMap((pages) =>
    Array.from({ length: spares + 4 }, (_, spare) => aroundPageEnd(pages, spare - 2)),
  );
  const written = lengths.map((length, at) =>
    newNormalEntry(1n, BigInt(at + 2), new Uint8Array(length).fill(at)),
  );
  const last = written.length + 1;
  const dataOf = (entries: readonly { readonly index: bigint; readonly data: Uint8Array }[]) =>
    entries.map(({ index, data }) => `${index}: ${data.length} times ${data[0]}`);
  for (const groupId of [0n, 1n]) {
    const log = await openGroup(logs, groupId);
    await log.append(writeOf(written, last));
  }
  await logs.close();
  const again = await openGroups(dir);
  for (const groupId of [0n, 1n]) {
    const { storage } = await openGroup(again, groupId);
    const found = storage.entries(2n, BigInt(last + 1), Number.POSITIVE_INFINITY, {
      canAsync: false,
      purpose: "other",
    });
    expect(dataOf(found)).toEqual(dataOf(written));
  }
  await again.close();
  const inspector = await LogInspector.open(dir);
  const found = written.flatMap(({ index }) => [...inspector.items({ from: index, to: index })]);
  await inspector.close();
  expect(dataOf(found.flatMap((item) => (item.kind === "entry" ? [item.entry] : [])))).toEqual(
    dataOf(written),
  );
});

test("a batch that fills its encoding buffer is written completely", async () => {
  const MEMORY_BYTES = 1024 ** 2;
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const groups = [await openGroup(logs, 1n), await openGroup(logs, 2n)];
  const entryBytes = MEMORY_BYTES / groups.length - ENTRY_HEADER_BYTES;
  // Each group's entry is followed by its hard state.
  const spares = [0, 1, 2].flatMap((states) => [-1, 0, 1].map((more) => states * HARD_STATE_BYTES + more));
  // The buffer grows once a batch exceeds it, so the smallest batch comes first.
  const lengths = spares.toReversed().map((spare) => [entryBytes - spare, entryBytes]);
  const { batches } = logs.stats();
  for (const [at, each] of lengths.entries()) {
    const writes = groups.map((log, nth) =>
      log.append(writeOf([newNormalEntry(1n, BigInt(at + 2), new Uint8Array(each[nth] ?? 0).fill(at))])),
    );
    await Promise.all(writes);
  }
  expect(logs.stats().batches - batches).toBe(lengths.length);
  await logs.close();
  const again = await openGroups(dir);
  for (const [nth, groupId] of [1n, 2n].entries()) {
    const { storage } = await openGroup(again, groupId);
    const found = storage.entries(2n, BigInt(lengths.length + 2), Number.POSITIVE_INFINITY, {
      canAsync: false,
      purpose: "other",
    });
    expect(found.map(({ data }) => data.length)).toEqual(lengths.map((each) => each[nth]));
    expect(found.every(({ data }, at) => Buffer.from(data).equals(Buffer.alloc(data.length, at)))).toBe(true);
  }
});
