import { create, toBinary } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { KV, Lease, TxnResponseSchema } from "../../../../src/gen/etcd/rpc_pb.js";
import { KvResultSchema } from "../../../../src/gen/records/store_pb.js";
import { encodeAllowFormat } from "../../../../src/store/kv/commands/kv-command.js";
import { decodeInSlices, encodeInSlices } from "../../../../src/store/kv/commands/sliced-protobuf.js";
import { NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { finish } from "../../../../src/util/work.js";
import { followerOf } from "../../etcd/follower.js";
import { startMemoryNode } from "../../memory-node.js";

test("encoding and decoding a large result in slices matches doing it at once", () => {
  const kvs = Array.from({ length: 1_100 }, (_, at) => ({
    key: Buffer.from(`k${at}`),
    value: new Uint8Array(at === 7 ? 70_000 : (at % 3) * 60).fill(at),
    createRevision: BigInt(at),
    modRevision: BigInt(at) ** 5n,
    version: 1n,
    lease: BigInt((at % 3) - 1) * 2n ** 62n,
  }));
  const header = { revision: 7n };
  const ranges = [{ header, kvs, more: true, count: 9n }, {}].map(
    (value) => ({ response: { case: "responseRange", value } }) as const,
  );
  const nested = { response: { case: "responseTxn", value: { header, responses: ranges } } } as const;
  const txn = create(TxnResponseSchema, { header, succeeded: true, responses: [nested, ...ranges] });
  const entries = kvs.map(({ value, modRevision }, at) => ({ key: `k${at}`, value, modRevision }));
  const results = [{ result: { case: "range", value: { entries, more: true } } } as const, {}];
  const result = create(KvResultSchema, {
    revision: 1n,
    entries,
    more: true,
    txn: { results },
    etcdTxn: txn,
  });
  const encoded = toBinary(KvResultSchema, result);
  expect(Buffer.compare(finish(encodeInSlices(KvResultSchema, result)), encoded)).toBe(0);
  expect(
    Buffer.compare(toBinary(KvResultSchema, finish(decodeInSlices(KvResultSchema, encoded))), encoded),
  ).toBe(0);
  expect([...encodeInSlices(KvResultSchema, result)].length).toBeGreaterThan(8);
  expect([...decodeInSlices(KvResultSchema, encoded)].length).toBeGreaterThan(4);
});

test("large responses reach the client intact through a follower", async () => {
  const { parts, transport } = await startMemoryNode(onTestFinished);
  await parts.node.propose(encodeAllowFormat(NEWEST_COMMAND_FORMAT));
  const follower = followerOf(transport, parts);
  const [kv, leases] = [createClient(KV, follower), createClient(Lease, follower)];
  const { ID } = await leases.leaseGrant({ TTL: 600n });
  const keys = Array.from({ length: 300 }, (_, at) => String(1_000 + at).padEnd(300, "-"));
  await Promise.all(keys.map((key) => kv.put({ key: Buffer.from(key), lease: ID })));
  const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString();
  expect((await leases.leaseTimeToLive({ ID, keys: true })).keys.map(text)).toEqual(keys);
  const { prevKvs } = await kv.deleteRange({ key: Buffer.of(0), rangeEnd: Buffer.of(0), prevKv: true });
  expect(prevKvs.map(({ key }) => text(key))).toEqual(keys);
});
