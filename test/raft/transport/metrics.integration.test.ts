// Tests the transport's metrics over real HTTP/2, on both the sending and the receiving side: calls, failures by class, bytes,
// messages and round trips.

import { describe, expect, it } from "vitest";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { TransportMetricsView } from "../../../src/raft/transport/transport-metrics.js";
import { ROUND_TRIP_BOUNDS_MS } from "../../../src/rpc/dialing/rpc-metrics.js";
import { append, heartbeat, NONE, snapshotMessage } from "./support/doubles.js";
import { introduce, startTestNode, type TestNode, type TestNodeOptions } from "./support/pair.js";

async function pair(options: Partial<TestNodeOptions> = {}): Promise<[TestNode, TestNode]> {
  const one = await startTestNode({ id: 1n });
  const two = await startTestNode({ id: 2n, ...options });
  introduce(one, two);
  return [one, two];
}

/** Returns a peer's metrics once nothing is queued or in flight. */
async function settled(node: TestNode): Promise<TransportMetricsView["peers"][number]> {
  for (;;) {
    const [peer] = node.transport.metrics().peers;
    if (peer !== undefined && peer.inFlight + peer.queued === 0 && !peer.sendingSnapshot) return peer;
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
}

describe("metrics", () => {
  it("count the same traffic on both sides", async () => {
    const [one, two] = await pair();
    one.transport.send([append(1n, 2n, 1n, 1_000), append(1n, 2n, 2n, 1_000)]);
    one.transport.send([heartbeat(1n, 2n)]);
    const peer = await settled(one);
    const { sendRaftMessage } = peer;
    expect(peer).toMatchObject({
      id: 2n,
      address: two.address,
      connected: true,
      droppedMessages: 0,
      lostHeartbeats: 0,
      failures: NONE,
    });
    expect(sendRaftMessage).toMatchObject({ calls: 2, messages: 3, inFlight: 0, failures: NONE });
    expect(sendRaftMessage.bytes).toBeGreaterThan(2_000);
    const { duration } = sendRaftMessage;
    expect(duration.count).toBe(2);
    expect(duration.boundsMs).toBe(ROUND_TRIP_BOUNDS_MS);
    expect(duration.counts.length).toBe(ROUND_TRIP_BOUNDS_MS.length + 1);
    expect(duration.counts.reduce((sum, count) => sum + count, 0)).toBe(2);
    expect(duration.maxMs).toBeLessThanOrEqual(duration.sumMs);
    const [received] = two.transport.metrics().received;
    expect(received?.from).toBe(1n);
    expect(received?.sendRaftMessage).toMatchObject({ calls: 2, messages: 3, inFlight: 0, refusals: NONE });
    expect(received?.sendRaftMessage.bytes).toBeGreaterThan(2_000);
    expect(received?.sendRaftMessage.bytes).toBeLessThan(sendRaftMessage.bytes);
  });

  it("count rejected calls by class at the sender and by code at the receiver", async () => {
    const [one, two] = await pair();
    two.inbox.refusal = new RaftNodeError("inboxFull", "full");
    one.transport.send([append(1n, 2n, 1n)]);
    const peer = await settled(one);
    expect(peer.sendRaftMessage).toMatchObject({ calls: 1, messages: 0, bytes: 0, failures: { busy: 1 } });
    expect(peer.sendRaftMessage.duration.count).toBe(0);
    expect(peer.failures).toEqual({ busy: 1 });
    const [received] = two.transport.metrics().received;
    expect(received?.sendRaftMessage).toMatchObject({
      calls: 1,
      messages: 0,
      refusals: { ResourceExhausted: 1 },
    });
    one.transport.send([append(1n, 2n, 2n), heartbeat(1n, 2n)]);
    expect((await settled(one)).lostHeartbeats).toBe(1);
  });

  it("count rejected senders without tracking them individually", async () => {
    const [one, two] = await pair({ clusterId: "another-cluster" });
    one.transport.send([append(1n, 2n, 1n)]);
    expect((await settled(one)).sendRaftMessage.failures).toEqual({ rejected: 1 });
    // The sender tries a stream, and then a unary call.
    expect(two.transport.metrics()).toMatchObject({
      received: [],
      rejectedRequests: { PermissionDenied: 2 },
    });
  });

  it("count a request whose identityHeader does not satisfy verifyPeer", async () => {
    const one = await startTestNode({ id: 1n, sending: { identityHeader: () => "folder-7" } });
    const received: string[] = [];
    const reject = (id: bigint, text: string) => {
      received.push(`${id} ${text}`);
      return "it has another data folder";
    };
    const two = await startTestNode({ id: 2n, receiving: { verifyPeer: reject } });
    introduce(one, two);
    one.transport.send([append(1n, 2n, 1n)]);
    expect((await settled(one)).sendRaftMessage.failures).toEqual({ rejected: 1 });
    expect(received).toEqual(["1 folder-7"]);
    expect(two.inbox.stepped).toEqual([]);
    expect(two.transport.metrics().rejectedRequests).toEqual({ PermissionDenied: 1 });
  });

  it("count snapshots separately", async () => {
    const [one, two] = await pair();
    one.snapshots.bodies.set("s-1", new Uint8Array(600_000));
    one.transport.send([snapshotMessage(1n, 2n, "s-1", 600_000), snapshotMessage(1n, 2n, "s-1", 600_000)]);
    await one.inbox.until((inbox) => inbox.snapshotReports.length === 1);
    const peer = await settled(one);
    expect(peer.installSnapshot).toMatchObject({
      calls: 1,
      messages: 1,
      bytes: 600_000,
      inFlight: 0,
      failures: NONE,
    });
    expect(peer.sendRaftMessage.calls).toBe(0);
    const [received] = two.transport.metrics().received;
    // The first of the two calls asks how much the receiver already has.
    expect(received?.installSnapshot).toMatchObject({ calls: 2, messages: 1, bytes: 600_000, inFlight: 0 });
    one.transport.send([snapshotMessage(1n, 2n, "gone", 600_000)]);
    await one.inbox.until((inbox) => inbox.snapshotReports.length === 2);
    expect((await settled(one)).installSnapshot).toMatchObject({ calls: 2, failures: { reset: 1 } });
  });
});
