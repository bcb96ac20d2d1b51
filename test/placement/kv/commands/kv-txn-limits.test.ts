// What a transaction may delete, read and write is counted over all of it: in this project's API and in etcd's, with those within it.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import {
  TxnRequestSchema as EtcdTxnRequestSchema,
  type PutRequestSchema,
  type RequestOpSchema,
} from "../../../../src/gen/etcd/rpc_pb.js";
import { KvRecordSchema } from "../../../../src/gen/records_pb.js";
import { Compare_Relation, TxnRequestSchema } from "../../../../src/gen/service_pb.js";
import { operationMessage, type TxnStep } from "../../../../src/placement/client/kv.js";
import { decodeResult, encodeEtcdTxn, encodeTxn } from "../../../../src/placement/kv/commands/kv-command.js";
import { LIMITS_BEFORE_FORMAT_5 } from "../../../../src/placement/kv/kv-limits.js";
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

/** @param count of keys below each prefix, all with the same value */
function storeOf(prefixes: readonly string[], count: number, valueBytes: number) {
  const { state, records, apply } = memoryStore();
  const record = create(KvRecordSchema, { value: Buffer.alloc(valueBytes), version: 1n });
  for (const prefix of prefixes) {
    for (let at = 0; at < count; at += 1) records.set(`${prefix}${at}`, record);
  }
  return { state, records, run: (data: Uint8Array) => decodeResult(apply(data)) };
}

/** Deletes all below the prefixes, together. */
const DELETIONS: Readonly<Record<string, (prefixes: readonly string[], isTold: boolean) => Uint8Array>> = {
  "this project's API": (prefixes, previousEntries) =>
    encodeTxn(
      ownTxn(
        ...prefixes.map((prefix) => ({ kind: "deleteRange", keys: { prefix }, previousEntries }) as const),
      ),
    ),
  "this project's API, when a comparison fails": (prefixes, previousEntries) => {
    const steps = prefixes.map(
      (prefix) => ({ kind: "deleteRange", keys: { prefix }, previousEntries }) as const,
    );
    const compare = [{ key: "none", target: { case: "exists", value: true } } as const];
    return encodeTxn(create(TxnRequestSchema, { compare, failure: ownTxn(...steps).success }));
  },
  "etcd's API": (prefixes, isTold) =>
    encodeEtcdTxn(etcdTxn(...prefixes.map((prefix) => remove(prefix, `${prefix}~`, isTold)))),
  "etcd's API, one within the other": (prefixes, isTold) =>
    encodeEtcdTxn(
      prefixes.reduceRight(
        (inner, prefix) =>
          etcdTxn(remove(prefix, `${prefix}~`, isTold), { request: { case: "requestTxn", value: inner } }),
        etcdTxn(),
      ),
    ),
};

/** Each prefix alone is not too much. */
const TOO_MUCH: Readonly<Record<string, readonly [count: number, valueBytes: number, isTold: boolean]>> = {
  "too many keys": [6_000, 0, false],
  "too large values": [40, MIB, false],
  "too much to be told": [2, MIB, true],
};

test.each(
  Object.keys(DELETIONS).flatMap((api) => Object.keys(TOO_MUCH).map((amount) => [api, amount] as const)),
)("all that a transaction deletes is one revision's, which may not lose so much: %s, %s", (api, amount) => {
  const deletion = DELETIONS[api] ?? expect.fail();
  const [count, valueBytes, isTold] = TOO_MUCH[amount] ?? expect.fail();
  const { state, records, run } = storeOf(["a", "b"], count, valueBytes);
  const { overLimit, rejected } = run(deletion(["a", "b"], isTold));
  expect(overLimit + rejected).toMatch(/^more keys are in the range than one revision can lose/);
  expect([state.revision, records.size]).toEqual([0n, 2 * count]);
  run(deletion(["a"], isTold));
  expect([state.revision, records.size]).toEqual([1n, count]);
});

