// Messages travel between two real HTTP/2 endpoints in one process. They arrive in order whatever their size, and large appends
// do not delay heartbeats.

import { describe, expect, it, onTestFinished } from "vitest";
import { MessageType } from "../../../src/gen/eraftpb_pb.js";
import { DEFAULT_TRANSPORT_LIMITS, type TransportLimits } from "../../../src/raft/transport/limits.js";
import { listenHttp1 } from "../../../src/raft/transport/listeners.js";
import { messageBytesBound } from "../../../src/raft/transport/wire/message-size.js";
import { append, heartbeat, RecordingLogger, snapshotMessage } from "./support/doubles.js";
import { introduce, startTestNode } from "./support/pair.js";

async function startPage(limits: Partial<TransportLimits>): Promise<string> {
  const options = { host: "127.0.0.1", port: 0, routes: () => undefined, logger: new RecordingLogger() };
  const listener = await listenHttp1({ ...options, limits, shutdownGraceMs: Number.POSITIVE_INFINITY });
  onTestFinished(() => listener.close());
  return `http://127.0.0.1:${listener.address.port}/`;
}

describe("delivery between two nodes", () => {
  it("delivers appends of mixed sizes in order", async () => {
    const one = await startTestNode({ id: 1n });
    const two = await startTestNode({ id: 2n });
    introduce(one, two);
    for (let index = 0n; index < 500n; index += 1n) {
      one.transport.send([append(1n, 2n, index, index % 7n === 0n ? 100_000 : 40)]);
      if (index % 50n === 0n) await new Promise((resolve) => setImmediate(resolve));
    }
    await two.inbox.until((inbox) => inbox.stepped.length === 500);
    expect(two.inbox.stepped.map((message) => message.index)).toEqual(
      Array.from({ length: 500 }, (_, index) => BigInt(index)),
    );
    expect(one.inbox.unreachable).toEqual([]);
  });

  it("delivers large envelopes intact although their buffers are reused", async () => {
    const one = await startTestNode({ id: 1n });
    const two = await startTestNode({ id: 2n });
    introduce(one, two);
    for (let index = 0; index < 60; index += 1) {
      const message = append(1n, 2n, BigInt(index), 300_000);
      for (const { data } of message.entries) data.fill(index);
      one.transport.send([message]);
      // Some envelopes then reuse an acknowledged one's buffer while others are in flight.
      if (index % 4 === 3) await two.inbox.until((inbox) => inbox.stepped.length > index - 2);
    }
    await two.inbox.until((inbox) => inbox.stepped.length === 60);
    const wrong = two.inbox.stepped.filter(({ index, entries }) =>
      entries.some(({ data }) => !Buffer.alloc(300_000, Number(index)).equals(data)),
    );
    expect(wrong.map(({ index }) => index)).toEqual([]);
  });

  it("delivers only within the cluster when its ID is not ASCII", async () => {
    const one = await startTestNode({ id: 1n, clusterId: "Größe 漢字" });
    const two = await startTestNode({ id: 2n, clusterId: "Größe 漢字" });
    const other = await startTestNode({ id: 3n, clusterId: "Größe 漢" });
    introduce(one, two, other);
    one.snapshots.bodies.set("s-1", new Uint8Array(100));
    one.transport.send([append(1n, 2n, 1n), snapshotMessage(1n, 2n, "s-1", 100), append(1n, 3n, 1n)]);
    await two.inbox.until((inbox) => inbox.stepped.length === 2);
    await one.inbox.until((inbox) => inbox.unreachable.includes(3n));
    expect(other.inbox.stepped).toEqual([]);
  });

  it("delivers when every limit is infinite", async () => {
    const names = Object.keys(DEFAULT_TRANSPORT_LIMITS);
    const limits = Object.fromEntries(names.map((name) => [name, Number.POSITIVE_INFINITY]));
    const one = await startTestNode({ id: 1n, limits });
    const two = await startTestNode({ id: 2n, limits });
    introduce(one, two);
    one.snapshots.bodies.set("s-1", new Uint8Array(100));
    one.transport.send([append(1n, 2n, 1n), heartbeat(1n, 2n), snapshotMessage(1n, 2n, "s-1", 100)]);
    await two.inbox.until((inbox) => inbox.stepped.length === 3);
    const page = await startPage(limits);
    // The second request reuses the first one's connection.
    for (const _ of [1, 2]) expect((await fetch(page)).status).toBe(404);
  });

  it("delivers consecutive messages of the maximum size", async () => {
    const one = await startTestNode({ id: 1n });
    const two = await startTestNode({ id: 2n });
    introduce(one, two);
    one.transport.send([1n, 2n, 3n].map((index) => append(1n, 2n, index, 16_000_000)));
    // Only two of them fit into the queue.
    await two.inbox.until((inbox) => inbox.stepped.length === 2, 120_000);
    expect(one.transport.metrics().peers[0]).toMatchObject({ droppedMessages: 1, failures: { busy: 1 } });
  });

  it("delivers a command of maxCommandBytes, and rejects an oversized message", async () => {
    const limits = { maxMessageBytes: 100_000, maxEnvelopeBytes: 50_000 };
    const one = await startTestNode({ id: 1n, limits });
    const two = await startTestNode({ id: 2n, limits });
    introduce(one, two);
    const { maxCommandBytes = 0 } = one.transport;
    expect(maxCommandBytes).toBeGreaterThan(95_000);
    one.transport.send([append(1n, 2n, 1n, maxCommandBytes)]);
    await two.inbox.until(({ stepped }) => stepped.length === 1);
    one.transport.send([append(1n, 2n, 2n, limits.maxMessageBytes)]);
    expect(one.transport.metrics().peers).toMatchObject([{ failures: { tooLarge: 1 } }]);
  });

  const ONE_BYTES = messageBytesBound(append(1n, 2n, 1n));

  it.each([
    [{ maxEnvelopeMessages: 5 }, 5],
    [{ maxEnvelopeBytes: 3 * ONE_BYTES }, 3],
  ])("limits each envelope to %o", async (limits, most) => {
    const one = await startTestNode({ id: 1n, limits });
    const two = await startTestNode({ id: 2n });
    introduce(one, two);
    one.transport.send(Array.from({ length: 20 }, (_, index) => append(1n, 2n, BigInt(index))));
    await two.inbox.until(({ stepped }) => stepped.length === 20);
    expect(Math.max(...two.inbox.batches)).toBe(most);
  });

  it("respects maxEnvelopesInFlight", async () => {
    const one = await startTestNode({
      id: 1n,
      limits: { maxEnvelopesInFlight: 2, maxEnvelopeBytes: ONE_BYTES },
    });
    const two = await startTestNode({ id: 2n });
    introduce(one, two);
    // The limit is 1 until the peer has confirmed that it takes a stream.
    one.transport.send([append(1n, 2n, 0n)]);
    await expect.poll(() => one.transport.metrics().peers[0]?.inFlight, { interval: 1 }).toBe(0);
    one.transport.send(Array.from({ length: 10 }, (_, index) => append(1n, 2n, BigInt(index))));
    expect(one.transport.metrics().peers).toMatchObject([{ inFlight: 2, queued: 8 }]);
    await two.inbox.until(({ stepped }) => stepped.length === 11);
  });

  it("a heartbeat overtakes queued appends", async () => {
    const one = await startTestNode({ id: 1n });
    const two = await startTestNode({ id: 2n });
    introduce(one, two);
    one.transport.send(Array.from({ length: 200 }, (_, index) => append(1n, 2n, BigInt(index), 100_000)));
    one.transport.send([heartbeat(1n, 2n)]);
    await two.inbox.until((inbox) => inbox.stepped.length === 201);
    const position = two.inbox.stepped.findIndex((message) => message.msgType === MessageType.MsgHeartbeat);
    expect(position).toBeLessThan(50);
  });
});
