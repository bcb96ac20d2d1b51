// Splitting and truncating responses: every part fits a gRPC client's message limit, nothing is lost, and no more is cut than
// necessary.

import { create, toBinary } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import {
  Compare_Relation,
  KeyValueSchema,
  type TxnOperation,
  TxnOperationSchema,
  TxnRequestSchema,
  TxnResponseSchema,
  type WatchEvent,
  WatchEventSchema,
  WatchResponseSchema,
} from "../../../../src/gen/raftnode/kv_pb.js";
import { KvRecordSchema } from "../../../../src/gen/records/store_pb.js";
import { operationMessage, type TxnStep } from "../../../../src/store/client/kv.js";
import { decodeResult, encodeSet, encodeTxn } from "../../../../src/store/kv/commands/kv-command.js";
import { txnProblem } from "../../../../src/store/kv/commands/kv-service-txn.js";
import {
  limitEntries,
  limitTxnResponse,
  splitResponse,
  txnResponseProblem,
} from "../../../../src/store/kv/service/kv-response-limits.js";
import { finish } from "../../../../src/util/work.js";
import { propertyRuns } from "../../../support/property.js";
import { memoryStore } from "../support.js";

const MIB = 1024 * 1024;
const MAX_MESSAGE_BYTES = 4 * MIB;
/** The largest revision, since its encoded size counts too. */
const HIGH = (1n << 63n) - 1n;

const VALUES = new Map(
  [0, 10, 1_000, 500_000, 700_000, MIB, 2 * MIB, 3 * MIB].map((size) => [size, Buffer.alloc(size)]),
);
const bytesOfSize = (size: number) => VALUES.get(size) ?? Buffer.alloc(size);

const entryOf = (valueBytes: number, modRevision = HIGH) =>
  create(KeyValueSchema, {
    key: "ключ".repeat(10),
    value: bytesOfSize(valueBytes),
    createRevision: HIGH,
    modRevision,
    version: HIGH,
    leaseId: HIGH,
  });

/** The encoded size of an event with both entries, without their values. The lengths of larger values take a few more bytes. */
const EVENT_BYTES =
  32 +
  toBinary(
    WatchResponseSchema,
    create(WatchResponseSchema, { events: [{ entry: entryOf(0), previous: entryOf(0) }] }),
  ).length;
const bytesOf = ({ entry, previous }: WatchEvent) =>
  EVENT_BYTES + (entry?.value.length ?? 0) + (previous?.value.length ?? 0);

test("a watch response is split into parts that fit, each safe to resume from", async () => {
  const sizes = [0, 1_000, 500_000, MIB, 2 * MIB, 3 * MIB];
  const values = fc.record({
    value: fc.constantFrom(...sizes),
    previous: fc.constantFrom(undefined, undefined, ...sizes),
    isNextRevision: fc.boolean(),
  });
  await fc.assert(
    fc.property(fc.array(values, { minLength: 1, maxLength: 12 }), (all) => {
      let last = HIGH - 20n;
      const events = all.map(({ value, previous, isNextRevision }) => {
        if (isNextRevision) last += 1n;
        const before = previous === undefined ? {} : { previous: entryOf(previous) };
        return create(WatchEventSchema, { entry: entryOf(value, last), ...before });
      });
      const parts = [...splitResponse(create(WatchResponseSchema, { revision: last, events }))];
      const received = parts.flatMap((part) => part.events);
      expect(received).toHaveLength(events.length);
      expect(received.every(({ entry }, at) => entry === events[at]?.entry)).toBe(true);
      for (const [at, { previous, previousOmitted }] of received.entries()) {
        const before = events[at]?.previous;
        expect(previousOmitted).toBe(before !== undefined && previous === undefined);
        if (previousOmitted)
          expect(bytesOf(events[at] ?? create(WatchEventSchema))).toBeGreaterThan(MAX_MESSAGE_BYTES - 20_000);
      }
      for (const [at, part] of parts.entries()) {
        const bytes = part.events.reduce((sum, event) => sum + bytesOf(event), 0);
        expect(bytes).toBeLessThan(MAX_MESSAGE_BYTES);
        const next = parts[at + 1]?.events[0];
        const [here, there] = [part.events.at(-1)?.entry?.modRevision, next?.entry?.modRevision];
        expect([part.revision, part.partial]).toEqual(
          there === undefined ? [last, false] : [there - 1n, here === there],
        );
        if (next !== undefined) expect(bytes + bytesOf(next)).toBeGreaterThan(MAX_MESSAGE_BYTES - 20_000);
      }
    }),
    propertyRuns(60),
  );
});

