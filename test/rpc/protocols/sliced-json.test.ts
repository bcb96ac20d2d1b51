import { create, toJson } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { TxnResponseSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { jsonCodec } from "../../../src/rpc/protocols/codecs.js";
import { joined } from "../../../src/rpc/wire/byte-chain.js";

const rangeOf = (count: number, valueBytes: number) => {
  const kvs = Array.from({ length: count }, (_, at) => ({
    key: Buffer.from(`k${at}`),
    value: Buffer.alloc(at === 7 ? valueBytes : at % 3, at),
    version: BigInt(at),
  }));
  return { response: { case: "responseRange", value: { kvs, more: count > 10 } } } as const;
};

test.each([{}, { useProtoFieldName: true }, { alwaysEmitImplicit: true }])(
  "encoding a large response yields to the event loop and gives the same JSON: %o",
  async (options) => {
    const ranges = [rangeOf(1, 0), rangeOf(2_500, 0), {}, rangeOf(9, 200_000), rangeOf(2, 0)];
    const nested = { response: { case: "responseTxn", value: { responses: ranges } } } as const;
    const response = create(TxnResponseSchema, {
      header: { revision: 7n },
      responses: [nested, rangeOf(3, 0)],
    });
    let hasTurned = false;
    setImmediate(() => {
      hasTurned = true;
    });
    const encoded = await jsonCodec(options).encode(TxnResponseSchema, response, {});
    expect(hasTurned).toBe(true);
    expect(JSON.parse(Buffer.from(joined(encoded)).toString())).toEqual(
      toJson(TxnResponseSchema, response, options),
    );
  },
);
