// Tests etcd's transaction semantics on a real store without a cluster, and the checks that a leader makes before proposing.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { createClient, createRouterTransport } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import {
  Compare_CompareResult as Is,
  KV,
  Lease,
  type RequestOpSchema,
  Compare_CompareTarget as The,
  TxnRequestSchema,
} from "../../../src/gen/etcd/rpc_pb.js";
import { etcdRoutes } from "../../../src/store/etcd/etcd-routes.js";
import { decodeResult, encodeEtcdTxn } from "../../../src/store/kv/commands/kv-command.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { entriesAt, snapshotBytes } from "../kv/support.js";
import { startMemoryNode, startUpgradedNode } from "../memory-node.js";

type Operation = MessageInitShape<typeof RequestOpSchema>;

const bytes = (text: string) => Uint8Array.from(Buffer.from(text, "latin1"));
const text = (value: Uint8Array) => Buffer.from(value).toString("latin1");

const put = (key: string, value: string, options = {}): Operation => ({
  request: { case: "requestPut", value: { key: bytes(key), value: bytes(value), ...options } },
});
const range = (key: string, rangeEnd = "", options = {}): Operation => ({
  request: { case: "requestRange", value: { key: bytes(key), rangeEnd: bytes(rangeEnd), ...options } },
});
const remove = (key: string, rangeEnd = "", options = {}): Operation => ({
  request: { case: "requestDeleteRange", value: { key: bytes(key), rangeEnd: bytes(rangeEnd), ...options } },
});
const within = (txn: MessageInitShape<typeof TxnRequestSchema>): Operation => ({
  request: { case: "requestTxn", value: txn },
});

async function openStore() {
  const machine = await KvStateMachine.open({
    dir: temporaryFolder(),
    flushDelayMs: 3_600_000,
  });
  onTestFinished(() => machine.close());
  const apply = async (data: Uint8Array) => {
    const index = machine.appliedIndex + 1n;
    const [result = new Uint8Array()] = await machine.apply([{ index, term: 1n, data }], index);
    return decodeResult(result);
  };
  const txn = async (request: MessageInitShape<typeof TxnRequestSchema>) => {
    const { etcdTxn, rejected, revision, overLimit, missingLeaseId } = await apply(
      encodeEtcdTxn(create(TxnRequestSchema, request)),
    );
    return {
      succeeded: etcdTxn?.succeeded,
      responses: etcdTxn?.responses ?? [],
      rejected,
      overLimit,
      missingLeaseId,
      revision,
    };
  };
  const keys = async (options = {}) => {
    const { responses } = await txn({ success: [range("\0", "\0", options)] });
    const [response] = responses;
    if (response?.response.case !== "responseRange") throw new Error("expected a range response");
    const { kvs, more, count } = response.response.value;
    return { keys: kvs.map(({ key, value }) => `${text(key)}=${text(value)}`), more, count: Number(count) };
  };
  return { machine, apply, txn, keys };
}

test("nested transactions share one revision and compare against the initial state", async () => {
  const { txn, keys } = await openStore();
  await txn({ success: [put("a", "1")] });
  const isNew = {
    key: bytes("b"),
    target: The.VERSION,
    targetUnion: { case: "version", value: 0n },
  } as const;
  const { revision, responses } = await txn({
    success: [
      put("b", "outer"),
      // "b" exists by now, but did not when the transaction began.
      within({
        compare: [isNew],
        success: [put("c", "new"), remove("a", "", { prevKv: true })],
        failure: [put("d", "")],
      }),
      range("a", "z"),
    ],
  });
  expect(revision).toBe(2n);
  const [, nested, listed] = responses.map(({ response }) => response);
  if (nested?.case !== "responseTxn" || listed?.case !== "responseRange")
    throw new Error("unexpected response types");
  expect(nested.value.succeeded).toBe(true);
  expect(nested.value.responses[1]?.response.value).toMatchObject({
    deleted: 1n,
    prevKvs: [{ key: bytes("a") }],
  });
  expect(listed.value.kvs.map(({ modRevision }) => modRevision)).toEqual([2n, 2n]);
  expect((await keys()).keys).toEqual(["b=outer", "c=new"]);
});

