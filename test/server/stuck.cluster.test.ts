// What the callers and operators of a stuck node see, on real nodes.

import { Code, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { KV, Watch } from "../../src/gen/etcd/rpc_pb.js";
import { DatabaseService } from "../../src/gen/raftnode/database_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import type { StateMachine } from "../../src/raft/runtime/ports/state-machine.js";
import type { Cancel } from "../../src/util/clock.js";
import { runInProcess } from "../cli/recorded-output.js";
import { NODE } from "../database/client/job-nodes.js";
import { MINE } from "../database/client/jobs.js";
import { PATIENT } from "../database/client/shop.js";
import { TestCluster } from "../store/cluster.js";
import { errorOf, transportTo } from "../support/calls.js";
import { gate } from "../support/gate.js";
import { drain } from "../support/iteration.js";
import { addressesFor, startHost, startNode } from "../support/nodes.js";

const WAIT = { timeout: 20_000 };

function holdApply(machine: StateMachine): Cancel {
  const { open: release, opened } = gate();
  const apply = machine.apply.bind(machine);
  machine.apply = (...input) => opened.then(() => apply(...input));
  onTestFinished(release);
  return release;
}

async function doctor(address: string): Promise<string> {
  const { status, lines } = await runInProcess("doctor", "--endpoints", address);
  return `${status} ${lines.join("\n")}`;
}

async function metricsPage(port: number | undefined): Promise<string> {
  return (await fetch(`http://127.0.0.1:${port}/metrics`)).text();
}

test("a stuck node of a database says so and ends its remote streams, while its local feed goes on", async () => {
  const members = await addressesFor(3);
  const expose = { ...NODE.expose, changes: { tables: ["jobs"], rowsOnly: true } } as const;
  const options = { ...NODE, expose, members, http: "127.0.0.1:0", nodeLimits: { hangTimeoutMs: 60_000 } };
  const replicas = await Promise.all(members.map((at) => startNode(at, { ...options, id: at.id })));
  for (const replica of replicas) await replica.commands.write([["a", MINE]], PATIENT);
  const [stuck = expect.fail(), other = expect.fail()] = replicas.filter(({ node }) => !node.isLeader);
  const at = members.find(({ id }) => id === stuck.node.id) ?? expect.fail();
  const database = createClient(DatabaseService, transportTo(at));
  const monitor = createClient(RaftMetricsService, transportTo(at));
  await database.describe({});
  const local = stuck.changes();
  const release = holdApply(stuck.stateMachine);
  await other.commands.write([["b", MINE]], PATIENT);

  const ending = { code: Code.Unavailable, rawMessage: expect.stringContaining("this node is stuck") };
  expect(await errorOf(drain(database.changes({})))).toMatchObject(ending);
  const view = database.view({ name: "ofWorker", argument: { case: "inputText", value: "7" } });
  expect(await errorOf(drain(view))).toMatchObject(ending);
  await vi.waitFor(async () => {
    expect(await monitor.leader({})).toMatchObject({ stuck: true });
    expect(await doctor(at.address)).toMatch(/^1 .*it is stuck: its state machine does not apply/s);
    expect(await metricsPage(stuck.httpAddress?.port)).toContain('server_stuck{cause="notApplying"} 1');
  }, WAIT);

  release();
  expect((await local.next()).value).toMatchObject({ rows: [{ key: "b" }] });
  await local.return?.();
  await expect.poll(() => monitor.leader({}), WAIT).toMatchObject({ stuck: false });
});

test("a stuck node of the store ends the watches of both APIs with a retryable error", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const leader = createClient(KV, transportTo({ address: cluster.address(await cluster.leader()) }, "gRPC"));
  const key = Buffer.from("a");
  await vi.waitFor(() => leader.put({ key }), WAIT);
  const { node, store } = await cluster.follower();
  await node.readIndex(PATIENT);
  holdApply(store);
  await vi.waitFor(() => leader.put({ key }), WAIT);
  const transport = transportTo({ address: cluster.address(node.id) }, "gRPC");
  async function* requests() {
    yield { requestUnion: { case: "createRequest", value: { key } } } as const;
  }
  const watches = [
    createClient(KvService, transport).watch({ range: { range: { case: "key", value: "a" } } }),
    createClient(Watch, transport).watch(requests()),
  ];
  expect(await Promise.all(watches.map((watch) => errorOf(drain(watch))))).toMatchObject([
    { code: Code.Unavailable, rawMessage: expect.stringContaining("this node is stuck") },
    { code: Code.Unavailable, rawMessage: "etcdserver: leader changed" },
  ]);
});

test("doctor and the metrics name a one-way link between idle hosts", async () => {
  const [first, second, closed] = await addressesFor(3);
  const members = [first, { id: second.id, address: closed.address }];
  const { clusterId, machine, logger } = NODE;
  const [host] = await Promise.all(
    [first, second].map(async (at) => {
      const started = await startHost(at, { clusterId, machine, logger, http: "127.0.0.1:0" });
      await started.createGroup({ id: 1, members });
      return started;
    }),
  );
  await vi.waitFor(async () => {
    expect(await metricsPage(host?.httpAddress?.port)).toContain("network_one_way_peers 1");
    expect(await doctor(first.address)).toMatch(/^1 .*node 1: it hears from node 2, but cannot reach it/s);
  }, WAIT);
});
