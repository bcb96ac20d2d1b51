// Keys and records round-trip, and malformed ones are rejected.

import { isDeepStrictEqual } from "node:util";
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
  GROUP_RECORD_KEYS,
  readEntryKey,
} from "../../../../../src/raft/storage/log/records/keys.js";
import {
  groupChecksum,
  sealRecord,
  unsealRecord,
} from "../../../../../src/raft/storage/log/records/record-codec.js";
import {
  ENTRY_HEADER_BYTES,
  longestContextIn,
  maxEncodedBytes,
  RunEncoder,
  readRun,
  runHardState,
  runProblem,
} from "../../../../../src/raft/storage/log/records/run-codec.js";
import { crc32 } from "../../../../../src/util/checksum.js";
import { propertyRuns } from "../../../../support/property.js";
import { recordOf } from "../../stored-records.js";
import { entriesOf } from "../../support.js";

const u64 = fc.bigInt(0n, 2n ** 64n - 1n);
const bytes = fc.uint8Array({ maxLength: 3 });

/** Returns a copy at a non-zero offset in its buffer. */
function shifted(record: Buffer): Buffer {
  return Buffer.concat([Buffer.alloc(5), record]).subarray(5);
}

test("entries round-trip with their hard state, even with an unknown type", async () => {
  const fields = fc.record({
    term: fc.constantFrom(1n, 1n, 1n, 2n ** 64n - 1n),
    entryType: fc.constantFrom<number>(0, 0, 0, 0, 0, 1, 2, 300, -1),
    context: bytes,
    data: fc.oneof(
      { weight: 9, arbitrary: bytes },
      fc.nat(70_000).map((length) => new Uint8Array(length).fill(7)),
    ),
    syncLog: fc.constantFrom(false, false, false, false, true),
  });
  const hardStates = fc.option(
    fc.tuple(u64, u64, u64).map((values) => newHardState(...values)),
    { nil: undefined, freq: 2 },
  );
  const given = fc.record({
    first: fc.bigInt(1n, 2n ** 64n - 20n),
    all: fc.array(fields, { minLength: 1, maxLength: 12 }),
    groupId: u64,
    hardState: hardStates,
  });
  const property = fc.property(given, ({ first, all, groupId, hardState }) => {
    const entries = all.map((each, at) => ({ ...newNormalEntry(0n, first + BigInt(at)), ...each }));
    const checksum = groupChecksum(groupId);
    const runs = new RunEncoder(maxEncodedBytes(entries)).encode(entries, { checksum, hardState });
    for (const run of runs) expect(runProblem(run, shifted(run.record), checksum)).toBeUndefined();
    const decoded = runs.flatMap((run) => [...readRun(run, shifted(run.record))]);
    expect(isDeepStrictEqual(decoded, entries)).toBe(true);
    expect(runs.map(({ record }) => runHardState(record))).toEqual([
      ...runs.slice(1).map(() => undefined),
      hardState,
    ]);
    const lengths = entries.map(({ entryType, context }) => (entryType === 0 ? context.length : 0));
    expect(Math.max(...runs.map(({ record }) => longestContextIn(record)))).toBe(Math.max(...lengths));
  });
  await fc.assert(property, propertyRuns(100));
});

test("normal entries of one term share records of at most 16 pages", () => {
  const entries = [...entriesOf(1, 600, 1, 256), ...entriesOf(601, 603, 2)];
  const runs = new RunEncoder(maxEncodedBytes(entries)).encode(entries);
  expect(runs.map(({ count }) => count)).toEqual([251, 251, 98, 3]);
});

test.each<[string, (record: Buffer) => unknown]>([
  ["more entries than it has", (record) => record.writeUInt32BE(4, 20)],
  ["fewer entries than it has", (record) => record.writeUInt32BE(2, 20)],
  ["an entry that reaches beyond it", (record) => record.writeUInt16BE(500, ENTRY_HEADER_BYTES)],
])("a run is malformed if it claims %s", (_, change) => {
  const record = recordOf(entriesOf(5, 7, 1));
  change(record);
  record.writeUInt32BE(crc32(record.subarray(4)));
  expect(runProblem({ index: 7n, count: record.readUInt32BE(20) }, record)).toBe("malformed");
});

test("a record is valid only under its own key and group", () => {
  const [own, others] = [groupChecksum(7n), groupChecksum(7n + 2n ** 32n)];
  const entry = recordOf(newNormalEntry(1n, 5n), 7n);
  expect(runProblem({ index: 6n, count: 1 }, entry, own)).toBe("checksum");
  expect(runProblem({ index: 5n, count: 2 }, entry, own)).toBe("checksum");
  expect(runProblem({ index: 5n, count: 1 }, entry, others)).toBe("checksum");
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
      return runProblem({ index: 5n, count: 1 }, record);
    };
    expect([problemWith(3), problemWith(4)]).toEqual([undefined, "malformed"]);
  },
);

test("keys round-trip and are not overwritten by later keys", () => {
  const large = 2n ** 64n - 2n;
  const keys = [entryKey(large), groupEntryKey(3, large, 5n), groupRecordKey(large, GROUP_RECORD_KEYS.state)];
  const others = [entryKey(9n, 4), groupEntryKey(9, 1n, large, 4)];
  expect([...keys, ...others].map(shifted).map((key) => readEntryKey(key) ?? readGroupKey(key))).toEqual([
    { index: large, count: 1 },
    { kind: "entry", sequence: 3, groupId: large, index: 5n, count: 1 },
    { kind: "record", groupId: large, name: "/raft/state" },
    { index: 9n, count: 4 },
    { kind: "entry", sequence: 9, groupId: 1n, index: large, count: 4 },
  ]);
});

test.each([
  ["an entry key with an extra byte", Buffer.concat([entryKey(5n), Buffer.of(0)])],
  ["an entry key with a count of one", Buffer.concat([entryKey(5n), Buffer.of(0, 1)])],
  ["a truncated entry key", entryKey(5n).subarray(0, -1)],
  ["an entry key with a wrong prefix", entryKey(5n).fill("-", 11, 12)],
  ["a group entry key with an extra byte", Buffer.concat([groupEntryKey(1, 7n, 5n), Buffer.of(0)])],
  ["a truncated group entry key", groupEntryKey(1, 7n, 5n).subarray(0, -1)],
  ["a group entry key with a wrong prefix", groupEntryKey(1, 7n, 5n).fill("m", 0, 1)],
  ["a group entry key with an unsafe sequence number", groupEntryKey(2 ** 53, 7n, 5n)],
  ["a group record key without a name", groupRecordKey(7n, GROUP_RECORD_KEYS.state).subarray(0, 9)],
])("does not parse %s", (_, key) => {
  expect(readEntryKey(key)).toBeUndefined();
  expect(readGroupKey(key)).toBeUndefined();
});