test("an invalid transaction is rejected as a whole, with etcd's message if it has one", async () => {
  const { txn, keys, machine } = await openStore();
  await txn({ success: [put("a", "1")] });
  const duplicate = "etcdserver: duplicate key given in txn request";
  const refusals: readonly (readonly [MessageInitShape<typeof TxnRequestSchema>, string])[] = [
    [{ success: [put("x", "1"), put("x", "2")] }, duplicate],
    [{ success: [remove("a", "z"), put("x", "2")] }, duplicate],
    [{ failure: [put("x", "1"), within({ success: [put("x", "2")] })] }, duplicate],
    [{ success: [put("x", "1"), put("n", "", { ignoreValue: true })] }, "etcdserver: key not found"],
    [{ success: [put("a", "1", { ignoreValue: true })] }, "etcdserver: value is provided"],
    [{ success: [put("a", "1", { ignoreLease: true, lease: 3n })] }, "etcdserver: lease is provided"],
    [{ success: [put("", "1")] }, "etcdserver: key is not provided"],
    [{ compare: Array(129).fill({ key: bytes("a") }) }, "etcdserver: too many operations in txn request"],
  ];
  for (const [request, sentence] of refusals) expect((await txn(request)).rejected).toBe(sentence);
  const unleased = { success: [put("x", "1"), put("y", "1", { lease: 3n })] };
  expect((await txn(unleased)).missingLeaseId).toBe(3n);
  expect(machine.revision).toBe(1n);
  expect((await keys()).keys).toEqual(["a=1"]);
  // Only one branch runs, so both may write the same key.
  const both = within({ success: [put("x", "1")], failure: [put("x", "2")] });
  expect((await txn({ success: [both] })).rejected).toBe("");
});

test("entries that earlier versions accepted apply the same in one batch or one by one", async () => {
  const long = "k".repeat(5_000);
  const requests: MessageInitShape<typeof TxnRequestSchema>[] = [
    { success: [put("a", "2"), put("b", "1")] },
    { success: [remove(long), put("c", "3")] },
    { compare: [{ key: bytes(long), rangeEnd: bytes(`${long}z`) }], success: [put("d", "4")] },
    { success: [put("e", "5"), range("a", long, { sortTarget: 9 }), range("a", "z", { sortOrder: 9 })] },
    { success: [put("a", "6")] },
  ];
  const commands = requests.map((request, at) => ({
    index: BigInt(at + 1),
    term: 1n,
    data: encodeEtcdTxn(create(TxnRequestSchema, request)),
  }));
  const [atOnce, byStep] = [(await openStore()).machine, (await openStore()).machine];
  const responses = await atOnce.apply(commands, 5n);
  for (const [at, command] of commands.entries()) {
    await byStep.flush();
    expect(await byStep.apply([command], command.index)).toEqual([responses[at]]);
  }
  expect(responses.map((response) => decodeResult(response).rejected)).toEqual(Array(5).fill(""));
  expect(entriesAt(atOnce, 5n)).toEqual(["a=6 v2", "b=1 v1", "c=3 v1", "d=4 v1", "e=5 v1"]);
  expect((await snapshotBytes(atOnce)).equals(await snapshotBytes(byStep))).toBe(true);
});

test("a read-only transaction adds no log entry", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  await kv.put({ key: bytes("a"), value: bytes("1") });
  const { lastIndex } = parts.node.status();
  const isNew = { key: bytes("a"), target: The.VERSION, result: Is.EQUAL } as const;
  for (const serializable of [false, true]) {
    const failure = [
      range("a", "", { serializable }),
      within({ success: [range("a", "z", { serializable })] }),
    ];
    const { succeeded, header, responses } = await kv.txn({ compare: [isNew], failure });
    expect(succeeded).toBe(false);
    const found = { header, count: 1n, kvs: [{ value: bytes("1") }] };
    expect(responses).toMatchObject([
      { response: { value: found } },
      { response: { value: { header, responses: [{ response: { value: found } }] } } },
    ]);
  }
  expect((await kv.txn({ compare: [isNew] })).succeeded).toBe(false);
  expect(parts.node.status().lastIndex).toBe(lastIndex);
});

