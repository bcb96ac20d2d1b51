// The hand-written codecs produce the bytes of protobuf-es, at every boundary of a varint.

import { create, equals, fromBinary, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { TxnRequestSchema } from "../../../../src/gen/etcd/rpc_pb.js";
import { KvPastPageSchema, KvRecordSchema } from "../../../../src/gen/records/store_pb.js";
import { encodeEtcdTxn } from "../../../../src/store/kv/commands/kv-command.js";
import { keyBytes, keyText } from "../../../../src/store/kv/kv-key.js";
import {
  historyChangeBytes,
  leaseIdOf,
  putHistoryChange,
  putRecord,
  readHistoryChanges,
  readRecord,
  recordBytes,
} from "../../../../src/store/kv/tables/kv-wire.js";

const EDGES = [7n, 14n, 21n, 28n, 31n, 32n, 35n, 42n, 49n, 53n, 56n, 63n].flatMap((bits) => [
  (1n << bits) - 1n,
  1n << bits,
  (1n << bits) + 1n,
]);
const NUMBERS = [0n, 1n, ...EDGES, (1n << 64n) - 1n];
const SIZES = [0, 1, 31, 127, 128, 129, 255, 16_383, 16_384, 70_000, 1024 * 1024];

function bytesOf(length: number): Uint8Array {
  return new Uint8Array(length).map((_, at) => at * 31);
}

test("history changes encode as in protobuf-es and round-trip", () => {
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

test("unknown fields in a record or a page of changes are skipped", () => {
  const later = [(14 << 3) | 2, 2, 4 << 3, 9];
  const record = create(KvRecordSchema, { version: 1n });
  expect(readRecord(Uint8Array.of(...toBinary(KvRecordSchema, record), ...later))).toMatchObject(record);
  const change = [1 << 3, 5, (2 << 3) | 2, 1, 0x6b];
  const pageOf = (body: readonly number[]) => [(1 << 3) | 2, body.length, ...body];
  for (const page of [[...later, ...pageOf(change)], pageOf([...later, ...change])]) {
    expect(readHistoryChanges(Uint8Array.from(page))).toEqual([{ revision: 5n, key: "k" }]);
  }
});

test("a record encodes as in protobuf-es and round-trips, including its lease id", () => {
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

test("the unknown fields of a request are not written to the log", () => {
  const request = fromBinary(TxnRequestSchema, Uint8Array.of((14 << 3) | 3, (14 << 3) | 4));
  expect(encodeEtcdTxn(request)).toEqual(encodeEtcdTxn(create(TxnRequestSchema)));
});
