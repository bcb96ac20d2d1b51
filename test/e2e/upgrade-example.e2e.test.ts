// Upgrades examples/placement-center node by node, under brokers of an earlier version. See upgrade.e2e.test.ts for OLDER_CHECKOUT.

import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { PlacementService, type WatchResponse } from "../../examples/placement-center/gen/placement_pb.js";
import { clusterTransport, resumeStream } from "../../src/client.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { freePorts } from "../support/ports.js";
import type { TestProcess } from "../support/test-process.js";
import { connect, eventually, installExample, nodeVariables, run } from "./placement-example/support.js";
import { runOk } from "./support.js";

const { OLDER_CHECKOUT } = process.env;

/** Returns what one node sends to broker 1 after the given responses, behind them, until the broker holds `count` partitions. */
async function resume(address: string, earlier: WatchResponse[], count: number): Promise<WatchResponse[]> {
  const { watch } = createClient(PlacementService, connect(address));
  const responses = [...earlier];
  const position = () => ({ brokerId: 1 });
  for await (const response of resumeStream(watch, position(), position, { timeoutMs: 60_000 })) {
    responses.push(response);
    const current = responses
      .slice(responses.findLastIndex(({ reset }) => reset))
      .flatMap(({ placements }) => placements);
    const owners = new Map(current.map(({ partition, brokerId }) => [partition, brokerId]));
    if (response.cursor === undefined && [...owners.values()].filter((id) => id === 1).length === count)
      return responses;
  }
  throw new Error("the stream has ended");
}

/** Starts three nodes of the earlier version. */
async function startOlder(timeoutMs: number) {
  const [older, newer, ports] = await Promise.all([
    installExample(OLDER_CHECKOUT),
    installExample(),
    freePorts(3),
  ]);
  const endpoints = ports.map((port) => `127.0.0.1:${port}`);
  const ENDPOINTS = endpoints.join();
  const nodes = new Map<string, TestProcess>();
  const start = async (address: string, project: string): Promise<void> => {
    await nodes.get(address)?.stop();
    const node = run(older, [join(project, "main.mjs")], {
      ...nodeVariables(address, endpoints),
      BROKER_TIMEOUT_MS: `${timeoutMs}`,
    });
    nodes.set(address, node);
    await node.says(/listens on port/);
  };
  await Promise.all(endpoints.map((address) => start(address, older)));
  const transport = clusterTransport({ endpoints, deadlineMs: 60_000 });
  onTestFinished(() => transport.close());
  const metrics = createClient(RaftMetricsService, transport);
  const voters = async () =>
    (await metrics.members({})).membership?.members.filter(({ learner }) => !learner);
  await expect.poll(voters).toHaveLength(3);
  const lead = async (leader: string): Promise<void> => {
    const id = (await voters())?.find(({ address }) => address === leader)?.id;
    await eventually(() => runOk(["leader", "transfer", `${id}`, "--endpoints", ENDPOINTS]));
  };
  return {
    older,
    newer,
    endpoints,
    ENDPOINTS,
    start,
    lead,
    client: createClient(PlacementService, transport),
  };
}

async function holds(broker: TestProcess, count: number): Promise<void> {
  await expect.poll(() => broker.stdout.match(/has \d+ partitions/g)?.at(-1)).toBe(`has ${count} partitions`);
}

const upgradeTest = test.skipIf(OLDER_CHECKOUT === undefined);

upgradeTest("brokers of both versions follow their partitions through an upgrade", async () => {
  const { older, newer, endpoints, ENDPOINTS, start, lead, client } = await startOlder(600_000);
  const [first = "", second = "", third = ""] = endpoints;
  const olderBroker = run(older, ["broker.mjs"], { ENDPOINTS });
  await holds(olderBroker, 0);
  await client.createTopic({ name: "orders", partitions: 1_000 });
  await holds(olderBroker, 1_000);

  // A newer leader moves half of the partitions, which a node of either version must report after a stream from the other.
  await start(first, newer);
  await lead(first);
  const [fromNewer, fromOlder] = [await resume(first, [], 1_000), await resume(third, [], 1_000)];
  expect(fromNewer.length).toBeGreaterThan(1);
  const secondBroker = run(older, ["broker.mjs"], { ENDPOINTS, ID: "2" });
  for (const broker of [olderBroker, secondBroker]) await holds(broker, 500);
  for (const end of [1, undefined]) {
    await resume(third, fromNewer.slice(0, end), 500);
    await resume(first, fromOlder.slice(0, end), 500);
  }

  for (const address of [second, third]) await start(address, newer);
  await secondBroker.stop();
  const newerBroker = run(newer, ["broker.mjs"], { ENDPOINTS, ID: "2" });
  await holds(newerBroker, 500);
  await runOk(["call", "deleteTopic", '{"name":"orders"}', "--endpoints", ENDPOINTS]);
  for (const broker of [olderBroker, newerBroker]) await holds(broker, 0);
});

upgradeTest("leaders of both versions expire only the dead brokers during an upgrade", async () => {
  const { older, newer, endpoints, ENDPOINTS, start, lead, client } = await startOlder(8_000);
  const [first = "", second = "", third = ""] = endpoints;
  const startBroker = (ID: string) => run(older, ["broker.mjs"], { ENDPOINTS, ID });
  const survivor = startBroker("1");
  const doomed = ["2", "3"].map(startBroker);
  for (const broker of [survivor, ...doomed]) await holds(broker, 0);
  await client.createTopic({ name: "orders", partitions: 12 });
  await start(first, newer);
  // This session's heartbeats reach the leader only through a follower of the other version.
  const session = await client.registerBroker({ id: 4, address: "broker-4:9092" });
  let relay = client;
  const heartbeats = setInterval(() => relay.heartbeat(session).catch(() => {}), 500);
  onTestFinished(() => clearInterval(heartbeats));
  await holds(survivor, 3);

  // The expiry of a dead broker shows that a whole TTL has passed under that leader.
  for (const [leader, follower, share] of [
    [third, first, 4],
    [first, third, 6],
  ] as const) {
    relay = createClient(PlacementService, connect(follower));
    await lead(leader);
    await doomed.pop()?.kill();
    await holds(survivor, share);
  }
  relay = client;
  for (const address of [second, third]) await start(address, newer);
  await client.heartbeat(session);
  await client.heartbeat({ id: 1, epoch: BigInt((await survivor.says(/epoch (\d+)/))[1] ?? 0) });
  expect(survivor.exit).toBeUndefined();
});
