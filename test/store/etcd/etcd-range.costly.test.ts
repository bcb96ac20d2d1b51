// Multi-page ranges and store hashes must reflect a single revision during concurrent writes. Also covers range bounds that are
// longer than any key.

import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { Code, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { KeyValueSchema } from "../../../src/gen/etcd/kv_pb.js";
import {
  Compare_CompareResult,
  Compare_CompareTarget,
  KV,
  Lease,
  Maintenance,
  RangeRequest_SortOrder,
  RangeRequest_SortTarget,
  RangeRequestSchema,
  type RangeResponse,
  RangeResponseSchema,
  RequestOpSchema,
  ResponseHeaderSchema,
  TxnRequestSchema,
} from "../../../src/gen/etcd/rpc_pb.js";
import { KvRecordSchema } from "../../../src/gen/records/store_pb.js";
import { joined } from "../../../src/rpc/wire/byte-chain.js";
import { encodeEtcdRange, readEtcdRange } from "../../../src/store/etcd/etcd-reads.js";
import { encodeAllowFormat } from "../../../src/store/kv/commands/kv-command.js";
import { NEWEST_COMMAND_FORMAT } from "../../../src/store/kv/kv-formats.js";
import { KvReader } from "../../../src/store/kv/tables/kv-reader.js";
import { crc32 } from "../../../src/util/checksum.js";
import { finish } from "../../../src/util/work.js";
import { startMemoryNode } from "../memory-node.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
/** More keys than are read in one page. */
const KEYS = 1_125;
const KEYS_PER_TXN = 125;

async function start() {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  const put = (key: string, value: string): MessageInitShape<typeof RequestOpSchema> => ({
    request: { case: "requestPut", value: { key: bytes(key), value: bytes(value) } },
  });
  const keys = Array.from({ length: KEYS }, (_, at) => `k${String(at).padStart(5, "0")}`);
  for (let at = 0; at < KEYS; at += KEYS_PER_TXN) {
    await kv.txn({ success: keys.slice(at, at + KEYS_PER_TXN).map((key) => put(key, "0")) });
  }
  let writes = 0;
  /** Repeatedly writes the first and the last key in one transaction until `response` settles. */
  const whileWriting = async <T>(response: Promise<T>): Promise<T> => {
    let hasEnded = false;
    const end = () => {
      hasEnded = true;
    };
    response.then(end, end);
    const written: Promise<unknown>[] = [];
    while (!hasEnded) {
      writes += 1;
      written.push(kv.txn({ success: [put("k00000", `${writes}`), put("z", `${writes}`)] }));
      await new Promise((resolve) => setImmediate(resolve));
    }
    await Promise.all(written);
    return response;
  };
  return { kv, parts, maintenance: createClient(Maintenance, transport), whileWriting };
}

const SHAPES: readonly MessageInitShape<typeof RangeRequestSchema>[] = [
  {},
  { countOnly: true },
  { limit: 10n },
  { keysOnly: true, sortTarget: RangeRequest_SortTarget.MOD, sortOrder: RangeRequest_SortOrder.DESCEND },
];

const shown = ({ kvs, count, more }: RangeResponse) => [
  kvs.map(({ key, value, modRevision }) => `${Buffer.from(key)}=${Buffer.from(value)}@${modRevision}`).join(),
  count,
  more,
];

test("a range is consistent with its response's revision during concurrent writes", async () => {
  const { kv, whileWriting } = await start();
  for (const shape of SHAPES) {
    const request = { key: bytes("k"), rangeEnd: bytes("\0"), ...shape };
    const response = await whileWriting(kv.range(request));
    const revision = response.header?.revision ?? 0n;
    expect(shown(await kv.range({ ...request, revision }))).toEqual(shown(response));
  }
});

test("a range respects its limit across pages, and counts all keys", async () => {
  const { kv } = await start();
  for (const limit of [1, 999, 1_000, 1_001, KEYS - 1, KEYS, KEYS + 1]) {
    const range = { key: bytes("k"), rangeEnd: bytes("l"), limit: BigInt(limit) };
    const { kvs, more, count } = await kv.range(range);
    const names = kvs.map(({ key }) => Buffer.from(key).toString());
    const most = Math.min(limit, KEYS);
    expect([limit, names.length, names.at(-1), more, count]).toEqual([
      limit,
      most,
      `k${String(most - 1).padStart(5, "0")}`,
      limit < KEYS,
      BigInt(KEYS),
    ]);
  }
});

test("a range encoded while it is read has the same bytes as the encoded message", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  await parts.node.propose(encodeAllowFormat(NEWEST_COMMAND_FORMAT));
  const kv = createClient(KV, transport);
  const { ID: lease } = await createClient(Lease, transport).leaseGrant({ ID: -7n, TTL: 600n });
  const keys = ["ä", "\xff", "k".repeat(3_000), "k".repeat(2_999)].map((key) => Buffer.from(key, "latin1"));
  for (const key of keys) await kv.put({ key, value: key, lease });
  const { header = expect.fail() } = await kv.put({ key: bytes("empty") });
  await parts.machine.flush();
  await Promise.all(
    Array.from({ length: 300 }, (_, at) => kv.put({ key: bytes(`k${at}`), value: bytes("v") })),
  );
  await kv.deleteRange({ key: bytes("empty") });
  const limits = [1n, 256n, 304n].map((limit) => ({ limit }));
  for (const shape of [
    ...SHAPES,
    ...limits,
    { keysOnly: true },
    { countOnly: true },
    { revision: header.revision },
  ]) {
    const request = create(RangeRequestSchema, { key: bytes("\0"), rangeEnd: bytes("\0"), ...shape });
    const encoded = joined(finish(parts.machine.read((view) => encodeEtcdRange(view, request, header))));
    const message = { ...finish(parts.machine.read((view) => readEtcdRange(view, request))), header };
    expect(Buffer.compare(encoded, toBinary(RangeResponseSchema, message)), Object.keys(shape).join()).toBe(
      0,
    );
  }
});

