// Compares the shortcuts on a row's way to the disk with plain definitions of what they must give.

import * as fc from "fast-check";
import { expect, onTestFinished, test } from "vitest";
import { ChangeHistory } from "../../src/database/feed/change-history.js";
import { decodeHistory, StoredHistory } from "../../src/database/feed/stored-history.js";
import { defineDatabase, table } from "../../src/database/index.js";
import { encodeCommand } from "../../src/database/ledger/entry-format.js";
import { decodeWrites, encodeWrites } from "../../src/database/ledger/writes-entry.js";
import type { RecordChange } from "../../src/database/records.js";
import { RecordKind, type StateRecord } from "../../src/database/records.js";
import { LmdbRecordStore } from "../../src/database/state/lmdb-record-store.js";
import { bytesToDecode, stepsToEncode } from "../../src/database/tables/row-cost.js";
import { decodeKey, encodeKey } from "../../src/database/tables/table-keys.js";
import { testCluster } from "../../src/testing.js";
import { finish } from "../../src/util/work.js";
import { propertyRuns } from "../support/property.js";
import { temporaryFolder } from "../support/temporary-folder.js";

test("a number in a key is its big-endian double, with the sign bit or all bits flipped", async () => {
  await fc.assert(
    fc.property(fc.oneof(fc.double({ noNaN: true }), fc.integer(), fc.maxSafeInteger()), (number) => {
      const double = Buffer.alloc(8);
      double.writeDoubleBE(number + 0);
      const flipped = double.map((byte, at) => byte ^ (number < 0 ? 0xff : at === 0 ? 0x80 : 0));
      const part = String.fromCharCode(1, ...flipped);
      expect([encodeKey(number), encodeKey([number, number])]).toEqual([part, `\x04${part}${part}`]);
      expect(decodeKey(part)).toBe(number + 0);
    }),
    propertyRuns(500),
  );
});

test("a gap in a tuple key is skipped", () => {
  expect(encodeKey(Object.assign([1], { 2: "a" }))).toBe(encodeKey([1, "a"]));
});

test("a row of any length costs the budget for each of its commas and opening brackets", async () => {
  await fc.assert(
    fc.property(fc.string({ unit: fc.constantFrom(...',{[]}"aЬ'), maxLength: 300 }), (text) => {
      const [commas, objects] = [text.split(",").length - 1, text.split(/[[{]/).length - 1];
      expect(stepsToEncode(text)).toBe(commas + 10 * objects);
      expect(bytesToDecode(text)).toBe(text.length + 64 * objects);
    }),
    propertyRuns(300),
  );
});

test("a file returns texts of any length unchanged, by key and in a scan", async () => {
  const store = await LmdbRecordStore.open(temporaryFolder());
  onTestFinished(() => store.close());
  const texts = [0, 1, 30, 100, 5_000, 300_000, 2].map((count) => "\ufeffé".repeat(count));
  const records = texts.map((text, at): StateRecord => [`t${at}`, text]);
  await store.write(records, 1n);
  expect(records.map(([key]) => store.scan({ start: key, end: undefined }, 1)[0])).toEqual(records);
  expect(records.map(([key]) => store.get(key))).toEqual(texts);
});

test("the stored history of a database has each entry without the records that are no rows", async () => {
  const change = fc
    .tuple(
      fc.constantFrom(RecordKind.table, RecordKind.index, RecordKind.catalog),
      fc.string(),
      fc.option(fc.string({ unit: "grapheme" }), { nil: undefined }),
    )
    .map(([kind, key, text]): RecordChange => [kind + key, text]);
  const id = { session: "s".repeat(16), sequence: 1n, finishedBelow: 1n, knownRevision: 0n };
  const command = encodeCommand(id, 5, "", "put", "1");
  const entryOf = (changes: readonly RecordChange[]) =>
    encodeWrites({ index: 1n, id: "t", base: "", command, outcome: "A7", changes });
  await fc.assert(
    fc.property(fc.array(fc.array(change, { maxLength: 6 }), { maxLength: 4 }), (entries) => {
      const history = new ChangeHistory({ maxChanges: 10, maxBytes: 1e6 });
      for (const [at, changes] of entries.entries())
        history.append({ index: BigInt(at + 1), now: 5, data: entryOf(changes), outcome: new Uint8Array() });
      const loaded = finish(decodeHistory(9n, new StoredHistory(history).records(9n)));
      expect(loaded.changes.map(({ data }) => decodeWrites(data))).toEqual(
        entries.map((changes) =>
          decodeWrites(entryOf(changes.filter(([key]) => key[0] === RecordKind.table))),
        ),
      );
    }),
    propertyRuns(100),
  );
});

test("an index has the stored value of a field, although the row that was put shows another one later", async () => {
  const machine = defineDatabase({
    tables: { rows: table<string, { n: number }>().index("byN", ["n"]) },
    commands: {
      put: {
        apply({ rows }) {
          let reads = 0;
          rows.put("a", new Proxy({ n: 0 }, { get: (_, key) => (key === "n" ? ++reads : undefined) }));
        },
      },
    },
    queries: { ones: ({ rows }) => [...rows.index("byN").range({ prefix: [1] })] },
  });
  await using cluster = await testCluster({ machine, size: 1 });
  await cluster.node(1).commands.put();
  expect(await cluster.node(1).queries.ones()).toEqual([["a", { n: 1 }]]);
});
