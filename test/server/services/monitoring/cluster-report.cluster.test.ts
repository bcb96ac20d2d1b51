// Tests RaftMetricsService.Cluster, with which one node reports on all nodes, with or without a leader.

import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { RaftMetricsService, Role } from "../../../../src/gen/raftnode/metrics_pb.js";
import { TestCluster } from "../../../store/cluster.js";
import { clientOf } from "../../../support/client.js";

function clusterReport(address: string) {
  const transport = createGrpcTransport({ baseUrl: `http://${address}` });
  return createClient(RaftMetricsService, transport).cluster({});
}

test("a follower reports every node's metrics", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const leader = await cluster.leader();
  const client = clientOf(cluster.endpoints);
  await client.set("a", "1");
  const follower = await cluster.follower();
  const { id, nodes } = await clusterReport(cluster.address(follower.node.id));
  expect(id).toBe(follower.node.id);
  expect(nodes.map((node) => [node.id, node.address, node.problem, node.metrics?.id])).toEqual(
    [1n, 2n, 3n].map((each) => [each, cluster.address(each), "", each]),
  );
  const led = nodes.find((node) => node.id === leader)?.metrics;
  expect(led?.role).toBe(Role.LEADER);
  expect(led?.usage?.logFileBytes).toBeGreaterThan(0n);
  expect(led?.usage?.certificatesEndMs).toBe(0n);
});

test("the last running node reports the others as unreachable", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  await cluster.leader();
  await cluster.stopNode(1n);
  await cluster.stopNode(2n);
  const { nodes } = await clusterReport(cluster.address(3n));
  expect(nodes.map(({ id, metrics }) => ({ id, hasMetrics: metrics !== undefined }))).toEqual([
    { id: 1n, hasMetrics: false },
    { id: 2n, hasMetrics: false },
    { id: 3n, hasMetrics: true },
  ]);
  for (const { problem, address } of nodes.slice(0, 2)) expect(problem).toContain(address);
});

test.each([
  ["on", true],
  ["off", false],
] as const)("with the console %s, a node reports whether it has one", async (mode, hasConsole) => {
  const overrides = { http: "127.0.0.1:0", console: mode };
  const cluster = await TestCluster.start(onTestFinished, 1, { overrides });
  const { nodes } = await clusterReport(cluster.address(1n));
  const origin = `http://127.0.0.1:${cluster.node(1n).httpAddress?.port}`;
  expect(nodes[0]?.metrics?.consoleOrigin).toBe(hasConsole ? origin : undefined);
});

test("a node that is not a member reports its own address", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1, { spare: 1 });
  await cluster.startNode(2n, { join: true });
  const { nodes } = await clusterReport(cluster.address(2n));
  expect(nodes.map(({ id, address }) => [id, address])).toEqual([[2n, cluster.address(2n)]]);
});
