// What a RangeRequest of etcd's makes of the keys that are found, whatever the pages in which they are read.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import fc from "fast-check";
import { expect, test } from "vitest";
import {
  RangeRequest_SortOrder,
  RangeRequestSchema,
  RangeResponseSchema,
} from "../../../../src/gen/etcd/rpc_pb.js";
import { KeyValueSchema } from "../../../../src/gen/service_pb.js";
import {
  etcdSpan,
  isPlainGet,
  type ReadPage,
  readEtcdRange,
} from "../../../../src/placement/kv/commands/kv-etcd-range.js";
import { keyText } from "../../../../src/placement/kv/kv-key.js";
import { propertyRuns } from "../../../support/property.js";
import { etcdRange } from "../plain-store.js";

const few = fc.integer({ min: 0, max: 3 }).map(BigInt);
const entry = fc.record({
  value: fc.constantFrom("", "x", "y").map((text) => Buffer.from(text)),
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

test("a range has the keys, the number and the word of more that a plain list has, however it is read", () => {
  const run = (
    records: readonly (typeof entry extends fc.Arbitrary<infer T> ? T : never)[],
    ...rest: Rest
  ) => {
    const [asked, pageKeys] = rest;
    const entries = records.map((record, at) => create(KeyValueSchema, { key: `k${at}`, ...record }));
    const read: ReadPage = (span, limit, _, keysOnly) => {
      const found = entries.filter(({ key }) => span.includes(key));
      const page = found.slice(0, Math.min(limit, pageKeys));
      const shown = keysOnly ? page.map((one) => ({ ...one, value: new Uint8Array() })) : page;
      return { entries: shown, more: found.length > page.length, bytes: 0 };
    };
    const whole = create(RangeRequestSchema, { ...asked, key: Buffer.from("k"), rangeEnd: Buffer.from("l") });
    const reading = readEtcdRange(read, whole);
    let step = reading.next();
    while (step.done !== true) step = reading.next();
    const plain = etcdRange(
      entries.map((one) => [Buffer.from(one.key).toString("hex"), one]),
      // A negative limit is none.
      { ...whole, limit: whole.limit < 0n ? 0n : whole.limit },
    );
    expect(step.value).toEqual(create(RangeResponseSchema, plain));
  };
  fc.assert(
    fc.property(fc.array(entry, { maxLength: 5 }), request, fc.integer({ min: 1, max: 6 }), run),
    propertyRuns(200),
  );
});

type Rest = readonly [typeof request extends fc.Arbitrary<infer T> ? T : never, number];

/** Of ten keys in pages of three, each of 100 bytes: whether it was read with its values, and the bytes that are held after it. */
function pagesOf(asked: MessageInitShape<typeof RangeRequestSchema>): string[] {
  const entries = Array.from({ length: 10 }, (_, at) => create(KeyValueSchema, { key: `k${at}` }));
  const steps: string[] = [];
  const read: ReadPage = (span, _limit, _maxBytes, keysOnly) => {
    steps.push(keysOnly ? "keys" : "values");
    const found = entries.filter(({ key }) => span.includes(key));
    return { entries: found.slice(0, 3), more: found.length > 3, bytes: 100 };
  };
  const whole = { ...create(RangeRequestSchema, asked), key: Buffer.from("k"), rangeEnd: Buffer.from("l") };
  for (const { bytes } of readEtcdRange(read, whole)) steps.push(`${bytes}`);
  return steps;
}

test.each<[string, MessageInitShape<typeof RangeRequestSchema>, string]>([
  ["all", {}, "values 100 values 200 values 300 values"],
  ["the first three", { limit: 3n }, "values 100 keys 100 keys 100 keys"],
  ["the first four by key", { limit: 4n, sortOrder: 1 }, "values 100 values 200 keys 200 keys"],
  ["the last one", { limit: 1n, sortOrder: 2 }, "values 100 values 200 values 300 values"],
  ["keys", { keysOnly: true }, "keys 100 keys 200 keys 300 keys"],
  ["their number", { countOnly: true }, "keys 0 keys 0 keys 0 keys"],
])(
  "who asks for %s has no more read and held than it takes, and others have their turn",
  (_, asked, steps) => {
    expect(pagesOf(asked).join(" ")).toBe(steps);
  },
);

test("keys descend by their bytes, and have the lease that etcd's clients know", () => {
  const keys = ["\uffee", "\u{1f600}"];
  const entries = keys.map((key) => create(KeyValueSchema, { key, leaseId: 2n ** 64n - 1n }));
  const asked = create(RangeRequestSchema, { sortOrder: RangeRequest_SortOrder.DESCEND });
  expect(readEtcdRange(() => ({ entries, more: false, bytes: 0 }), asked).next().value).toMatchObject({
    kvs: keys.toReversed().map((key) => ({ key: Buffer.from(key), lease: -1n })),
  });
});

test("a request is a plain get unless one of its fields may change the answer for its key", () => {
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
  const isPlain = (asked: MessageInitShape<typeof RangeRequestSchema>) =>
    isPlainGet(create(RangeRequestSchema, asked));
  expect(Object.entries(given).filter(([field, value]) => isPlain({ [field]: value }))).toEqual([]);
  expect(isPlain({ key: Buffer.from("k"), revision: -1n, limit: 1n, serializable: true })).toBe(true);
});

test.each<[string, number[], number[], number[][]]>([
  ["is empty", [1], [], [[1]]],
  ["is a zero byte", [1], [0], [[1], [1, 0], [0xff], [0xff, 0]]],
  ["begins with a zero byte", [0], [0, 1], [[0], [0, 0]]],
  ["is another byte", [0], [1], [[0], [0, 0]]],
  ["is before the key", [0xff], [1], []],
  ["is what would end the prefix of the key as text", [0xff], [0xef, 0xbf, 0xbe], []],
])("a range whose end %s has the keys that it has in etcd", (_, key, rangeEnd, expected) => {
  const span = etcdSpan(Buffer.from(key), Buffer.from(rangeEnd));
  const keys = [[0], [0, 0], [1], [1, 0], [0xff], [0xff, 0]];
  expect(keys.filter((each) => span.includes(keyText(Buffer.from(each))))).toEqual(expected);
  expect([...span.start]).toEqual(key);
});
