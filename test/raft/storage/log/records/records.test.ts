// Keys and records round-trip, and malformed ones are rejected.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { newHardState, newNormalEntry } from "../../../../../src/raft/core/messages.js";
import {
  groupEntryKey,
  groupRecordKey,
  readGroupKey,
} from "../../../../../src/raft/storage/log/records/group-keys.js";
import {
  entryKey,
  entryKeyIndex,
  GROUP_RECORD_KEYS,
} from "../../../../../src/raft/storage/log/records/keys.js";
import {
  ENTRY_HEADER_BYTES,
  entryRecordHardState,
  entryRecordIndex,
  entryRecordProblem,
  entryRecordTerm,
  groupChecksum,
  readEntryRecord,
  sealRecord,
  unsealRecord,
} from "../../../../../src/raft/storage/log/records/record-codec.js";
import { crc32 } from "../../../../../src/util/checksum.js";
import { propertyRuns } from "../../../../support/property.js";
import { recordOf } from "../../stored-records.js";

const u64 = fc.bigInt(0n, 2n ** 64n - 1n);
const bytes = fc.uint8Array({ maxLength: 3 });

/** Returns a copy at a non-zero offset in its buffer. */
function shifted(record: Buffer): Buffer {
  return Buffer.concat([Buffer.alloc(5), record]).subarray(5);
}

test("an entry round-trips with its hard state, even with an unknown type", async () => {
  const fields = fc.record({
    index: u64,
    term: u64,
    entryType: fc.constantFrom<number>(0, 1, 2, 300, -1),
    context: bytes,
    data: bytes,
    syncLog: fc.boolean(),
  });
  const hardStates = fc.option(
    fc.tuple(u64, u64, u64).map((values) => newHardState(...values)),
    { nil: undefined, freq: 2 },
  );
  const property = fc.property(fields, u64, hardStates, (generated, groupId, hardState) => {
    const entry = { ...newNormalEntry(0n, 0n), ...generated };
    const record = shifted(recordOf(entry, groupId, hardState));
    expect(entryRecordProblem(entry.index, record, groupChecksum(groupId))).toBeUndefined();
    expect(readEntryRecord(record)).toEqual(entry);
    expect([entryRecordIndex(record), entryRecordTerm(record)]).toEqual([entry.index, entry.term]);
    expect(entryRecordHardState(record)).toEqual(hardState);
  });
  await fc.assert(property, propertyRuns(100));
});

test("a record is valid only under its own key and group", () => {
  const [own, others] = [groupChecksum(7n), groupChecksum(7n + 2n ** 32n)];
  const entry = recordOf(newNormalEntry(1n, 5n), 7n);
  expect(entryRecordProblem(6n, entry, own)).toBe("checksum");
  expect(entryRecordProblem(5n, entry, others)).toBe("checksum");
  const { confState, snapshot } = GROUP_RECORD_KEYS;
  const record = shifted(sealRecord(confState, Buffer.alloc(0), own));
  expect(unsealRecord(confState, record, own)).toHaveLength(0);
  expect(unsealRecord(snapshot, record, own)).toBeUndefined();
  expect(unsealRecord(confState, record, others)).toBeUndefined();
  expect(unsealRecord(confState, record)).toBeUndefined();
});

test.each([undefined, newHardState(1n, 2n, 3n)])(
  "a context may not extend beyond the record's data (%#)",
  (hardState) => {
    const record = recordOf(newNormalEntry(1n, 5n, Buffer.from("abc")), 0n, hardState);
    const problemWith = (contextBytes: number) => {
      record.writeUInt32BE(contextBytes, ENTRY_HEADER_BYTES - 4);
      record.writeUInt32BE(crc32(record.subarray(4)));
      return entryRecordProblem(5n, record);
    };
    expect([problemWith(3), problemWith(4)]).toEqual([undefined, "malformed"]);
  },
);

test("keys round-trip and are not overwritten by later keys", () => {
  const large = 2n ** 64n - 2n;
  const keys = [entryKey(large), groupEntryKey(3, large, 5n), groupRecordKey(large, GROUP_RECORD_KEYS.state)];
  const others = [entryKey(1n), groupEntryKey(1, 1n, large)];
  expect([...keys, ...others].map(shifted).map((key) => entryKeyIndex(key) ?? readGroupKey(key))).toEqual([
    large,
    { kind: "entry", sequence: 3, groupId: large, index: 5n },
    { kind: "record", groupId: large, name: "/raft/state" },
    1n,
    { kind: "entry", sequence: 1, groupId: 1n, index: large },
  ]);
});

test.each([
  ["an entry key with an extra byte", Buffer.concat([entryKey(5n), Buffer.of(0)])],
  ["a truncated entry key", entryKey(5n).subarray(0, -1)],
  ["an entry key with a wrong prefix", entryKey(5n).fill("-", 11, 12)],
  ["a group entry key with an extra byte", Buffer.concat([groupEntryKey(1, 7n, 5n), Buffer.of(0)])],
  ["a truncated group entry key", groupEntryKey(1, 7n, 5n).subarray(0, -1)],
  ["a group entry key with a wrong prefix", groupEntryKey(1, 7n, 5n).fill("m", 0, 1)],
  ["a group entry key with an unsafe sequence number", groupEntryKey(2 ** 53, 7n, 5n)],
  ["a group record key without a name", groupRecordKey(7n, GROUP_RECORD_KEYS.state).subarray(0, 9)],
])("does not parse %s", (_, key) => {
  expect(entryKeyIndex(key)).toBeUndefined();
  expect(readGroupKey(key)).toBeUndefined();
});
