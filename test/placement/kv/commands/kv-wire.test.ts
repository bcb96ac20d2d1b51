// What is encoded by hand is what protobuf-es encodes, byte for byte: sizes and numbers at every edge of a varint, keys
// of every width of UTF-8, with and without condition and write id.

import { create, equals, fromBinary, toBinary } from "@bufbuild/protobuf";
import fc from "fast-check";
import { expect, test } from "vitest";
import {
  KvCommandSchema,
  KvPastPageSchema,
  KvRecordSchema,
  KvResultSchema,
  SessionProblem,
} from "../../../../src/gen/records_pb.js";
import { WriteIdSchema } from "../../../../src/gen/service_pb.js";
import {
  encodeSetCommand,
  encodeWriteResult,
  historyChangeBytes,
  leaseIdOf,
  newResult,
  putHistoryChange,
  putRecord,
  readHistoryChanges,
  readRecord,
  readSetCommand,
  readWriteResult,
  recordBytes,
} from "../../../../src/placement/kv/commands/kv-wire.js";
import { keyBytes, keyText } from "../../../../src/placement/kv/kv-key.js";
import { propertyRuns } from "../../../support/property.js";

const EDGES = [7n, 14n, 21n, 28n, 31n, 32n, 35n, 42n, 49n, 53n, 56n, 63n].flatMap((bits) => [
  (1n << bits) - 1n,
  1n << bits,
  (1n << bits) + 1n,
]);
const NUMBERS = [0n, 1n, ...EDGES, (1n << 64n) - 1n];
const SIZES = [0, 1, 31, 127, 128, 129, 255, 16_383, 16_384, 70_000, 1024 * 1024];
const KEYS = ["", "a", "grüße/€/𝄞", "k".repeat(127), "k".repeat(128), "ü".repeat(500), "\ud800 alone"];

function bytesOf(length: number): Uint8Array {
  return Uint8Array.from({ length }, (_, at) => at * 31);
}

test("a set is encoded as protobuf-es encodes it", () => {
  const writeId = create(WriteIdSchema, { clientId: bytesOf(16), sequence: 1n << 40n });
  for (const key of KEYS) {
    for (const size of SIZES) {
      const value = bytesOf(size);
      for (const ifModRevision of [undefined, 0n, 1n, (1n << 64n) - 1n]) {
        for (const id of [undefined, writeId]) {
          const condition = ifModRevision === undefined ? {} : { ifModRevision };
          const command = create(KvCommandSchema, {
            command: { case: "set", value: { key, value, ...condition } },
            ...(id === undefined ? {} : { writeId: id }),
          });
          const ours = encodeSetCommand(key, value, ifModRevision, id);
          const same = Buffer.compare(ours, toBinary(KvCommandSchema, command)) === 0;
          expect(same, `${key.slice(0, 10)} ${size} ${ifModRevision} ${id !== undefined}`).toBe(true);
        }
      }
    }
  }
});

test("so is the lease of a set", () => {
  for (const leaseId of NUMBERS) {
    const set = { key: "k", value: bytesOf(3), leaseId };
    const command = create(KvCommandSchema, { command: { case: "set", value: set } });
    const ours = encodeSetCommand("k", bytesOf(3), undefined, undefined, leaseId);
    expect(Buffer.compare(ours, toBinary(KvCommandSchema, command)), `${leaseId}`).toBe(0);
  }
});

test("so is every number of a write id", () => {
  for (const field of ["sequence", "finishedBelow", "knownRevision"]) {
    for (const number of NUMBERS) {
      const writeId = create(WriteIdSchema, { clientId: bytesOf(16), [field]: number });
      const command = create(KvCommandSchema, { command: { case: "set", value: { key: "k" } }, writeId });
      const ours = encodeSetCommand("k", bytesOf(0), undefined, writeId);
      expect(ours, `${field} ${number}`).toStrictEqual(toBinary(KvCommandSchema, command));
    }
  }
});

test("changes of the past are encoded as protobuf-es encodes them, and read back", () => {
  const previous = create(KvRecordSchema, { value: bytesOf(200), version: 1n, leaseId: 1n << 63n });
  for (const key of ["a", "k".repeat(128), "grüße/€/𝄞", keyText(Buffer.of(0x61, 0xff))]) {
    const changes = [undefined, previous, { ...previous, leaseId: 1n }].map((before, at) => ({
      revision: 127n + BigInt(at),
      key,
      previous: before,
    }));
    for (const some of [changes, changes.toSpliced(1, 1)]) {
      const sizes = some.map((each) => historyChangeBytes(each.revision, key, each.previous));
      const ours = Buffer.alloc(sizes.reduce((sum, size) => sum + size));
      some.reduce((at, each) => putHistoryChange(ours, at, each.revision, key, each.previous), 0);
      const page = create(KvPastPageSchema, {
        changes: some.map(({ revision, previous }) => ({
          revision,
          key: keyBytes(key),
          ...(previous && { previous }),
        })),
      });
      const theirs = toBinary(KvPastPageSchema, page);
      expect(Uint8Array.from(ours)).toEqual(theirs);
      expect(readHistoryChanges(theirs)).toEqual(some);
    }
  }
});

