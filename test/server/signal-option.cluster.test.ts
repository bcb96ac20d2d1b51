// The option `signal` as callers without a type checker pass it.

import { join } from "node:path";
import { Code, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { clusterTransport, PlacementClient, resumeStream } from "../../src/client.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { restoreIntoCluster, saveBackup, saveClusterBackup } from "../../src/index.js";
import { inMemory } from "../database/command-machines/migration/releases.js";
import { standalone } from "../database/support.js";
import { startStore } from "../store/cluster.js";
import { startGroup } from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";

type Call = readonly [name: string, refusal: object, run: () => unknown];

const first = (items: AsyncIterable<unknown>): Promise<unknown> => items[Symbol.asyncIterator]().next();

async function callsWith(signal: unknown): Promise<Call[]> {
  const options: Readonly<Record<string, unknown>> = { signal, deadlineMs: 60_000 };
  const { leader } = await startGroup(1);
  const { address } = await startStore();
  const cluster = { endpoints: [address], deadlineMs: 60_000 };
  const client = new PlacementClient(cluster);
  onTestFinished(() => client.close());
  const transport = clusterTransport(cluster);
  onTestFinished(() => transport.close());
  const metrics = createClient(RaftMetricsService, transport);
  const typed = await standalone(inMemory());
  const file = join(temporaryFolder(), "backup");
  const ofNode = { code: "invalidArgument", outcome: "notApplied" };
  const ofClient = { reason: "invalidArgument", outcome: "notApplied" };
  const ofConnect = { code: Code.InvalidArgument };
  const ofBackup = { reason: "usage" };
  const calls: Call[] = [
    ["write", ofNode, () => leader.write("x", options)],
    ["read", ofNode, () => leader.read(() => 1, options)],
    ["propose", ofNode, () => leader.node.propose(Buffer.from("x"), options)],
    ["readIndex", ofNode, () => leader.node.readIndex(options)],
    ["events", ofNode, () => leader.node.events("leader", options)],
    ["command", ofNode, () => typed.commands.retired(undefined, options).then(() => true)],
    ["changes", ofNode, () => first(typed.changes({ ...options, after: 0n }))],
    ["set", ofClient, () => client.set("k", "v", options)],
    ["get", ofClient, () => client.get("k", options)],
    ["entries", ofClient, () => first(client.entries({ prefix: "k" }, options))],
    ["watch", ofClient, () => first(client.watch({ key: "k" }, options))],
    ["lock", ofClient, () => client.lock("lock", options)],
    ["unary", ofConnect, () => metrics.leader({}, options)],
    ["stream", ofConnect, () => first(metrics.watchMetrics({}, options))],
    ["resumeStream", ofConnect, () => first(resumeStream(metrics.watchMetrics, {}, () => ({}), options))],
    ["saveBackup", ofBackup, () => saveBackup(leader, file, options)],
  ];
  if (signal === null) return calls;
  return [
    ...calls,
    ["saveClusterBackup", ofBackup, () => saveClusterBackup(cluster, file, options)],
    ["restoreIntoCluster", ofBackup, () => restoreIntoCluster(cluster, file, { ...options, id: 1n })],
  ];
}

test("calls refuse a controller in place of its signal", async () => {
  const message: unknown = expect.stringContaining("controller.signal");
  for (const [name, refusal, run] of await callsWith(new AbortController()))
    await expect(Promise.resolve().then(run), name).rejects.toMatchObject({ ...refusal, message });
});

test("calls take null for no signal", async () => {
  for (const [name, , run] of await callsWith(null))
    await expect(Promise.resolve().then(run), name).resolves.toBeDefined();
});