test("a range over 64 MiB is truncated with a limit, and rejected without one", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  await kv.put({ key: bytes("a") });
  const record = create(KvRecordSchema, { value: new Uint8Array(8 * 2 ** 20) });
  const chunks = Array.from({ length: 10 }, (_, at) => [{ key: `k${at}`, record }]);
  const scan = vi.spyOn(KvReader.prototype, "scanBinary").mockImplementation(function* () {
    yield* chunks;
  });
  onTestFinished(() => scan.mockRestore());
  const keys = { key: bytes("k"), rangeEnd: bytes("l") };
  const refusal = "exceed 64 MiB: read it in parts, with a limit";
  await expect(kv.range(keys)).rejects.toThrow(refusal);
  await expect(kv.txn({ success: [{ request: { case: "requestRange", value: keys } }] })).rejects.toThrow(
    refusal,
  );
  const encodedWith = (limit: bigint): Uint8Array => {
    const request = create(RangeRequestSchema, { ...keys, limit });
    return joined(
      finish(parts.machine.read((view) => encodeEtcdRange(view, request, create(ResponseHeaderSchema)))),
    );
  };
  expect(() => encodedWith(0n)).toThrow(refusal);
  const request = create(RangeRequestSchema, { ...keys, limit: 100n });
  const message = finish(parts.machine.read((view) => readEtcdRange(view, request)));
  for (const { kvs, more } of [message, fromBinary(RangeResponseSchema, encodedWith(100n))])
    expect([kvs.length, more]).toEqual([8, true]);
});

test("a hash is consistent with its response's revision during concurrent writes", async () => {
  const { kv, maintenance, whileWriting } = await start();
  const { hash, hashRevision } = await whileWriting(maintenance.hashKV({}));
  expect(await maintenance.hashKV({ revision: hashRevision })).toMatchObject({ hash, hashRevision });
  expect((await maintenance.hashKV({})).hash).not.toBe(hash);
  const now = (await kv.range({ key: bytes("z") })).header?.revision;
  expect((await maintenance.hash({})).hash).toBe((await maintenance.hashKV({ revision: now ?? 0n })).hash);
});

test("the hash is the CRC-32 of all entries in order, so that all versions agree", async () => {
  const { transport } = await startMemoryNode(onTestFinished);
  const [kv, maintenance] = [createClient(KV, transport), createClient(Maintenance, transport)];
  for (const key of ["\0", "a", "b", "b\0", "c", "a"]) await kv.put({ key: bytes(key), value: bytes(key) });
  const { kvs } = await kv.range({ key: bytes("\0"), rangeEnd: bytes("\0") });
  const hash = kvs.reduce((sum, entry) => crc32(toBinary(KeyValueSchema, entry), sum), 0);
  expect(await maintenance.hash({})).toMatchObject({ hash });
});