test("all that a transaction of etcd's reads counts together if it writes", () => {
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

test("a range in a transaction has a thousand entries at most", () => {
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
  ["nothing large", { kind: "range", keys: { prefix: "a" }, keysOnly: true }],
  ["a key", { kind: "get", key: "a0" }],
  ["a range", { kind: "range", keys: { key: "a0" } }],
  ["what a deletion tells", { kind: "deleteRange", keys: { key: "a0" }, previousEntries: true }],
])("a range in a transaction has the room that was left by those before it: %s", (name, before) => {
  const { run } = storeOf(["a", "b"], 6, MIB + 1_000);
  const { txn } = run(encodeTxn(ownTxn(before, { kind: "range", keys: { prefix: "b" } })));
  const length = name === "nothing large" ? 4 : 3;
  expect(txn?.results[1]?.result.value).toMatchObject({ entries: { length }, more: true });
});

const EXISTS = { case: "exists", value: true } as const;
const LEASED = { key: "k", leaseId: 1n, value: Buffer.alloc(LIMITS_BEFORE_FORMAT_5.maxLeasedValueBytes + 1) };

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
])("a transaction that makes no sense changes nothing, whichever list would be done: %s", (problem, txn) => {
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
  ["compares no key", NO_KEY, { compare: [{}] }],
  ["compares what is not known", "target 9 with result 0", { compare: [{ key, target: JSON.parse("9") }] }],
  ["compares in an unknown way", "target 0 with result 9", { compare: [{ key, result: JSON.parse("9") }] }],
  [
    "compares one thing with another",
    "of version is given lease",
    { compare: [{ key, targetUnion: { case: "lease", value: 1n } }] },
  ],
  ["compares too much", "too many operations", { compare: Array(129).fill({ key }) }],
  ["does too much", "too many operations", { failure: Array(129).fill(get("k")) }],
  ["reads no key", NO_KEY, { failure: [get("")] }],
  ["deletes no key", NO_KEY, { failure: [remove("", "")] }],
  ["puts no key", NO_KEY, { failure: [put("")] }],
  ["puts too long a key", "key has more than 1,024 bytes", { failure: [put("k".repeat(1_025))] }],
  ["puts a key twice", "duplicate key", { failure: [put("k"), put("k")] }],
  [
    "gives a value to ignore",
    "value is provided",
    { failure: [putOf({ key, value: key, ignoreValue: true })] },
  ],
  [
    "gives a lease to ignore",
    "lease is provided",
    { failure: [putOf({ key, lease: -1n, ignoreLease: true })] },
  ],
  [
    "leases too much",
    "value has 16,385 bytes",
    { failure: [putOf({ key, value: LEASED.value, lease: -1n })] },
  ],
  ["does what is not known", "an operation that is not known here", { failure: [{}] }],
])("a transaction of etcd's that %s changes nothing, wherever it stands", (_, problem, init) => {
  const { state, run } = storeOf([], 0, 0);
  const txn = create(EtcdTxnRequestSchema, init);
  const nested = etcdTxn(put("done"), otherwise({ request: { case: "requestTxn", value: txn } }));
  for (const whole of [txn, nested]) expect(run(encodeEtcdTxn(whole)).rejected).toContain(problem);
  expect(state.revision).toBe(0n);
});

test("a comparison of etcd's that is given nothing to compare with takes zero, or the empty value", () => {
  const { run } = storeOf(["k"], 1, 0);
  const held = Object.entries({ version: 0, create: 1, mod: 2, value: 3, lease: 4 }).map(([name, target]) => {
    const txn = create(EtcdTxnRequestSchema, { compare: [{ key: bytes("k0"), target }] });
    return [name, run(encodeEtcdTxn(txn)).etcdTxn?.succeeded];
  });
  // Its version is 1; it has neither revisions, nor a value, nor a lease.
  expect(Object.fromEntries(held)).toEqual({
    version: false,
    create: true,
    mod: true,
    value: true,
    lease: true,
  });
});

test("a range in a transaction has no entry when those before it have taken all room", () => {
  const { run } = storeOf(["a", "b"], 1, 4 * MIB);
  const { txn } = run(
    encodeTxn(ownTxn({ kind: "get", key: "a0" }, { kind: "range", keys: { prefix: "b" } })),
  );
  expect(txn?.results[1]?.result.value).toMatchObject({ entries: { length: 0 }, more: true });
});

const DUPLICATE = "etcdserver: duplicate key given in txn request";

test.each<[string, Operation[], boolean]>([
  ["by the outer transaction and one within it", [put("b"), within(put("b"))], false],
  ["by the outer one and a branch that may not be taken", [otherwise(put("b")), put("b")], false],
  ["by two within it", [within(put("b")), within(put("b"))], false],
  ["by one within it that deletes a range", [within(remove("a", "c")), put("b")], false],
  ["by one within it, of a range that the outer one deletes", [remove("a", "c"), within(put("b"))], false],
  [
    "by two within it, of which the first deletes a range",
    [within(remove("a", "c")), within(put("b"))],
    false,
  ],
  [
    "by the other branch of one within it that deletes a range",
    [otherwise(remove("a", "c")), put("b")],
    false,
  ],
  ["twice by a branch of one within it", [within(put("b"), put("b"))], false],
  ["twice by its other branch", [otherwise(put("b"), put("b"))], false],
  ["keys that are no text are told apart", [0xfe, 0xff].map((byte) => putOf({ key: Buffer.of(byte) })), true],
  ["three deep", [put("b"), within(within(put("b")))], false],
  ["as in etcd, by a deletion behind a put within", [within(put("b")), within(remove("a", "c"))], true],
  ["by deletions alone", [remove("a", "c"), within(remove("a", "c"))], true],
  ["beside each other", [remove("a", "b"), within(put("b")), put("c")], true],
])("a key may be written once, however deep: %s", (_, operations, isDone) => {
  expect(storeOf([], 0, 0).run(encodeEtcdTxn(etcdTxn(...operations))).rejected).toBe(isDone ? "" : DUPLICATE);
});

test("what one list of operations takes, the transactions within it lack", () => {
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
