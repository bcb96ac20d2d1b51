// Once an exchange stops accepting calls, it must start no later call, because the client will retry that call elsewhere.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { createMethodUrl } from "@connectrpc/connect/protocol";
import { endStreamFlag, endStreamFromJson } from "@connectrpc/connect/protocol-connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ExchangeResponseSchema } from "../../../src/gen/raftnode/calls_pb.js";
import { GetRequestSchema, KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { buildRouting } from "../../../src/rpc/calls/routing.js";
import { connectionOf } from "../../../src/rpc/connection.js";
import { EXCHANGE_PATH, encodeRequest } from "../../../src/rpc/exchange/exchange-codec.js";
import { ExchangeStream } from "../../../src/rpc/exchange/exchange-server.js";
import { ReceiveWindow } from "../../../src/rpc/http2/receive-window.js";
import { ServerStream, type StreamConnection } from "../../../src/rpc/http2/server-stream.js";
import { FrameReader } from "../../../src/rpc/wire/message-frames.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { gate } from "../../support/gate.js";
import { connectionMemory } from "../support/memory.js";

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] }));
afterEach(() => void vi.useRealTimers());

const turns = async (): Promise<void> => {
  for (let turn = 0; turn < 5; turn += 1) await new Promise((resolve) => setImmediate(resolve));
};

/** One message with one call. */
function callOf(id: number, key: string): Buffer {
  const body = toBinary(GetRequestSchema, create(GetRequestSchema, { key }));
  const path = createMethodUrl("/", KvService.method.get);
  return Buffer.concat(encodeRequest([{ id, path, headers: {}, body, timeoutMs: 0 }], []));
}

/** Sets up a node that responds to `slow` only after `finishSlowCall`. */
function open() {
  const shutdown = new AbortController();
  const started: string[] = [];
  const { open: finishSlowCall, opened: slow } = gate();
  const responded: number[] = [];
  const ends: (Code | undefined)[] = [];
  const reader = new FrameReader(1_000_000);
  const connection: StreamConnection = {
    memory: connectionMemory(),
    keepUntilSent: () => undefined,
    sendData: (_, data) => {
      for (const { flags, body } of reader.push(Buffer.from(data))) {
        if (flags === endStreamFlag) ends.push(endStreamFromJson(body).error?.code);
        else responded.push(...fromBinary(ExchangeResponseSchema, body).answers.map(({ id }) => id));
      }
    },
    enqueue: (stream) => {
      while (!stream.hasEnded && stream.sendFrame(16_384));
    },
    sendHeaders: () => undefined,
    sendReset: () => undefined,
    release: () => undefined,
    forget: () => undefined,
  };
  const headers = { ":method": "POST", ":path": EXCHANGE_PATH, ":scheme": "http", ":authority": "h" };
  const openStream = (): ServerStream => {
    const stream = new ServerStream(connection, 1, headers, new ReceiveWindow(1_000_000), 1_000_000);
    const routing = buildRouting({
      routes: (router) =>
        router.service(KvService, {
          get: async ({ key }) => {
            started.push(key);
            if (key === "slow") await slow;
            return {};
          },
        }),
      maxBytes: 100_000,
      shutdownSignal: shutdown.signal,
      logger: new RecordingLogger(),
    });
    stream.receive(
      new ExchangeStream(
        stream,
        connectionOf({}, () => undefined),
        routing,
      ),
    );
    return stream;
  };
  return {
    started,
    responded,
    ends,
    openStream,
    finishSlowCall: () => finishSlowCall(),
    close: () => shutdown.abort(),
  };
}

const INVALID_INPUTS: readonly (readonly [label: string, bytes: Buffer, code: Code])[] = [
  ["an undecodable message", Buffer.from([0, 0, 0, 0, 2, 0xff, 0xff]), Code.InvalidArgument],
  ["a message with flags", Buffer.from([1, 0, 0, 0, 0]), Code.InvalidArgument],
  ["the id of a call in flight", callOf(1, "again"), Code.InvalidArgument],
  ["a message that is too large", Buffer.from([0, 0xff, 0, 0, 0]), Code.ResourceExhausted],
];

test.each(INVALID_INPUTS)("no call starts after %s", async (_, bytes, code) => {
  const { started, responded, ends, openStream, finishSlowCall } = open();
  const stream = openStream();
  stream.take(callOf(1, "slow"));
  stream.take(Buffer.concat([bytes, callOf(2, "in the same read")]));
  await turns();
  for (const id of [3, 4]) stream.take(callOf(id, "later"));
  await turns();
  expect([started, ends]).toEqual([["slow"], []]);
  finishSlowCall();
  await turns();
  expect([started, responded, ends]).toEqual([["slow"], [1], [code]]);
  stream.requestEnded();
  expect(vi.getTimerCount()).toBe(0);
});

test("after a malformed message, calls in flight get at most one second", async () => {
  const { responded, ends, openStream, finishSlowCall } = open();
  const stream = openStream();
  stream.take(Buffer.concat([callOf(1, "slow"), Buffer.from([1, 0, 0, 0, 0])]));
  vi.advanceTimersByTime(999);
  expect(ends).toEqual([]);
  vi.advanceTimersByTime(1);
  finishSlowCall();
  await turns();
  expect([responded, ends]).toEqual([[], [Code.InvalidArgument]]);
});

test("no call starts during shutdown, however long calls in flight take", async () => {
  const { started, responded, ends, openStream, finishSlowCall, close } = open();
  const stream = openStream();
  stream.take(callOf(1, "slow"));
  close();
  for (let passes = 0; passes < 3; passes += 1) {
    stream.take(callOf(2 + passes, "later"));
    vi.advanceTimersByTime(10_000);
    await turns();
  }
  expect([started, ends]).toEqual([["slow"], []]);
  finishSlowCall();
  await turns();
  expect([started, responded, ends]).toEqual([["slow"], [1], [undefined]]);
  // This stream opens during shutdown.
  openStream().take(callOf(1, "late"));
  await turns();
  expect([started, ends]).toEqual([["slow"], [undefined, undefined]]);
});

test("on shutdown, a slow client's stream ends once it has read its responses", async () => {
  const { responded, ends, openStream, close } = open();
  const stream = openStream();
  stream.sendWindow = 0;
  stream.take(callOf(1, "quick"));
  await turns();
  // This message is queued until the client reads, and produces no response.
  stream.take(Buffer.concat(encodeRequest([], [1])));
  close();
  stream.sendWindow = 1_000;
  while (stream.sendFrame(16_384));
  await turns();
  expect([responded, ends]).toEqual([[1], [undefined]]);
});
