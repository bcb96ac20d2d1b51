// A stream of gRPC on HTTP/2: neither side is faster than the other reads, and a handler ends when its client leaves, whatever it waits for.

import { once } from "node:events";
import { Code, ConnectError, type MethodImpl } from "@connectrpc/connect";
import { createMethodUrl } from "@connectrpc/connect/protocol";
import { expect, test } from "vitest";
import { Watch } from "../../../src/gen/etcd/rpc_pb.js";
import { nearNode, settle } from "./near-node.js";

const { watch } = Watch.method;
/** An empty one, in its frame. */
const MESSAGE = Buffer.alloc(5);

/** @param room for the answer */
function open(handler: MethodImpl<typeof watch>, room?: number) {
  const node = nearNode({ routes: (router) => router.rpc(watch, handler) });
  const way = { path: createMethodUrl("/", watch), type: "application/grpc" };
  return { ...node, ...node.open(way, { ":scheme": "https" }, room) };
}

test("requests wait with their client until the handler reads them", async () => {
  const go = new AbortController();
  const { stream, heard, finish } = open(async function* (requests) {
    for await (const _ of requests) {
      if (!go.signal.aborted) await once(go.signal, "abort");
      yield {};
    }
  });
  for (let sent = 0; sent < 10; sent += 1) {
    stream.take(MESSAGE);
    await settle();
  }
  expect(heard.releasedBytes).toBe(MESSAGE.length);
  go.abort();
  expect((await finish()).body).toHaveLength(10 * MESSAGE.length);
});

test("a handler that waits for a request hears that its client has left, and not that the request is whole", async () => {
  const outcomes: unknown[] = [];
  const { stream, logger } = open(async function* (requests) {
    try {
      for await (const _ of requests) yield {};
      outcomes.push("whole");
    } catch (error) {
      outcomes.push(ConnectError.from(error).code);
    }
  });
  stream.take(MESSAGE);
  await settle();
  stream.close();
  await settle();
  expect([outcomes, logger.lines]).toEqual([[Code.Canceled], []]);
});

test("a handler makes an answer when the one before has left, and none when its client has", async () => {
  const made = { count: 0, isOver: false };
  const { stream, widen } = open(async function* () {
    try {
      while (made.count < 100) {
        made.count += 1;
        yield {};
      }
    } finally {
      made.isOver = true;
    }
  }, 0);
  await settle();
  widen(2 * MESSAGE.length);
  await settle();
  expect(made).toEqual({ count: 3, isOver: false });
  stream.close();
  await settle();
  expect(made).toEqual({ count: expect.toBeOneOf([3, 4]), isOver: true });
});

test.each([0, 1])(
  "a stream of %i answers has the headers that were set before them, and its trailers",
  async (count) => {
    const { finish } = open(async function* (_, { url, responseHeader, responseTrailer }) {
      await settle();
      responseHeader.set("x-url", url);
      if (count > 0) yield {};
      responseTrailer.set("x-last", "1");
    });
    expect((await finish()).headers).toMatchObject([
      { ":status": "200", "x-url": "https://node/etcdserverpb.Watch/Watch" },
      { "grpc-status": "0", "x-last": "1" },
    ]);
  },
);
