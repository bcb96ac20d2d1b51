// Single-key reads and writes take a faster path than transactions. Both paths must give the same results and errors.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { ConnectError, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { KV, Lease, type PutRequestSchema, type RangeRequestSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { startMemoryNode } from "../memory-node.js";

const MIB = 1024 * 1024;
const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const hex = (key: Uint8Array) => Buffer.from(key).toString("hex");
const key = bytes("k");

async function start() {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  return { kv: createClient(KV, transport), lease: createClient(Lease, transport), node: parts.node };
}

const RANGES: readonly MessageInitShape<typeof RangeRequestSchema>[] = [
  {},
  { serializable: true },
  { limit: 1n },
  { keysOnly: true },
  { countOnly: true },
  { sortOrder: 2 },
  { sortTarget: 4 },
  ...(["minModRevision", "maxModRevision", "minCreateRevision", "maxCreateRevision"] as const).flatMap(
    (bound) => [{ [bound]: 3n }, { [bound]: 4n }],
  ),
];

test("a single-key read returns the same alone and in a transaction, with any options", async () => {
  const { kv } = await start();
  // A new store uses up the first revisions.
  for (const value of ["old", "new"]) await kv.put({ key, value: bytes(value) });
  for (const options of RANGES) {
    for (const requested of [key, bytes("none")]) {
      const value = { key: requested, ...options };
      const { responses } = await kv.txn({ success: [{ request: { case: "requestRange", value } }] });
      expect([options, await kv.range(value)]).toEqual([options, responses[0]?.response.value]);
    }
  }
  expect(await kv.range({ key, revision: 3n })).toMatchObject({ kvs: [{ value: bytes("old") }] });
  expect(await kv.range({ key, revision: 2n })).toMatchObject({ kvs: [], count: 0n });
});

test("only serializable reads skip the read index, alone or in a transaction", async () => {
  const { kv, node } = await start();
  await kv.put({ key });
  const requested = vi.spyOn(node, "readIndex");
  const contactsLeader = async (read: () => Promise<unknown>) => {
    requested.mockClear();
    await read();
    return requested.mock.calls.length > 0;
  };
  const requestOf = (value: MessageInitShape<typeof RangeRequestSchema>) => ({
    request: { case: "requestRange", value } as const,
  });
  for (const range of [{ key }, { key, rangeEnd: bytes("l") }]) {
    const [stale, newest] = [requestOf({ ...range, serializable: true }), requestOf(range)];
    const leaderIsContacted = {
      staleRange: await contactsLeader(() => kv.range({ ...range, serializable: true })),
      staleTxn: await contactsLeader(() => kv.txn({ success: [stale], failure: [stale] })),
      newestRange: await contactsLeader(() => kv.range(range)),
      newestOnSuccess: await contactsLeader(() => kv.txn({ success: [stale, newest] })),
      newestOnFailure: await contactsLeader(() => kv.txn({ success: [stale], failure: [newest] })),
    };
    expect(leaderIsContacted).toEqual({
      staleRange: false,
      staleTxn: false,
      newestRange: true,
      newestOnSuccess: true,
      newestOnFailure: true,
    });
  }
  // A transaction that only compares needs the current state.
  expect(await contactsLeader(() => kv.txn({ compare: [{ key }] }))).toBe(true);
});

const LEASE = 7n;
const PUTS: Readonly<Record<string, MessageInitShape<typeof PutRequestSchema>>> = {
  "a value": { key, value: bytes("1") },
  "an empty value with a lease": { key, lease: LEASE },
  "an unknown lease": { key, lease: 404n },
  "the longest key": { key: Buffer.alloc(1_024, "k") },
  "an overlong key": { key: Buffer.alloc(1_025, "k") },
  "no key": {},
  "a binary key": { key: Buffer.of(0x6b, 0xff), value: bytes("1") },
  "the largest value": { key, value: Buffer.alloc(MIB) },
  "an oversized value": { key, value: Buffer.alloc(MIB + 1) },
  "the largest leased value": { key, value: Buffer.alloc(16_384), lease: LEASE },
  "an oversized leased value": { key, value: Buffer.alloc(16_385), lease: LEASE },
};

test.each(Object.entries(PUTS))("a put has the same result or error on every path: %s", async (_, value) => {
  const { kv, lease } = await start();
  await lease.leaseGrant({ ID: LEASE, TTL: 60n });
  const put = { request: { case: "requestPut", value } } as const;
  const writes = [
    () => kv.put(value),
    () => kv.put({ ...value, prevKv: true }),
    () => kv.txn({ success: [put] }),
    () => kv.txn({ success: [{ request: { case: "requestTxn", value: { success: [put] } } }] }),
  ];
  const outcomes: unknown[] = [];
  for (const write of writes) {
    await kv.deleteRange({ key: bytes("\0"), rangeEnd: bytes("\0") });
    const refusal = await write().then(() => undefined, ConnectError.from);
    const { kvs } = await kv.range({ key: bytes("\0"), rangeEnd: bytes("\0") });
    const stored = kvs.map((entry) => [hex(entry.key), entry.value.length, entry.lease, entry.version]);
    outcomes.push([refusal?.code, refusal?.rawMessage, stored]);
  }
  expect(outcomes).toEqual(outcomes.map(() => outcomes[0]));
});

test("a delete with prevKv returns all previous values or deletes nothing", async () => {
  const { kv } = await start();
  const keys = ["a", "b", "c", "d"];
  for (const name of keys) await kv.put({ key: bytes(name), value: Buffer.alloc(MIB) });
  const range = { key: bytes("a"), rangeEnd: bytes("z") };
  await expect(kv.deleteRange({ ...range, prevKv: true })).rejects.toThrow("more keys are in the range");
  expect((await kv.range({ ...range, countOnly: true })).count).toBe(4n);
  const some = await kv.deleteRange({ key: bytes("a"), rangeEnd: bytes("d"), prevKv: true });
  expect(some.prevKvs.map((entry) => entry.value.length)).toEqual([MIB, MIB, MIB]);
  expect(await kv.deleteRange(range)).toMatchObject({ deleted: 1n, prevKvs: [] });
});
