// etcd's RangeStream: the chunks together equal the response of Range.

import { create } from "@bufbuild/protobuf";
import { Code, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import {
  KV,
  RangeRequest_SortOrder,
  RangeRequestSchema,
  type RangeResponse,
  type RangeStreamResponse,
} from "../../../src/gen/etcd/rpc_pb.js";
import { rangeStream } from "../../../src/store/etcd/etcd-kv.js";
import { EtcdStore } from "../../../src/store/etcd/etcd-store.js";
import { startMemoryNode } from "../memory-node.js";
import { directContext } from "./direct-call.js";

const ALL = { key: Buffer.from("k"), rangeEnd: Buffer.from("l") };

async function start() {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const kv = createClient(KV, transport);
  for (let at = 0; at < 7; at += 1)
    await kv.put({ key: Buffer.from(`k${at}`), value: Buffer.alloc(200_000, at) });
  return { kv, parts };
}

async function chunksOf(stream: AsyncIterable<RangeStreamResponse>): Promise<readonly RangeResponse[]> {
  const chunks: RangeResponse[] = [];
  for await (const { rangeResponse } of stream) if (rangeResponse !== undefined) chunks.push(rangeResponse);
  return chunks;
}

function summary(chunks: readonly RangeResponse[]): unknown {
  const kvs = chunks.flatMap((chunk) => chunk.kvs.map(({ value, ...kv }) => [kv, value.length, value[0]]));
  return { ...chunks.at(-1), kvs };
}

test("the chunks add up to the response of Range, and only the last has a header", async () => {
  const { kv } = await start();
  for (const [options, chunkCount] of [
    [{}, 3],
    [{ limit: 3n }, 1],
    [{ limit: 4n }, 2],
    [{ revision: 6n }, 2],
    [{ keysOnly: true }, 1],
    [{ countOnly: true }, 1],
    [{ rangeEnd: new Uint8Array() }, 1],
  ] as const) {
    const chunks = await chunksOf(kv.rangeStream({ ...ALL, ...options }));
    expect(summary(chunks)).toEqual(summary([await kv.range({ ...ALL, ...options })]));
    expect(chunks.findIndex(({ header }) => header !== undefined)).toBe(chunkCount - 1);
  }
});

test("a stream keeps its revision while keys change, and ends if that is compacted", async () => {
  const { kv, parts } = await start();
  const open = (): AsyncGenerator<RangeStreamResponse> =>
    rangeStream(
      parts,
      new EtcdStore(parts),
      create(RangeRequestSchema, ALL),
      directContext(KV.method.rangeStream),
    );
  const [steady, late] = [open(), open()];
  for (const stream of [steady, late]) await stream.next();
  const { header } = await kv.deleteRange(ALL);
  expect((await chunksOf(steady)).flatMap(({ kvs }) => kvs)).toHaveLength(4);
  await kv.compact({ revision: header?.revision ?? 0n });
  await expect(late.next()).rejects.toThrow(/compacted/);
});

test("sorting and revision bounds are rejected, as in etcd", async () => {
  const { kv } = await start();
  for (const options of [{ sortOrder: RangeRequest_SortOrder.DESCEND }, { minModRevision: 3n }]) {
    await expect(chunksOf(kv.rangeStream({ ...ALL, ...options }))).rejects.toMatchObject({
      code: Code.Unimplemented,
    });
  }
});