test("a field of a later version in a record or in a page of changes is passed over", () => {
  const later = [(14 << 3) | 2, 2, 4 << 3, 9];
  const record = create(KvRecordSchema, { version: 1n });
  expect(readRecord(Uint8Array.of(...toBinary(KvRecordSchema, record), ...later))).toMatchObject(record);
  const change = [1 << 3, 5, (2 << 3) | 2, 1, 0x6b];
  const pageOf = (body: readonly number[]) => [(1 << 3) | 2, body.length, ...body];
  for (const page of [[...later, ...pageOf(change)], pageOf([...later, ...change])]) {
    expect(readHistoryChanges(Uint8Array.from(page))).toEqual([{ revision: 5n, key: "k" }]);
  }
});

test("a record is encoded as protobuf-es encodes it, and read back, and its lease is found in it", () => {
  for (const [at, number] of NUMBERS.entries()) {
    const record = create(KvRecordSchema, {
      value: bytesOf(SIZES[at % SIZES.length] ?? 0),
      createRevision: number,
      modRevision: NUMBERS[(at + 5) % NUMBERS.length] ?? 0n,
      version: NUMBERS[(at + 11) % NUMBERS.length] ?? 0n,
      leaseId: NUMBERS[(at * 7) % NUMBERS.length] ?? 0n,
    });
    const ours = Buffer.alloc(3 + recordBytes(record));
    putRecord(ours, 3, record);
    const same = Buffer.compare(ours.subarray(3), toBinary(KvRecordSchema, record)) === 0;
    expect(same, `${number}`).toBe(true);
    expect(leaseIdOf(ours.subarray(3))).toBe(record.leaseId);
    expect(equals(KvRecordSchema, readRecord(ours.subarray(3)), record)).toBe(true);
  }
});

const number = fc.oneof(fc.constantFrom(...NUMBERS), fc.bigInt({ min: 0n, max: 1n << 53n }));
const bytes = fc.uint8Array({ maxLength: 40 });
const command = fc
  .record({
    key: fc.oneof(fc.constantFrom(...KEYS), fc.string({ maxLength: 20 })),
    value: bytes,
    condition: fc.option(number, { nil: undefined }),
    leaseId: number,
    writeId: fc.option(
      fc.record({ clientId: bytes, sequence: number, finishedBelow: number, knownRevision: number }),
      { nil: undefined },
    ),
  })
  .map(({ key, value, condition, leaseId, writeId }) =>
    encodeSetCommand(key, value, condition, writeId && create(WriteIdSchema, writeId), leaseId),
  );
/** Bytes to be put in the place of others. */
const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 3 });

test("what is read by hand is what protobuf-es reads, damaged bytes included", () => {
  let read = 0;
  fc.assert(
    fc.property(command, damage, (encoded, changes) => {
      for (const [at, byte] of changes) encoded[at % encoded.length] = byte;
      const ours = readSetCommand(encoded);
      if (ours === undefined) return;
      read += 1;
      const theirs = fromBinary(KvCommandSchema, encoded, { readUnknownFields: false });
      expect(equals(KvCommandSchema, ours, theirs)).toBe(true);
    }),
    propertyRuns(3_000),
  );
  expect(read).toBeGreaterThan(200);
});

test("the result of a write is encoded and read as by protobuf-es; any other is left to it", () => {
  for (const [at, revision] of NUMBERS.entries()) {
    const result = newResult(revision, at % 2 === 0, NUMBERS[(at + 5) % NUMBERS.length]);
    const encoded = toBinary(KvResultSchema, create(KvResultSchema, result));
    expect(Buffer.compare(encodeWriteResult(result) ?? Buffer.alloc(0), encoded)).toBe(0);
    const read = readWriteResult(encoded);
    if (revision < 2n ** 53n && result.modRevision < 2n ** 53n) expect(read).toEqual(result);
    else expect(read).toBeUndefined();
  }
  for (const more of [
    ...[{ refused: true }, { rejected: "no" }, { overLimit: "no" }, { missingLeaseId: 1n }],
    ...[
      { sessionProblem: SessionProblem.EXPIRED },
      { leaseId: 1n },
      { deleted: 1n },
      { txn: {} },
      { etcdTxn: {} },
    ],
  ]) {
    const result = create(KvResultSchema, { revision: 3n, ...more });
    expect(encodeWriteResult(result)).toBeUndefined();
    expect(readWriteResult(toBinary(KvResultSchema, result))).toBeUndefined();
  }
});
