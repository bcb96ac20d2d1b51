// Tests the placement center's services through clients, with three real nodes, real LMDB and HTTP/2.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test } from "vitest";
import { ErrorDetail_Outcome, ReadConsistency } from "../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import type { ConnectDialer } from "../../src/protocol/connect-dialer.js";
import { errorDetail } from "../../src/protocol/connect-errors.js";
import { clientOf, dialerOf } from "../support/client.js";
import { failureOf } from "../support/failure.js";
import { TestCluster } from "./cluster.js";
import { sharedCluster } from "./shared-cluster.js";

const emptyCluster = sharedCluster();

function dialer(): ConnectDialer {
  const dialed = dialerOf();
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
});

describe("membership and leadership", () => {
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
