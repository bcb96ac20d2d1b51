// How etcd's RangeRequest filters, sorts and limits the matching keys.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import {
  type RangeRequest,
  RangeRequest_SortOrder,
  RangeRequest_SortTarget,
  RangeRequestSchema,
  type RangeResponse,
  RangeResponseSchema,
} from "../../../../src/gen/etcd/rpc_pb.js";
import { KeyValueSchema } from "../../../../src/gen/raftnode/kv_pb.js";
import { type KvRecord, KvRecordSchema } from "../../../../src/gen/records/store_pb.js";
import { readEtcdRange } from "../../../../src/store/etcd/etcd-reads.js";
import { etcdRangeQuery, etcdSpan, isPlainGet } from "../../../../src/store/kv/commands/kv-etcd-range.js";
import { keyText } from "../../../../src/store/kv/kv-key.js";
import { type RangeQuery, readRange } from "../../../../src/store/kv/ranges/kv-range.js";
import { finish } from "../../../../src/util/work.js";
import { propertyRuns } from "../../../support/property.js";
import { etcdRange } from "../plain-store.js";
import { memoryStore } from "../support.js";

const few = fc.integer({ min: 0, max: 3 }).map(BigInt);
const entry = fc.record({
  value: fc.constantFrom("", "x", "y").map((text) => new TextEncoder().encode(text)),
  createRevision: few,
  modRevision: few,
  version: few,
});
const rareBound = fc.oneof({ weight: 4, arbitrary: fc.constant(0n) }, few);
const request = fc.record({
  limit: fc.integer({ min: -1, max: 5 }).map(BigInt),
  sortTarget: fc.nat(4),
  sortOrder: fc.nat(2),
  keysOnly: fc.boolean(),
  countOnly: fc.constantFrom(false, false, false, true),
  minModRevision: rareBound,
  maxModRevision: rareBound,
  minCreateRevision: rareBound,
  maxCreateRevision: rareBound,
});

function rangeOf(
  records: readonly (readonly [string, MessageInitShape<typeof KvRecordSchema>])[],
  fields: RangeRequest,
): RangeResponse {
  const store = memoryStore();
  for (const [key, record] of records) store.records.set(key, create(KvRecordSchema, record));
  for (const _ of [1, 2, 3]) store.state.history.commit();
  return finish(store.state.read((view) => readEtcdRange(view, fields)));
}

const ALL_KEYS = { key: Buffer.of(0), rangeEnd: Buffer.of(0) };

function expectAsPlainList(
  records: readonly (typeof entry extends fc.Arbitrary<infer T> ? T : never)[],
  fields: Partial<RangeRequest>,
): void {
  const entries = records.map((record, at) => [`k${String(at).padStart(5, "0")}`, record] as const);
  const whole = { ...create(RangeRequestSchema, ALL_KEYS), ...fields };
  const plain = etcdRange(
    entries.map(([key, record]) => [
      Buffer.from(key).toString("hex"),
      create(KeyValueSchema, { key, ...record }),
    ]),
    // A negative limit means no limit.
    { ...whole, limit: whole.limit < 0n ? 0n : whole.limit },
  );
  expect(rangeOf(entries, whole)).toEqual(create(RangeResponseSchema, plain));
}

test("a range returns the same keys, count and more flag as a plain list", async () => {
  await fc.assert(
    fc.property(fc.array(entry, { maxLength: 5 }), request, expectAsPlainList),
    propertyRuns(200),
  );
});

test.each([1, 2])("a range too large to sort in one step is sorted with sortOrder %i", async (sortOrder) => {
  const records = await fc.sample(entry, { seed: 1, numRuns: 5_000 });
  expectAsPlainList(records, { sortTarget: 4, sortOrder, limit: 3n });
});

const { MOD, VALUE } = RangeRequest_SortTarget;

/** Translates the request, and allows a sort by value to hold only `sortValueBytes` of values. */
function queryOf(fields: Partial<RangeRequest>, sortValueBytes: number): RangeQuery {
  const query = etcdRangeQuery({ ...create(RangeRequestSchema, ALL_KEYS), ...fields }, 0);
  return query.sortValueBytes === undefined ? query : { ...query, sortValueBytes };
}

