// A stream runs up to 1,024 calls concurrently. The limit grows when stalled calls would block unrelated calls behind them.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { createMethodUrl } from "@connectrpc/connect/protocol";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ExchangeResponseSchema } from "../../../src/gen/raftnode/calls_pb.js";
import { GetRequestSchema, KvService, SetRequestSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { buildRouting } from "../../../src/rpc/calls/routing.js";
import { connectionOf } from "../../../src/rpc/connection.js";
import { Exchange } from "../../../src/rpc/exchange/exchange.js";
import { encodeRequest } from "../../../src/rpc/exchange/exchange-codec.js";
import { FRAME_PREFIX_BYTES, FrameReader } from "../../../src/rpc/wire/message-frames.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { connectionMemory } from "../support/memory.js";

const { get, set } = KvService.method;
const SLOTS = 1_024;
/** The maximum number of writes that a node queues for its disk. */
const MAX_WRITES = 16_384;
const NOTHING = Buffer.alloc(0);

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] }));
afterEach(() => void vi.useRealTimers());

/** Creates a node whose reads finish at once and whose writes wait for the disk. */
function open() {
  const started = { reads: 0, writes: 0 };
  const responded = new Set<number>();
  let resume = (): void => undefined;
  let disk = Promise.resolve();
  const client = { reads: true };
  const exchange = new Exchange({
    memory: connectionMemory().own,
    routing: buildRouting({
      routes: (router) =>
        router.service(KvService, {
          get: () => {
            started.reads += 1;
            return {};
          },
          set: async () => {
            started.writes += 1;
            await disk;
            return {};
          },
        }),
      maxBytes: 1_000_000,
      shutdownSignal: new AbortController().signal,
      logger: new RecordingLogger(),
    }),
    headers: {},
    connection: connectionOf({}, () => undefined),
    send: (response) => {
      for (const { body } of new FrameReader(10_000_000).push(Buffer.from(response)))
        for (const { id } of fromBinary(ExchangeResponseSchema, body).answers) responded.add(id);
      return client.reads;
    },
    onCapacity: () => undefined,
    onIdle: () => undefined,
    onMalformed: (error) => expect(error).toBeUndefined(),
  });
  let lastId = 0;
  const ask = (method: typeof get | typeof set, count: number, value = NOTHING): number => {
    const body =
      method === get
        ? toBinary(GetRequestSchema, create(GetRequestSchema, { key: "k" }))
        : toBinary(SetRequestSchema, create(SetRequestSchema, { key: "k", value }));
    const calls = Array.from({ length: count }, () => {
      lastId += 1;
      return { id: lastId, path: createMethodUrl("/", method), headers: {}, body, timeoutMs: 0 };
    });
    exchange.take(Buffer.concat(encodeRequest(calls, [])).subarray(FRAME_PREFIX_BYTES));
    return lastId;
  };
  return {
    exchange,
    started,
    responded,
    client,
    ask,
    cancel: (id: number) =>
      exchange.take(Buffer.concat(encodeRequest([], [id])).subarray(FRAME_PREFIX_BYTES)),
    /** Stalls new writes. The returned function releases those that start before the next call of `hangDisk`. */
    hangDisk: (): (() => void) => {
      disk = new Promise((resolve) => {
        resume = resolve;
      });
      return resume;
    },
    freeDisk: () => resume(),
    /** Advances the clock and lets the effects settle. */
    pass: async (ms: number) => {
      vi.advanceTimersByTime(ms);
      for (let turns = 0; turns < 30; turns += 1) await new Promise((resolve) => setImmediate(resolve));
    },
  };
}

test.each([SLOTS, SLOTS + 1, MAX_WRITES])(
  "a read behind %i stalled writes does not wait for the disk",
  async (writes) => {
    const { responded, ask, hangDisk, freeDisk, pass } = open();
    hangDisk();
    ask(set, writes);
    const read = ask(get, 1);
    await pass(0);
    expect(responded.size).toBe(0);
    for (let passedMs = 0; passedMs < 1_000; passedMs += 100) await pass(100);
    expect([...responded]).toEqual([read]);
    freeDisk();
    await pass(0);
    expect(responded.size).toBe(writes + 1);
  },
);