test("a value larger than a response is sent alone, without an omission flag", () => {
  const events = [1n, 2n].map((revision) => create(WatchEventSchema, { entry: entryOf(5 * MIB, revision) }));
  const parts = [...splitResponse(create(WatchResponseSchema, { revision: 2n, events }))];
  expect(parts.map((part) => [part.revision, ...part.events.map((event) => event.previousOmitted)])).toEqual([
    [1n, false],
    [2n, false],
  ]);
});

test("many small changes are split into parts that fit", () => {
  const event = create(WatchEventSchema, { entry: entryOf(0), previous: entryOf(0) });
  const events = Array.from({ length: 50_000 }, () => event);
  const parts = [...splitResponse(create(WatchResponseSchema, { revision: HIGH, events }))];
  const counts = parts.map((part) => part.events.length);
  expect(counts.reduce((sum, count) => sum + count, 0)).toBe(events.length);
  expect(Math.max(...counts) * bytesOf(event)).toBeLessThan(MAX_MESSAGE_BYTES);
});

test("a page has as many entries as fit, and at least one", () => {
  const countOf = (sizes: readonly number[]) =>
    limitEntries(
      sizes.map((size) => entryOf(size)),
      10_000,
    ).length;
  expect(
    [[], [0], [20_000], [20_000, 0], [4_000, 4_000, 4_000], [4_000, 4_000], [9_000, 2_000]].map(countOf),
  ).toEqual([0, 1, 1, 1, 2, 2, 1]);
});

test("a transaction is admitted only if its response will fit", async () => {
  const key = fc.constantFrom("a1", "a2", "a3", "b1", "b2", "c");
  const range = fc
    .constantFrom("a", "b", "")
    .map((prefix) => ({ range: { case: "prefix" as const, value: prefix } }));
  const value = fc.constantFrom(10, 700_000, MIB).map(bytesOfSize);
  const operation: fc.Arbitrary<TxnOperation> = fc
    .oneof(
      key.map((name) => ({ case: "get" as const, value: { key: name } })),
      key.map((name) => ({ case: "delete" as const, value: { key: name } })),
      fc.record({ key, value }).map((set) => ({ case: "set" as const, value: set })),
      range.map((from) => ({ case: "range" as const, value: { range: from } })),
      fc
        .record({ range, previousEntries: fc.boolean() })
        .map((deletion) => ({ case: "deleteRange" as const, value: deletion })),
    )
    .map((chosen) => create(TxnOperationSchema, { operation: chosen }));
  await fc.assert(
    fc.property(fc.array(operation, { minLength: 1, maxLength: 8 }), fc.boolean(), (operations, isMet) => {
      const compare = [{ key: "a1", target: { case: "exists" as const, value: isMet } }];
      const txn = create(TxnRequestSchema, { compare, [isMet ? "success" : "failure"]: operations });
      fc.pre(txnProblem(txn) === undefined);
      const { state, records, apply } = memoryStore();
      for (const name of ["a1", "a2", "a3", "b1", "b2"])
        records.set(name, create(KvRecordSchema, { value: bytesOfSize(MIB) }));
      const problem = finish(state.read((view) => txnResponseProblem(view, txn)));
      const response = decodeResult(apply(encodeTxn(txn))).txn ?? create(TxnResponseSchema);
      if (problem === undefined) {
        expect(toBinary(TxnResponseSchema, limitTxnResponse(response)).length).toBeLessThan(
          MAX_MESSAGE_BYTES,
        );
      } else if (operations.every((each) => each.operation.case !== "deleteRange")) {
        // With a range deletion, the estimate may count a value that is deleted before it is read.
        expect(() => limitTxnResponse(response)).toThrow(
          isMet ? /was applied; its reads exceed/ : /did not hold; its reads exceed/,
        );
      }
    }),
    propertyRuns(25),
  );
});

