import { create, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { TxnResponseSchema } from "../../../../src/gen/etcd/rpc_pb.js";
import { KvResultSchema } from "../../../../src/gen/records_pb.js";
import { decodeInSlices, encodeInSlices } from "../../../../src/placement/kv/commands/sliced-protobuf.js";
import { finish } from "../../../../src/placement/kv/kv-work.js";

test("a large result is encoded and decoded in slices exactly as at once", () => {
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