test.each<[string, Partial<RangeRequest>, number, number]>([
  ["the neighbours of filtered records", { sortTarget: MOD, minModRevision: 99n }, 10, 50_000],
  ["values that it does not return", { sortTarget: MOD, keysOnly: true }, 1_000, 50_000],
  // One step may compare the records of two scanned chunks, which are half of the 2 MB.
  ["all values while it sorts by value", { sortTarget: VALUE, keysOnly: true }, 1_000, 1_500_000],
])("a sorted range does not retain %s", (_, fields, length, maxBytes) => {
  const { records, state } = memoryStore();
  let shared = Buffer.alloc(0);
  for (let at = 0; at < 1_000; at += 1) {
    // Rows that are read from LMDB share memory in this way.
    if (at % 8 === 0) shared = Buffer.alloc(16_000, at);
    const value = shared.subarray((at % 8) * 2_000).subarray(0, 2_000);
    records.set(`k${1_000 + at}`, create(KvRecordSchema, { value, modRevision: BigInt(at % 100) }));
  }
  state.history.commit();
  const query = queryOf(fields, 100_000);
  // So few records are sorted in one step, which therefore compares all that are retained.
  const compared = new Set<ArrayBufferLike>();
  const sortBy = (a: KvRecord, b: KvRecord): number => {
    compared.add(a.value.buffer).add(b.value.buffer);
    return query.sortBy?.(a, b) ?? 0;
  };
  const work = state.read(({ reader }) => readRange(reader, { ...query, sortBy }));
  for (let isDone = false; !isDone; compared.clear()) {
    const step = work.next();
    expect([...compared].reduce((sum, { byteLength }) => sum + byteLength, 0)).toBeLessThan(maxBytes);
    isDone = step.done === true;
    if (step.done === true) expect(step.value.entries).toHaveLength(length);
  }
});

test("keys that are sorted by value in several passes are the same as in one pass", async () => {
  const held = fc.integer({ min: 1, max: 6 });
  const property = fc.property(fc.array(entry), request, held, fc.nat(40), (all, fields, bytes, maxBytes) => {
    const { records, state } = memoryStore();
    for (const [at, record] of all.entries()) records.set(`k${at}`, create(KvRecordSchema, record));
    for (const _ of [1, 2, 3]) state.history.commit();
    const read = (sortValueBytes: number) => {
      const query = queryOf({ ...fields, sortTarget: VALUE, keysOnly: true }, sortValueBytes);
      return finish(state.read(({ reader }) => readRange(reader, { ...query, maxBytes })));
    };
    expect(read(bytes)).toEqual(read(Number.POSITIVE_INFINITY));
  });
  await fc.assert(property, propertyRuns(200));
});

test("descending order is by bytes, and lease ids are signed as in etcd", () => {
  const keys = ["\uffee", "\u{1f600}"];
  const fields = create(RangeRequestSchema, { ...ALL_KEYS, sortOrder: RangeRequest_SortOrder.DESCEND });
  expect(
    rangeOf(
      keys.map((key) => [key, { leaseId: 2n ** 64n - 1n }]),
      fields,
    ),
  ).toMatchObject({
    kvs: keys.toReversed().map((key) => ({ key: Buffer.from(key), lease: -1n })),
  });
});

test("a request is a plain get unless a field can change the response", () => {
  const given = {
    minModRevision: 1n,
    maxModRevision: 1n,
    minCreateRevision: 1n,
    maxCreateRevision: 1n,
    rangeEnd: Buffer.of(0),
    revision: 1n,
    keysOnly: true,
    countOnly: true,
  };
  const isPlain = (fields: MessageInitShape<typeof RangeRequestSchema>) =>
    isPlainGet(create(RangeRequestSchema, fields));
  expect(Object.entries(given).filter(([field, value]) => isPlain({ [field]: value }))).toEqual([]);
  expect(isPlain({ key: Buffer.from("k"), revision: -1n, limit: 1n, serializable: true })).toBe(true);
});

test.each<[string, number[], number[], number[][]]>([
  ["is empty", [1], [], [[1]]],
  ["is a zero byte", [1], [0], [[1], [1, 0], [0xff], [0xff, 0]]],
  ["begins with a zero byte", [0], [0, 1], [[0], [0, 0]]],
  ["is another byte", [0], [1], [[0], [0, 0]]],
  ["is before the key", [0xff], [1], []],
  ["is the key's prefix end as text", [0xff], [0xef, 0xbf, 0xbe], []],
])("a range whose end %s selects the same keys as in etcd", (_, key, rangeEnd, expected) => {
  const span = etcdSpan(Buffer.from(key), Buffer.from(rangeEnd));
  const keys = [[0], [0, 0], [1], [1, 0], [0xff], [0xff, 0]];
  expect(keys.filter((each) => span.includes(keyText(Buffer.from(each))))).toEqual(expected);
  expect([...span.start]).toEqual(key);
});
