// Tests the placement center's services through clients, with three real nodes, real LMDB and HTTP/2.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test } from "vitest";
import { ConnectDialer } from "../../src/embed/process/peers/peer-dialer.js";
import {
  ErrorDetail_Outcome,
  KvService,
  RaftMetricsService,
  ReadConsistency,
  Role,
} from "../../src/gen/service_pb.js";
import { PlacementError } from "../../src/placement/client/error.js";
import { errorDetail } from "../../src/services/connect-errors.js";
import { FORWARDED_HEADER } from "../../src/services/leader/forwarding.js";
import { onceAllRespond } from "../services/nodes.js";
import { clientOf } from "../support/client.js";
import { failureOf } from "../support/failure.js";
import { TestCluster } from "./cluster.js";
import { sharedCluster } from "./shared-cluster.js";

const emptyCluster = sharedCluster();

function dialer(): ConnectDialer {
  const dialed = new ConnectDialer();
  onTestFinished(() => dialed.close());
  return dialed;
}

describe("reads and writes", () => {
  test("a write to any node is immediately visible on every other", async () => {
    const cluster = await emptyCluster();
    const clients = cluster.endpoints.map((endpoint) => clientOf([endpoint]));
    let revision = 0n;
    for (const [at, writer] of clients.entries()) {
      const written = await writer.set("key", `value ${at}`);
      expect(written.revision).toBeGreaterThan(revision);
      revision = written.revision;
      for (const reader of clients) {
        const entry = await reader.get("key");
        expect(Buffer.from(entry?.value ?? []).toString()).toBe(`value ${at}`);
        expect(entry?.modRevision).toBe(revision);
        expect(await reader.exists("key")).toBe(true);
      }
    }
    const [first, second] = clients;
    expect(await first?.delete("key")).toMatchObject({ deleted: true });
    expect(await second?.get("key")).toBeUndefined();
    expect(await second?.exists("key")).toBe(false);
    expect(await second?.delete("key")).toMatchObject({ deleted: false });
  });

  test("a node without quorum serves serializable reads, but not linearizable reads or writes", async () => {
    const cluster = await TestCluster.start(onTestFinished, 3);
    await clientOf(cluster.endpoints).set("key", "value");
    const survivor = await cluster.follower();
    await expect.poll(() => survivor.store.exists("key")).toBe(true);
    const others = cluster.nodes.filter((center) => center !== survivor).map(({ node }) => node.id);
    for (const id of others) await cluster.stopNode(id);

    const kv = createClient(KvService, dialer().dial(cluster.address(survivor.node.id)));
    const stale = await kv.get({ key: "key", consistency: ReadConsistency.SERIALIZABLE });
    expect(Buffer.from(stale.value).toString()).toBe("value");
    // Until the survivor notices that the leader is gone, it may forward a write to the dead node.
    await expect.poll(() => survivor.node.leaderId).toBeUndefined();
    // The timeout is sent as a header only. On a busy machine, a client-side timer could fire before the node's error arrives.
    const headers = { "connect-timeout-ms": "500" };
    const baseUrl = `http://${cluster.address(survivor.node.id)}`;
    const patient = createClient(KvService, createConnectTransport({ baseUrl, httpVersion: "2" }));
    const write = await failureOf(
      patient.set({ key: "key", value: Buffer.from("2") }, { headers }),
      ConnectError,
    );
    expect([write.code, errorDetail(write)?.reason]).toEqual([Code.Unavailable, "noLeader"]);
    expect(errorDetail(write)?.outcome).toBe(ErrorDetail_Outcome.NOT_APPLIED);
    expect(write.rawMessage).toMatch(/no leader accepted the call within \d+ ms/);
    const read = await failureOf(kv.get({ key: "key" }, { timeoutMs: 800 }), ConnectError);
    // If the node is late, the client's own deadline fires first.
    expect([Code.Unavailable, Code.DeadlineExceeded]).toContain(read.code);
  });

  test("an already forwarded call is rejected with a leader hint", async () => {
    const cluster = await emptyCluster();
    const follower = await cluster.follower();
    const kv = createClient(KvService, dialer().dial(cluster.address(follower.node.id)));
    const headers = { [FORWARDED_HEADER]: "9" };
    const error = await failureOf(kv.set({ key: "key", value: new Uint8Array() }, { headers }), ConnectError);
    expect(error.code).toBe(Code.FailedPrecondition);
    const leader = await cluster.leader();
    expect(errorDetail(error)).toMatchObject({
      reason: "notLeader",
      leaderId: leader,
      leaderAddress: cluster.address(leader),
    });
  });

  test("invalid keys and values are rejected with a specific message", async () => {
    const cluster = await TestCluster.start(onTestFinished, 1, {
      overrides: { limits: { maxValueBytes: 1_000 } },
    });
    const kv = createClient(KvService, dialer().dial(cluster.address(1n)));
    const calls = [
      kv.set({ key: "", value: new Uint8Array(1) }),
      kv.get({ key: "" }),
      kv.delete({ key: "é".repeat(8_193) }),
      kv.exists({ key: "x".repeat(16_385) }),
      kv.set({ key: "key", value: new Uint8Array(1_001) }),
    ];
    const errors = await Promise.all(calls.map((call) => failureOf(call, ConnectError)));
    expect(errors.map(({ code }) => Code[code])).toEqual([
      "InvalidArgument",
      "InvalidArgument",
      "InvalidArgument",
      "InvalidArgument",
      "ResourceExhausted",
    ]);
    expect(errors.map(({ rawMessage }) => rawMessage)).toEqual([
      "key is empty: give 1 to 16,384 bytes of UTF-8",
      "key is empty: give 1 to 16,384 bytes of UTF-8",
      "key has more than 16,384 bytes of UTF-8 (at least 16,386): use a shorter one",
      "key has more than 16,384 bytes of UTF-8 (at least 16,385): use a shorter one",
      "value has 1,001 bytes, the limit is 1,000: store a smaller value",
    ]);
    await kv.set({ key: "x".repeat(16_384), value: new Uint8Array(1_000) });
  });
});

