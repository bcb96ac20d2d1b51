// Limits on deletes, reads and writes apply to a transaction as a whole, in both the native and the etcd API, including nested
// transactions.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import {
  Compare_CompareResult,
  TxnRequestSchema as EtcdTxnRequestSchema,
  type PutRequestSchema,
  RangeRequest_SortOrder,
  RangeRequest_SortTarget,
  type RequestOpSchema,
} from "../../../../src/gen/etcd/rpc_pb.js";
import { Compare_Relation, TxnRequestSchema } from "../../../../src/gen/raftnode/kv_pb.js";
import { KvRecordSchema } from "../../../../src/gen/records/store_pb.js";
import { operationMessage, type TxnStep } from "../../../../src/store/client/kv.js";
import {
  decodeResult,
  encodeAllowFormat,
  encodeEtcdTxn,
  encodeTxn,
} from "../../../../src/store/kv/commands/kv-command.js";
import { limitsOf, NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { memoryStore } from "../support.js";

type Operation = MessageInitShape<typeof RequestOpSchema>;

const MIB = 1024 * 1024;
const bytes = (text: string) => Buffer.from(text);

const put = (key: string): Operation => ({ request: { case: "requestPut", value: { key: bytes(key) } } });
const get = (key: string, options = {}): Operation => ({
  request: { case: "requestRange", value: { key: bytes(key), ...options } },
});
const remove = (key: string, rangeEnd: string, prevKv = false): Operation => ({
  request: { case: "requestDeleteRange", value: { key: bytes(key), rangeEnd: bytes(rangeEnd), prevKv } },
});
const within = (...success: Operation[]): Operation => ({
  request: { case: "requestTxn", value: { success } },
});
const otherwise = (...failure: Operation[]): Operation => ({
  request: { case: "requestTxn", value: { failure } },
});

const etcdTxn = (...success: Operation[]) => create(EtcdTxnRequestSchema, { success });
const ownTxn = (...steps: TxnStep[]) =>
  create(TxnRequestSchema, { success: steps.map((step) => operationMessage(step)) });

/** @param count the number of keys under each prefix, all with the same value */
function storeOf(prefixes: readonly string[], count: number, valueBytes: number) {
  const { state, records, apply } = memoryStore();
  const record = create(KvRecordSchema, { value: Buffer.alloc(valueBytes), version: 1n });
  for (const prefix of prefixes) {
    for (let at = 0; at < count; at += 1) records.set(`${prefix}${at}`, record);
  }
  return { state, records, run: (data: Uint8Array) => decodeResult(apply(data)) };
}

/** Commands that delete all keys under the prefixes in one transaction. */
const DELETIONS: Readonly<
  Record<string, (prefixes: readonly string[], withPrevious: boolean) => Uint8Array>
> = {
  "the native API": (prefixes, previousEntries) =>
    encodeTxn(
      ownTxn(
        ...prefixes.map((prefix) => ({ kind: "deleteRange", keys: { prefix }, previousEntries }) as const),
      ),
    ),
  "the native API's failure branch": (prefixes, previousEntries) => {
    const steps = prefixes.map(
      (prefix) => ({ kind: "deleteRange", keys: { prefix }, previousEntries }) as const,
    );
    const compare = [{ key: "none", target: { case: "exists", value: true } } as const];
    return encodeTxn(create(TxnRequestSchema, { compare, failure: ownTxn(...steps).success }));
  },
  "etcd's API": (prefixes, withPrevious) =>
    encodeEtcdTxn(etcdTxn(...prefixes.map((prefix) => remove(prefix, `${prefix}~`, withPrevious)))),
  "nested etcd transactions": (prefixes, withPrevious) =>
    encodeEtcdTxn(
      prefixes.reduceRight(
        (inner, prefix) =>
          etcdTxn(remove(prefix, `${prefix}~`, withPrevious), {
            request: { case: "requestTxn", value: inner },
          }),
        etcdTxn(),
      ),
    ),
};

/** Amounts that exceed a limit for two prefixes, but not for one. */
const TOO_MUCH: Readonly<
  Record<string, readonly [count: number, valueBytes: number, withPrevious: boolean]>
> = {
  "too many keys": [6_000, 0, false],
  "oversized values": [40, MIB, false],
  "oversized previous entries": [2, MIB, true],
};

test.each(
  Object.keys(DELETIONS).flatMap((api) => Object.keys(TOO_MUCH).map((amount) => [api, amount] as const)),
)("deletion limits apply to the whole transaction: %s, %s", (api, amount) => {
  const deletion = DELETIONS[api] ?? expect.fail();
  const [count, valueBytes, withPrevious] = TOO_MUCH[amount] ?? expect.fail();
  const { state, records, run } = storeOf(["a", "b"], count, valueBytes);
  const { overLimit, rejected } = run(deletion(["a", "b"], withPrevious));
  expect(overLimit + rejected).toMatch(/^more keys are in the range than one revision can lose/);
  expect([state.revision, records.size]).toEqual([0n, 2 * count]);
  run(deletion(["a"], withPrevious));
  expect([state.revision, records.size]).toEqual([1n, count]);
});

test("the reads of an etcd write transaction share one size limit", () => {
  const { run } = storeOf(["a", "b"], 1, 3 * MIB);
  const both = [get("a0"), get("b0")];
  const cases: readonly (readonly [Operation[], boolean])[] = [
    [[get("a0")], true],
    [both, false],
    [[get("a0"), within(get("b0"))], false],
    [[within(...both)], false],
    [[get("a0"), get("b0", { keysOnly: true }), get("b0", { countOnly: true })], true],
  ];
  for (const [operations, isDone] of cases) {
    const problem = isDone ? "" : expect.stringMatching(/^the answer would have more than 4,194,304 bytes/);
    expect(run(encodeEtcdTxn(etcdTxn(...operations, put("c")))).rejected).toEqual(problem);
  }
});

test("a range in a transaction returns at most 1,000 entries", () => {
  const { run } = storeOf(["a"], 1_001, 0);
  for (const [limit, length] of [
    [0, 1_000],
    [5_000, 1_000],
    [3, 3],
  ] as const) {
    const { txn } = run(encodeTxn(ownTxn({ kind: "range", keys: { prefix: "a" }, limit })));
    expect(txn?.results[0]?.result.value).toMatchObject({ entries: { length }, more: true });
  }
});

test.each<[string, TxnStep]>([
  ["after a keys-only range", { kind: "range", keys: { prefix: "a" }, keysOnly: true }],
  ["after a get", { kind: "get", key: "a0" }],
  ["after a range", { kind: "range", keys: { key: "a0" } }],
  [
    "after a deletion that returns entries",
    { kind: "deleteRange", keys: { key: "a0" }, previousEntries: true },
  ],
])("a range in a transaction gets the capacity that earlier steps leave: %s", (name, before) => {
  const { run } = storeOf(["a", "b"], 6, MIB + 1_000);
  const { txn } = run(encodeTxn(ownTxn(before, { kind: "range", keys: { prefix: "b" } })));
  const length = name === "after a keys-only range" ? 4 : 3;
  expect(txn?.results[1]?.result.value).toMatchObject({ entries: { length }, more: true });
});

const EXISTS = { case: "exists", value: true } as const;
const LEASED = { key: "k", leaseId: 1n, value: Buffer.alloc(limitsOf(4).maxLeasedValueBytes + 1) };

test.each<[string, MessageInitShape<typeof TxnRequestSchema>]>([
  ["compare[0]: key is empty", { compare: [{ target: EXISTS }] }],
  ["compare[0]: it has no target", { compare: [{ key: "k" }] }],
  ["compare[0]: relation 99 is not", { compare: [{ key: "k", relation: JSON.parse("99"), target: EXISTS }] }],
  ["failure[0]: key is empty", { failure: [{ operation: { case: "delete", value: {} } }] }],
  ["failure[0]: value has 16,385 bytes", { failure: [{ operation: { case: "set", value: LEASED } }] }],
  ["failure[0]: key is empty", { failure: [{ operation: { case: "set", value: {} } }] }],
  ["failure[0]: key is empty", { failure: [{ operation: { case: "get", value: {} } }] }],
  ["failure[0]: range is missing", { failure: [{ operation: { case: "range", value: {} } }] }],
  [
    "compare[0]: exists can only be",
    { compare: [{ key: "k", relation: Compare_Relation.LESS, target: EXISTS }] },
  ],
  [
    "compare[0]: exists can only be",
    { compare: [{ key: "k", relation: Compare_Relation.GREATER, target: EXISTS }] },
  ],
  ["failure[0]: range is missing", { failure: [{ operation: { case: "deleteRange", value: {} } }] }],
  ["failure[0]: it has no operation", { failure: [{}] }],
])("an invalid transaction changes nothing, whichever branch would run: %s", (problem, txn) => {
  const { state, run } = storeOf([], 0, 0);
  const success = [operationMessage({ kind: "set", key: "done", value: "" })];
  const { rejected } = run(
    encodeTxn(create(TxnRequestSchema, { compare: txn.compare ?? [], failure: txn.failure ?? [], success })),
  );
  expect([rejected, state.revision]).toEqual([expect.stringContaining(problem), 0n]);
});

const NO_KEY = "etcdserver: key is not provided";
const key = bytes("k");
const putOf = (value: MessageInitShape<typeof PutRequestSchema>): Operation => ({
  request: { case: "requestPut", value },
});

test.each<[string, string, MessageInitShape<typeof EtcdTxnRequestSchema>]>([
  ["compares an empty key", NO_KEY, { compare: [{}] }],
  ["compares an unknown target", "target 9 with result 0", { compare: [{ key, target: JSON.parse("9") }] }],
  ["uses an unknown comparison", "target 0 with result 9", { compare: [{ key, result: JSON.parse("9") }] }],
  [
    "compares mismatched targets",
    "of version is given lease",
    { compare: [{ key, targetUnion: { case: "lease", value: 1n } }] },
  ],
  ["has too many comparisons", "too many operations", { compare: Array(129).fill({ key }) }],
  ["has too many operations", "too many operations", { failure: Array(129).fill(get("k")) }],
  ["reads an empty key", NO_KEY, { failure: [get("")] }],
  ["deletes an empty key", NO_KEY, { failure: [remove("", "")] }],
  ["puts an empty key", NO_KEY, { failure: [put("")] }],
  ["puts an overlong key", "key has more than 1,024 bytes", { failure: [put("k".repeat(1_025))] }],
  ["puts a key twice", "duplicate key", { failure: [put("k"), put("k")] }],
  [
    "sets both value and ignoreValue",
    "value is provided",
    { failure: [putOf({ key, value: key, ignoreValue: true })] },
  ],
  [
    "sets both lease and ignoreLease",
    "lease is provided",
    { failure: [putOf({ key, lease: -1n, ignoreLease: true })] },
  ],
  [
    "puts an oversized leased value",
    "value has 16,385 bytes",
    { failure: [putOf({ key, value: LEASED.value, lease: -1n })] },
  ],
  ["has an unknown operation", "an operation that is not known here", { failure: [{}] }],
])("rejects an etcd transaction that %s, even when nested", (_, problem, init) => {
  const { state, run } = storeOf([], 0, 0);
  const txn = create(EtcdTxnRequestSchema, init);
  const nested = etcdTxn(put("done"), otherwise({ request: { case: "requestTxn", value: txn } }));
  for (const whole of [txn, nested]) expect(run(encodeEtcdTxn(whole)).rejected).toContain(problem);
  expect(state.revision).toBe(0n);
});

test("an etcd comparison without an operand uses zero or the empty value", () => {
  const { run } = storeOf(["k"], 1, 0);
  const held = Object.entries({ version: 0, create: 1, mod: 2, value: 3, lease: 4 }).map(([name, target]) => {
    const txn = create(EtcdTxnRequestSchema, { compare: [{ key: bytes("k0"), target }] });
    return [name, run(encodeEtcdTxn(txn)).etcdTxn?.succeeded];
  });
  // The key has version 1, but no revisions, value or lease.
  expect(Object.fromEntries(held)).toEqual({
    version: false,
    create: true,
    mod: true,
    value: true,
    lease: true,
  });
});

test("a range in a transaction is empty once earlier steps use up the size limit", () => {
  const { run } = storeOf(["a", "b"], 1, 4 * MIB);
  const { txn } = run(
    encodeTxn(ownTxn({ kind: "get", key: "a0" }, { kind: "range", keys: { prefix: "b" } })),
  );
  expect(txn?.results[1]?.result.value).toMatchObject({ entries: { length: 0 }, more: true });
});

const DUPLICATE = "etcdserver: duplicate key given in txn request";

test.each<[string, Operation[], boolean]>([
  ["outer and nested put", [put("b"), within(put("b"))], false],
  ["outer put and put in a branch that may not run", [otherwise(put("b")), put("b")], false],
  ["two nested puts", [within(put("b")), within(put("b"))], false],
  ["nested range deletion and outer put", [within(remove("a", "c")), put("b")], false],
  ["outer range deletion and nested put", [remove("a", "c"), within(put("b"))], false],
  ["nested range deletion, then nested put", [within(remove("a", "c")), within(put("b"))], false],
  ["range deletion in a nested failure branch and outer put", [otherwise(remove("a", "c")), put("b")], false],
  ["two puts in a nested success branch", [within(put("b"), put("b"))], false],
  ["two puts in a nested failure branch", [otherwise(put("b"), put("b"))], false],
  ["distinct binary keys are allowed", [0xfe, 0xff].map((byte) => putOf({ key: Buffer.of(byte) })), true],
  ["three levels deep", [put("b"), within(within(put("b")))], false],
  [
    "nested put, then nested deletion is allowed, as in etcd",
    [within(put("b")), within(remove("a", "c"))],
    true,
  ],
  ["overlapping deletions are allowed", [remove("a", "c"), within(remove("a", "c"))], true],
  ["adjacent writes are allowed", [remove("a", "b"), within(put("b")), put("c")], true],
])("duplicate key check: %s", (_, operations, isDone) => {
  expect(storeOf([], 0, 0).run(encodeEtcdTxn(etcdTxn(...operations))).rejected).toBe(isDone ? "" : DUPLICATE);
});

test("nested transactions share the operation limit with their parent", () => {
  const gets = (count: number) => Array.from({ length: count }, () => get("a"));
  for (const [outer, inner, isDone] of [
    [128, 0, true],
    [100, 28, true],
    [100, 29, false],
    [1, 127, true],
    [1, 128, false],
  ] as const) {
    const operations = [within(...gets(inner)), ...gets(outer - 1)];
    const { rejected } = storeOf([], 0, 0).run(encodeEtcdTxn(etcdTxn(...operations)));
    expect([outer, inner, rejected]).toEqual([
      outer,
      inner,
      isDone ? "" : "etcdserver: too many operations in txn request",
    ]);
  }
});

const large = (name: string, valueBytes = MIB): Operation =>
  putOf({ key: bytes(name), value: Buffer.alloc(valueBytes) });
const times = (count: number, operation: Operation): Operation[] => Array(count).fill(operation);
const ALL = { rangeEnd: bytes("z") };
const BY_VERSION = { ...ALL, sortTarget: RangeRequest_SortTarget.VERSION };
const TOO_LARGE = "the answer would have more than 12,582,912 bytes";
const TOO_MANY_READS = "the transaction reads more than 268,435,456 bytes";

/** Holds the empty key `a`, and `b0` to `b9` with 1 MiB each. */
function newestStore(): ReturnType<typeof storeOf> {
  const store = storeOf(["b"], 10, MIB);
  store.run(encodeAllowFormat(NEWEST_COMMAND_FORMAT));
  store.run(encodeEtcdTxn(etcdTxn(put("a"))));
  return store;
}

test.each<[string, (count: number) => Operation[], number, string]>([
  ["reads its own put", (count) => [large("new"), ...times(count, get("new"))], 11, TOO_LARGE],
  [
    "reads a value that its put keeps",
    (count) => [putOf({ key: bytes("b0"), ignoreValue: true }), ...times(count, get("b0"))],
    11,
    TOO_LARGE,
  ],
  [
    "reads the key that its deletion moves to the front",
    (count) => [remove("a", ""), ...times(count, get("a", { ...ALL, limit: 1n }))],
    11,
    TOO_LARGE,
  ],
  [
    "reads its own put from the end",
    (count) => [
      large("y"),
      put("x"),
      ...times(count, get("x", { ...ALL, limit: 1n, sortOrder: RangeRequest_SortOrder.DESCEND })),
    ],
    11,
    TOO_LARGE,
  ],
  [
    "sorts its own put to the front",
    (count) => [
      large("a"),
      ...times(count, get("a", { ...BY_VERSION, limit: 1n, sortOrder: RangeRequest_SortOrder.DESCEND })),
    ],
    11,
    TOO_LARGE,
  ],
  [
    "returns its own put from a deletion",
    (count) => [within(large("c")), ...times(count - 1, get("b0")), within(remove("c", "", true))],
    11,
    TOO_LARGE,
  ],
  [
    "reads only keys",
    (count) => [put("c"), ...times(count, get("b", { rangeEnd: bytes("c"), keysOnly: true }))],
    26,
    TOO_MANY_READS,
  ],
  [
    "filters everything out",
    (count) => [put("c"), ...times(count, get("b", { ...ALL, minModRevision: 9n }))],
    26,
    TOO_MANY_READS,
  ],
  [
    "sorts by value",
    (count) => [
      put("c"),
      ...times(count, get("b", { ...ALL, keysOnly: true, sortTarget: RangeRequest_SortTarget.VALUE })),
    ],
    25,
    TOO_MANY_READS,
  ],
  [
    "compares ranges",
    (count) => [
      put("c"),
      ...times(count, {
        request: {
          case: "requestTxn",
          value: { compare: [{ key: bytes("b"), ...ALL, result: Compare_CompareResult.GREATER }] },
        },
      }),
    ],
    26,
    TOO_MANY_READS,
  ],
  [
    "counts among long keys",
    (count) => [put("c"), ...times(count, get("k".repeat(2_000), { ...ALL, countOnly: true }))],
    32,
    TOO_MANY_READS,
  ],
])(
  "a transaction that %s is applied up to its limit, and changes nothing beyond it",
  (_, operations, most, problem) => {
    const { state, run } = newestStore();
    expect(run(encodeEtcdTxn(etcdTxn(...operations(most + 1)))).rejected).toContain(problem);
    expect(state.revision).toBe(1n);
    expect(run(encodeEtcdTxn(etcdTxn(...operations(most)))).rejected).toBe("");
    expect(state.revision).toBe(2n);
  },
);

test("values that a transaction has replaced or deleted do not count towards its result", () => {
  const reads = times(20, get("b", { rangeEnd: bytes("b2") }));
  const { etcdTxn: response } = newestStore().run(
    encodeEtcdTxn(etcdTxn(put("b0"), remove("b1", ""), ...reads)),
  );
  expect(response?.responses.at(-1)?.response.value).toMatchObject({ count: 1n });
});

test.each<[string, TxnStep, string]>([
  ["gets", { kind: "get", key: "b0" }, "the response would be too large"],
  ["ranges of keys", { kind: "range", keys: { prefix: "b" }, keysOnly: true }, TOO_MANY_READS],
  ["ranges that are cut", { kind: "range", keys: { prefix: "b" } }, ""],
])("a native transaction is measured when it is applied: 127 %s", (_, step, problem) => {
  const { state, run } = newestStore();
  const { overLimit } = run(
    encodeTxn(ownTxn({ kind: "set", key: "c", value: "" }, ...Array(127).fill(step))),
  );
  expect([overLimit.slice(0, problem.length || undefined), state.revision]).toEqual([
    problem,
    problem === "" ? 2n : 1n,
  ]);
});

test("three levels of transactions cannot multiply the number of operations", () => {
  const nested = (count: number): Uint8Array =>
    encodeEtcdTxn(etcdTxn(...times(count, within(...times(40, within(...times(40, get("none"))))))));
  const { run } = newestStore();
  expect([run(nested(15)).rejected, run(nested(16)).rejected]).toEqual([
    "",
    "etcdserver: too many operations in txn request",
  ]);
});
