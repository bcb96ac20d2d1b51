// gRPC streams on HTTP/2 apply backpressure in both directions, and a handler ends when its client disconnects.

import { once } from "node:events";
import { Code, ConnectError, type MethodImpl } from "@connectrpc/connect";
import { createMethodUrl } from "@connectrpc/connect/protocol";
import { expect, test } from "vitest";
import { Watch } from "../../../src/gen/etcd/rpc_pb.js";
import { inMemoryNode, settle } from "./in-memory-node.js";

const { watch } = Watch.method;
/** An empty message in its frame. */
const MESSAGE = Buffer.alloc(5);

/** @param capacity the send window for the response */
function open(handler: MethodImpl<typeof watch>, capacity?: number) {
  const node = inMemoryNode({ routes: (router) => router.rpc(watch, handler) });
  const protocol = { path: createMethodUrl("/", watch), type: "application/grpc" };
  return { ...node, ...node.open(protocol, { ":scheme": "https" }, capacity) };
}

test("requests are flow-controlled until the handler reads them", async () => {
  const go = new AbortController();
  const { stream, received, finish } = open(async function* (requests) {
    for await (const _ of requests) {
      if (!go.signal.aborted) await once(go.signal, "abort");
      yield {};
    }
  });
  for (let sent = 0; sent < 10; sent += 1) {
    stream.take(MESSAGE);
    await settle();
  }
  expect(received.releasedBytes).toBe(MESSAGE.length);
  go.abort();
  expect((await finish()).body).toHaveLength(10 * MESSAGE.length);
});

test("a handler that awaits a request gets Canceled when its client disconnects", async () => {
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

test("a handler produces responses only as they are sent, and stops on disconnect", async () => {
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

test.each([0, 1])("a stream of %i responses sends the handler's headers and trailers", async (count) => {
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
});
