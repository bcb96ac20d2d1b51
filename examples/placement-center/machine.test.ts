// Tests the machine and its leader task on a simulated cluster, without sockets, files or sleeps.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { HeartbeatTracker } from "raft-node";
import { simulate, testCluster } from "raft-node/testing";
import { allPlacements, expireSilentBrokers, machine, type State } from "./machine.js";

const TIMEOUT_MS = 3_000;

function brokerIds(state: State): number[] {
  return allPlacements(state).map(({ brokerId }) => brokerId);
}

test("a topic's partitions are spread over the brokers, and survive the loss of the leader", async () => {
  const cluster = await testCluster({ size: 3, seed: 1, machine });
  const { id, commands } = await cluster.leader();
  await commands.registerBroker({ id: 1, address: "one:9092" });
  await commands.registerBroker({ id: 2, address: "two:9092" });
  await commands.createTopic({ name: "orders", partitions: 4 });

  cluster.crash(id);

  const leader = await cluster.leader();
  assert.deepEqual(brokerIds(leader.state), [1, 2, 1, 2]);
  await assert.rejects(leader.commands.createTopic({ name: "orders", partitions: 1 }), {
    code: "alreadyExists",
  });
});

test("a dead broker's partitions move exactly once, even if the leader is partitioned", async () => {
  const heartbeats = new Map<bigint, HeartbeatTracker>();
  const cluster = await testCluster({
    machine,
    onOpen: (node) => heartbeats.set(node.id, expireSilentBrokers(node, TIMEOUT_MS)),
  });
  const { id, commands, changes, raft } = await cluster.leader();
  const alive = await commands.registerBroker({ id: 1, address: "one:9092" });
  await commands.registerBroker({ id: 2, address: "two:9092" });
  await commands.createTopic({ name: "orders", partitions: 2 });
  const after = raft.applied;

  // Only broker 1 sends heartbeats.
  for (let second = 0; second < 10; second += 1) {
    if (second === 2) cluster.partition([id]);
    if (second === 8) cluster.heal();
    heartbeats.get((await cluster.leader()).id)?.record(alive.epoch);
    await cluster.tick(10);
  }

  await commands.createTopic({ name: "end", partitions: 1 });
  const moves: string[] = [];
  for await (const { command, result } of changes({ after })) {
    if (command === "createTopic") break;
    moves.push(...result.placements.map(({ partition, brokerId }) => `${partition} to broker ${brokerId}`));
  }
  assert.deepEqual(moves, ["1 to broker 1"]);
});

test("every partition is on a live broker whenever there is one", async () => {
  await simulate({
    machine,
    seeds: 5,
    // No broker sends heartbeats here, so each one expires unless it registers again.
    onOpen: (node) => expireSilentBrokers(node, TIMEOUT_MS),
    workload: ({ node, random, step }) =>
      random.chance(0.7)
        ? node.commands.registerBroker({ id: random.int(1, 8), address: `host-${step}:9092` })
        : node.commands.createTopic({ name: `topic-${random.int(0, 6)}`, partitions: random.int(1, 5) }),
    invariant(state) {
      if (state.brokers.size === 0) return;
      for (const { topic, partition, brokerId, brokerAddress } of allPlacements(state)) {
        const isLive = state.brokers.get(brokerId)?.address === brokerAddress;
        assert.ok(isLive, `partition ${partition} of ${topic} is on the dead broker ${brokerId}`);
      }
    },
  });
});