test("a range reads past revisions, treats one below 1 as current, and rejects a future one", async () => {
  const { transport } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  const key = bytes("a");
  for (const value of ["3", "4"]) await kv.put({ key, value: bytes(value) });
  for (const [revision, modRevision] of [
    [3n, 3n],
    [4n, 4n],
    [-1n, 4n],
  ] as const) {
    const response = await kv.range({ key, rangeEnd: bytes("b"), revision });
    expect(response).toMatchObject({ header: { revision: 4n }, kvs: [{ modRevision }] });
    expect(await createClient(Maintenance, transport).hashKV({ revision })).toMatchObject({
      hashRevision: modRevision,
    });
  }
  const future = "etcdserver: mvcc: required revision is a future revision";
  await expect(kv.range({ key, revision: 5n })).rejects.toMatchObject({
    code: Code.OutOfRange,
    rawMessage: future,
  });
});

/** Lengths around the longest writable key, LMDB's key limit, and the size of its key buffer. */
const LENGTHS = [1_023, 1_024, 1_025, 1_977, 1_978, 4_096, 4_097];
/** A length that splits a character leaves its leading bytes. */
const FILLINGS = [bytes("k"), bytes("\u{1f600}"), Buffer.of(0xff)];

test("ranges accept keys and bounds of any length and any bytes", async () => {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  const stored = [
    Buffer.from("a"),
    Buffer.from("z"),
    ...FILLINGS.map((filling) => Buffer.alloc(1_024, filling)),
  ];
  stored.sort(Buffer.compare);
  for (const key of stored) await kv.put({ key });
  // From here on, the keys are read from disk.
  await parts.machine.flush();
  const hex = (keys: readonly Uint8Array[]) => keys.map((key) => Buffer.from(key).toString("hex"));
  for (const bound of LENGTHS.flatMap((length) => FILLINGS.map((filling) => Buffer.alloc(length, filling)))) {
    const further = Buffer.concat([bound, bound]);
    const isBefore = (key: Buffer, end: Buffer) => Buffer.compare(key, end) < 0;
    for (const [range, includes] of [
      [{ key: bound }, (key: Buffer) => key.equals(bound)],
      [{ key: Buffer.of(0), rangeEnd: bound }, (key: Buffer) => isBefore(key, bound)],
      [{ key: bound, rangeEnd: Buffer.of(0) }, (key: Buffer) => !isBefore(key, bound)],
      [{ key: bound, rangeEnd: further }, (key: Buffer) => !isBefore(key, bound) && isBefore(key, further)],
    ] as const) {
      const expected = stored.filter(includes);
      const { kvs, count } = await kv.range(range);
      expect([hex(kvs.map(({ key }) => key)), count]).toEqual([hex(expected), BigInt(expected.length)]);
      const isThere = {
        ...range,
        result: Compare_CompareResult.GREATER,
        target: Compare_CompareTarget.VERSION,
        targetUnion: { case: "version", value: 0n },
      } as const;
      const { succeeded, responses } = await kv.txn({
        compare: [isThere],
        success: [{ request: { case: "requestRange", value: range } }],
        failure: [{ request: { case: "requestDeleteRange", value: range } }],
      });
      expect(succeeded).toBe(expected.length > 0);
      expect(responses[0]?.response.value).toMatchObject(succeeded ? { count } : { deleted: 0n });
    }
  }
  const longest = Buffer.alloc(100_000, 0xff);
  expect(await kv.deleteRange({ key: longest })).toMatchObject({ deleted: 0n });
  expect(await kv.deleteRange({ key: Buffer.of(0), rangeEnd: longest })).toMatchObject({
    deleted: BigInt(stored.length),
  });
});

test("invalid sort options are rejected", async () => {
  const { transport } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  for (const options of [{ sortTarget: 5 }, { sortTarget: -1 }, { sortOrder: 3 }]) {
    const value = create(RangeRequestSchema, { key: bytes("a"), rangeEnd: bytes("z"), ...options });
    const operation = { request: { case: "requestRange", value } } as const;
    const nested = create(RequestOpSchema, {
      request: { case: "requestTxn", value: create(TxnRequestSchema, { failure: [operation] }) },
    });
    for (const call of [
      () => kv.range(value),
      () => kv.txn({ success: [operation] }),
      () => kv.txn({ success: [nested] }),
    ]) {
      await expect(call()).rejects.toMatchObject({
        code: Code.InvalidArgument,
        rawMessage: "etcdserver: invalid sort option",
      });
    }
  }
});