const get = (key: string): TxnStep => ({ kind: "get", key });
const rangeOf = (prefix: string): TxnStep => ({ kind: "range", keys: { prefix } });
const deletionOf = (prefix: string, previousEntries: boolean): TxnStep => ({
  kind: "deleteRange",
  keys: { prefix },
  previousEntries,
});
const THREE = ["a1", "a2", "a3"].map(get);

// Each value has 1 MiB, and a response holds three of them. `huge` has 5 MiB.
test.each<[string, readonly TxnStep[], readonly string[] | "refused"]>([
  ["reads four keys", [...THREE, get("b1")], "refused"],
  ["reads a fourth key that it has deleted", [{ kind: "delete", key: "b1" }, ...THREE, get("b1")], []],
  [
    "reads a fourth key that it has emptied",
    [{ kind: "set", key: "b1", value: "" }, ...THREE, get("b1")],
    [],
  ],
  [
    "reads a fourth key that it has created",
    [{ kind: "set", key: "c", value: bytesOfSize(MIB) }, ...THREE, get("c")],
    "refused",
  ],
  ["deletes with previous entries", [...THREE, deletionOf("b", true)], "refused"],
  ["deletes without previous entries", [...THREE, deletionOf("b", false)], []],
  ["reads one oversized value", [{ kind: "delete", key: "c" }, get("huge")], []],
  ["lists one oversized value", [rangeOf("huge")], ["1, all"]],
  ["lists a range that fits", [rangeOf("b")], ["2, all"]],
  ["lists more than fits", [rangeOf("b"), rangeOf("a")], ["2, all", "1, more"]],
  ["lists before reads fill the response", [rangeOf("b"), ...THREE], ["0, more"]],
  ["lists before a deletion fills the response", [rangeOf("b"), deletionOf("a", true)], ["0, more"]],
  ["lists when the response is full", [rangeOf("a"), rangeOf("b")], ["3, all", "0, more"]],
])("applies the response limit to a transaction that %s", (_, steps, expected) => {
  const { state, records, apply } = memoryStore();
  for (const name of ["a1", "a2", "a3", "b1", "b2", "huge"]) {
    records.set(name, create(KvRecordSchema, { value: bytesOfSize(name === "huge" ? 5 * MIB : MIB) }));
  }
  // One failed comparison is enough to select the failure branch.
  const compare = [true, false].map((value) => ({ key: "a1", target: { case: "exists" as const, value } }));
  const txn = create(TxnRequestSchema, { compare, failure: steps.map((step) => operationMessage(step)) });
  const problem = finish(state.read((view) => txnResponseProblem(view, txn)));
  const ranges = () =>
    limitTxnResponse(decodeResult(apply(encodeTxn(txn))).txn ?? expect.fail()).results.flatMap(
      ({ result }) =>
        result.case === "range"
          ? `${result.value.entries.length}, ${result.value.more ? "more" : "all"}`
          : [],
    );
  expect(problem === undefined ? ranges() : "refused").toEqual(expected);
});

test("the size check uses the branch that a restored store would take", () => {
  const txn = create(TxnRequestSchema, {
    compare: [{ key: "a", relation: Compare_Relation.GREATER, target: { case: "modRevision", value: 5n } }],
    success: ["a", "b"].map((key) => operationMessage(get(key))),
  });
  const { state, apply } = memoryStore();
  for (const key of ["a", "b"]) apply(encodeSet(key, bytesOfSize(3 * MIB)));
  const problemIn = (restoredRevisions: readonly bigint[]) =>
    finish(state.read((view) => txnResponseProblem({ ...view, restoredRevisions }, txn)));
  expect(problemIn([])).toBeUndefined();
  expect(problemIn([1_000_000_001n])).toContain("read less in one transaction");
});