test("a transaction may be exactly as large as the command limit", async () => {
  const { parts } = await startMemoryNode(onTestFinished);
  const txn = (value: string) => create(TxnRequestSchema, { success: [put("a", value)] });
  const maxCommandBytes = encodeEtcdTxn(txn("1")).length;
  const kv = createClient(KV, createRouterTransport(etcdRoutes({ ...parts, maxCommandBytes })));
  expect(await kv.txn(txn("1"))).toMatchObject({ succeeded: true });
  await expect(kv.txn(txn("12"))).rejects.toThrow("etcdserver: request is too large");
});

test("a malformed transaction is rejected before it is proposed, even if read-only", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  await kv.put({ key: bytes("a") });
  const { lastIndex } = parts.node.status();
  await expect(kv.txn({ success: Array(129).fill(range("a")) })).rejects.toThrow("too many operations");
  await expect(kv.txn({ success: [put("a", "1"), put("a", "2")] })).rejects.toThrow("duplicate key");
  expect(parts.node.status().lastIndex).toBe(lastIndex);
});

test("a transaction nested too deeply is rejected before it is proposed", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  await kv.put({ key: bytes("a"), value: bytes("1") });
  const nested = (depth: number): Operation =>
    depth === 0 ? put("a", "2", { prevKv: true }) : within({ success: [nested(depth - 1)] });
  expect((await kv.txn({ success: [nested(47)] })).succeeded).toBe(true);
  const { lastIndex } = parts.node.status();
  await expect(kv.txn({ success: [nested(48)] })).rejects.toThrow("nested 48 deep, and the limit is 47");
  expect(parts.node.status().lastIndex).toBe(lastIndex);
});

test("a transaction whose previous values exceed the response limit has no effect", async () => {
  const { transport, parts } = await startUpgradedNode(onTestFinished);
  const kv = createClient(KV, transport);
  const keys = [..."abcdefghijklm"];
  for (const key of keys) await kv.put({ key: bytes(key), value: new Uint8Array(1_000_000) });
  const { revision } = parts.machine;
  const success = keys.map((key) => put(key, "", { prevKv: true }));
  await expect(kv.txn({ success })).rejects.toThrow("more than 12,582,912 bytes");
  expect(parts.machine.revision).toBe(revision);
});

test.each([
  ["only reads", []],
  ["writes", [put("b", "")]],
])("a range in a transaction that %s reads the requested revision", async (_, writes) => {
  const kv = createClient(KV, (await startUpgradedNode(onTestFinished)).transport);
  for (const value of ["old", "new", "newest"]) await kv.put({ key: bytes("a"), value: bytes(value) });
  const read = (revision: bigint) =>
    kv.txn({ success: [...writes, within({ success: [range("a", "b", { revision })] })] });
  const { responses } = await read(2n);
  const kvs = [{ value: bytes("old"), modRevision: 2n }];
  expect(responses.at(-1)?.response.value).toMatchObject({
    responses: [{ response: { value: { kvs, count: 1n } } }],
  });
  await kv.compact({ revision: 3n });
  const before = (await kv.range({ key: bytes("b") })).header?.revision;
  await expect(read(2n)).rejects.toThrow("required revision has been compacted");
  await expect(read(99n)).rejects.toThrow("required revision is a future revision");
  expect((await kv.range({ key: bytes("b") })).header?.revision).toBe(before);
});

test("long and binary keys with large leased values round-trip", async () => {
  const { transport } = await startUpgradedNode(onTestFinished);
  const kv = createClient(KV, transport);
  const { ID: lease } = await createClient(Lease, transport).leaseGrant({ TTL: 60n });
  const keys = ["k".repeat(16_384), "\xfe", "\xff".repeat(5_000)].map(bytes);
  const value = new Uint8Array(20_000);
  for (const key of keys.toReversed()) await kv.put({ key, value, lease });
  const all = { key: bytes("\0"), rangeEnd: bytes("\0") };
  expect(
    (await kv.range(all)).kvs.map((entry) => [text(entry.key), entry.value.length, entry.lease]),
  ).toEqual(keys.map((key) => [text(key), 20_000, lease]));
  await expect(kv.put({ key: bytes("\xff".repeat(16_385)) })).rejects.toThrow("more than 16,384 bytes");
  await createClient(Lease, transport).leaseRevoke({ ID: lease });
  expect((await kv.range(all)).count).toBe(0n);
});