describe("membership and leadership", () => {
  test("a node is added, promoted, made leader and removed through a follower", async () => {
    const cluster = await TestCluster.start(onTestFinished, 3, { spare: 1 });
    const follower = await cluster.follower();
    const client = clientOf([cluster.address(follower.node.id)]);
    await client.set("before", "1");

    await cluster.startNode(4n, { join: true });
    const added = await client.addLearner(4n, cluster.address(4n));
    expect(added.members).toContainEqual({ id: 4n, address: cluster.address(4n), learner: true });
    await expect.poll(() => cluster.node(4n).store.exists("before")).toBe(true);
    await expect.poll(() => client.promote(4n).then(({ members }) => members.length)).toBe(4);
    // A node reports what it has applied itself, which may briefly lag the leader.
    const allVote = () => client.members().then(({ members }) => members.every(({ learner }) => !learner));
    await expect.poll(allVote).toBe(true);

    expect(await client.transfer(4n)).toBe(4n);
    expect(await cluster.leader()).toBe(4n);
    const metrics = await client.metrics(cluster.address(4n));
    expect(metrics).toMatchObject({ id: 4n, clusterId: "test", role: Role.LEADER, leaderId: 4n });
    expect(metrics.peers.map(({ id }) => id)).toEqual([1n, 2n, 3n]);

    const gone = follower.node.id === 1n ? 2n : 1n;
    const left = await onceAllRespond(() => client.remove(gone));
    expect(left.members.map(({ id }) => id)).not.toContain(gone);
    expect(await client.get("before")).toBeDefined();
  });

  test("invalid membership changes are rejected with a reason", async () => {
    const cluster = await TestCluster.start(onTestFinished, 3, { spare: 1 });
    const client = clientOf(cluster.endpoints);
    const reasons = async (calls: readonly Promise<unknown>[]) =>
      (await Promise.all(calls.map((call) => failureOf(call, PlacementError)))).map(({ reason, outcome }) => [
        reason,
        outcome,
      ]);
    await cluster.leader();
    expect(
      await reasons([client.addLearner(4n, "nowhere"), client.addLearner(0n, cluster.address(4n))]),
    ).toEqual([
      ["invalidArgument", "notApplied"],
      ["invalidArgument", "notApplied"],
    ]);
    const refused = await reasons([client.promote(9n), client.transfer(9n), client.remove(9n)]);
    for (const [reason, outcome] of refused) {
      expect(["invalidArgument", "membershipRefused"]).toContain(reason);
      expect(outcome).toBe("notApplied");
    }
  });

  test("every node reports the leader and the members locally", async () => {
    const cluster = await emptyCluster();
    const leader = await cluster.leader();
    const connections = dialer();
    for (const { node } of cluster.nodes) {
      const service = createClient(RaftMetricsService, connections.dial(cluster.address(node.id)));
      const response = await service.leader({});
      expect([response.leaderId, response.leaderAddress]).toEqual([leader, cluster.address(leader)]);
      const { membership, clusterId } = await service.members({});
      expect(clusterId).toBe("test");
      expect(membership?.members.map(({ id, address }) => [id, address])).toEqual([...cluster.addresses]);
    }
  });
});