test("the concurrency limit doubles for every 100 ms that calls are stalled", async () => {
  const { responded, started, ask, hangDisk, freeDisk, pass } = open();
  for (const round of [1, 2]) {
    const before = started.writes;
    hangDisk();
    const last = ask(set, 5 * SLOTS);
    const inFlight: number[] = [];
    for (const ms of [0, 99, 1, 99, 1, 100]) {
      await pass(ms);
      inFlight.push((started.writes - before) / SLOTS);
    }
    expect([round, inFlight]).toEqual([round, [1, 1, 2, 2, 4, 5]]);
    freeDisk();
    await pass(0);
    expect(responded.size).toBe(last);
  }
  await pass(100);
  expect(vi.getTimerCount()).toBe(0);
});

test("the concurrency limit stays fixed while calls keep finishing", async () => {
  const { responded, started, ask, hangDisk, freeDisk, pass } = open();
  hangDisk();
  const last = ask(set, 10 * SLOTS);
  for (let round = 1; round <= 10; round += 1) {
    await pass(60);
    expect(started.writes - responded.size).toBe(SLOTS);
    freeDisk();
    hangDisk();
    await pass(0);
  }
  expect(responded.size).toBe(last);
});

test.each([
  // Each finished call frees its slot and removes one of the added slots.
  [100, 2 * SLOTS - 100],
  [SLOTS, SLOTS],
])("when %i stalled calls finish while others wait, %i are in flight", async (ending, inFlight) => {
  const { responded, started, ask, hangDisk, pass } = open();
  const freeFirst = hangDisk();
  ask(set, ending);
  hangDisk();
  ask(set, 4 * SLOTS);
  await pass(100);
  freeFirst();
  await pass(0);
  expect(started.writes - responded.size).toBe(inFlight);
});

test("the limit stays raised while calls are stalled, so later reads do not wait", async () => {
  const { responded, ask, hangDisk, pass } = open();
  hangDisk();
  ask(set, SLOTS);
  ask(get, 1);
  await pass(100);
  for (const round of [1, 2, 3]) {
    ask(get, 600);
    await pass(0);
    expect(responded.size).toBe(1 + round * 600);
  }
});

test("the limit returns to normal when few calls are in flight", async () => {
  const { started, ask, hangDisk, freeDisk, pass } = open();
  hangDisk();
  ask(set, SLOTS + 1);
  await pass(100);
  freeDisk();
  await pass(0);
  hangDisk();
  ask(set, 2 * SLOTS);
  await pass(0);
  expect(started.writes).toBe(2 * SLOTS + 1);
});

test("the limit never exceeds twice the node's write queue", async () => {
  const { exchange, started, ask, hangDisk, pass } = open();
  hangDisk();
  ask(set, 2 * MAX_WRITES + 1);
  for (let times = 0; times < 8; times += 1) await pass(100);
  expect(started.writes).toBe(2 * MAX_WRITES);
  exchange.abandon();
});

test("the limit grows only while requests use little memory", async () => {
  const { responded, started, ask, hangDisk, freeDisk, pass } = open();
  hangDisk();
  ask(set, SLOTS);
  const value = Buffer.alloc(900_000);
  // One message per call, as they arrive from the socket.
  for (let count = 0; count < 200; count += 1) ask(set, 1, value);
  const last = ask(get, 1);
  for (let times = 0; times < 10; times += 1) await pass(100);
  expect(started).toEqual({ reads: 0, writes: SLOTS + Math.ceil((128 * 1024 ** 2) / 900_000) });
  freeDisk();
  await pass(0);
  expect(responded.size).toBe(last);
});

test.each(["responded", "cancelled"])(
  "%s requests no longer count against the memory limit",
  async (ending) => {
    const { responded, ask, cancel, hangDisk, freeDisk, pass } = open();
    const value = Buffer.alloc(900_000);
    hangDisk();
    for (let count = 0; count < 200; count += 1) {
      const id = ask(set, 1, value);
      if (ending === "cancelled") cancel(id);
    }
    freeDisk();
    await pass(0);
    expect(responded.size).toBe(ending === "cancelled" ? 0 : 200);
    hangDisk();
    ask(set, SLOTS);
    const read = ask(get, 1);
    await pass(100);
    expect(responded, "the read behind the stuck writes").toContain(read);
  },
);

test("queued calls do not start after the client disconnects", async () => {
  const { started, exchange, ask, hangDisk, freeDisk, pass } = open();
  hangDisk();
  ask(set, 2 * SLOTS);
  await pass(0);
  exchange.abandon();
  expect(vi.getTimerCount()).toBe(0);
  freeDisk();
  await pass(1_000);
  expect([started.writes, vi.getTimerCount()]).toEqual([SLOTS, 0]);
});
