// Tests the machine, the failover and Watch on a simulated cluster, without sockets, files or sleeps.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { HeartbeatTracker } from "raft-node";
import { simulate, testCluster } from "raft-node/testing";
import { balancePartitions, expireSilentBrokers } from "./failover.js";
import { machine, type PlacementReplica, type Tables } from "./machine.js";
import { type Placement, type Subscription, type Update, watch } from "./watch.js";

const TIMEOUT_MS = 3_000;
const { signal } = new AbortController();

/** Starts a cluster in which two brokers have 1,500 partitions each, which is three batches or pages. */
async function startCluster(onOpen: (node: PlacementReplica & { id: bigint }) => void = () => {}) {
  const cluster = await testCluster({ machine, onOpen });
  const leader = await cluster.leader();
  const one = await leader.commands.registerBroker({ id: 1, address: "one:9092" });
  const two = await leader.commands.registerBroker({ id: 2, address: "two:9092" });
  for (const name of ["a", "b", "c"]) await leader.commands.createTopic({ name, partitions: 1_000 });
  return { cluster, leader, one, two };
}

/** Returns the updates up to the last page. */
async function load(node: PlacementReplica, subscription: Subscription = {}): Promise<Update[]> {
  const updates: Update[] = [];
  for await (const update of watch(node, subscription, signal)) {
    updates.push(update);
    if (update.cursor === undefined) break;
  }
  return updates;
}

/** Returns how many partitions a client sees at each address after these updates. */
function loadsAfter(updates: { placements: Placement[] }[]): Record<string, number> {
  const latest = new Map(
    updates.flatMap(({ placements }) => placements).map((row) => [`${row.topic}/${row.partition}`, row]),
  );
  const loads: Record<string, number> = {};
  for (const { brokerAddress } of latest.values()) loads[brokerAddress] = (loads[brokerAddress] ?? 0) + 1;
  return loads;
}

test("a silent broker's partitions move exactly once, even if the leader is partitioned", async () => {
  const heartbeats = new Map<bigint, HeartbeatTracker>();
  const { cluster, leader, one } = await startCluster((node) => {
    heartbeats.set(node.id, expireSilentBrokers(node, TIMEOUT_MS));
    balancePartitions(node);
  });
  const after = leader.raft.applied;

  for (let second = 0; second < 10; second += 1) {
    if (second === 2) cluster.partition([leader.id]);
    if (second === 8) cluster.heal();
    heartbeats.get((await cluster.leader()).id)?.record(one.epoch);
    await cluster.tick(10);
  }

  const moved: number[] = [];
  for await (const { command, rows } of leader.changes({ after, until: leader.raft.applied }))
    if (command === "moveBatch") moved.push(rows.filter(({ table }) => table === "partitions").length);
  assert.deepEqual(moved, [500, 500, 500]);
  assert.deepEqual(loadsAfter(await load(leader)), { "one:9092": 3_000 });
});

test("a new leader finishes a failover", async () => {
  const { cluster, leader, two } = await startCluster();
  await leader.commands.expireBroker(two);
  await leader.commands.moveBatch();
  cluster.crash(leader.id);

  for (const node of cluster.nodes) balancePartitions(node);
  await cluster.tick(50);
  assert.deepEqual(loadsAfter(await load(await cluster.leader())), { "one:9092": 3_000 });
});

test("a partition's epoch grows with every move, also back to an earlier owner and under a new leader", async () => {
  const { cluster, leader, one } = await startCluster(balancePartitions);
  const after = leader.raft.applied;
  const first = (await load(leader)).flatMap(({ placements }) => placements);
  await leader.commands.expireBroker(one);
  await cluster.tick(20);
  cluster.crash(leader.id);
  const next = await cluster.leader();
  await next.commands.registerBroker({ id: 1, address: "one:9092" });

  const epochs = new Map(first.map(({ topic, partition, epoch }) => [`${topic}/${partition}`, epoch]));
  let moves = 0;
  const follow = async () => {
    for await (const { placements } of watch(next, { after }, signal)) {
      for (const { topic, partition, epoch } of placements) {
        assert.ok(epoch > (epochs.get(`${topic}/${partition}`) ?? epoch));
        epochs.set(`${topic}/${partition}`, epoch);
      }
      moves += placements.length;
      if (moves === 3_000) return;
    }
  };
  await cluster.run(follow());
});

test("brokers that return one after the other get their share, and the others learn what they have lost", async () => {
  const { cluster, leader, one, two } = await startCluster(balancePartitions);
  const received = await load(leader, { brokerId: 1 });
  const after = leader.raft.applied;
  for (const session of [one, two]) await leader.commands.expireBroker(session);
  for (const id of [1, 2, 3, 4, 5, 6]) {
    await leader.commands.registerBroker({ id, address: `new-${id}:9092` });
    await cluster.tick(10);
  }

  assert.deepEqual(Object.values(loadsAfter(await load(leader))), [500, 500, 500, 500, 500, 500]);
  for await (const update of watch(leader, { brokerId: 1, after }, signal))
    if (received.push(update) > 0 && loadsAfter(received)["new-6:9092"] !== undefined) break;
  assert.equal(loadsAfter(received)["new-1:9092"], 500);
});

test("a watch that resumes on another node gets the partitions that have moved behind its cursor", async () => {
  const { cluster, leader, two } = await startCluster();
  const received = (await load(leader)).slice(0, 4);
  await leader.commands.expireBroker(two);
  await leader.commands.moveBatch();
  await leader.commands.moveBatch();
  cluster.crash(leader.id);

  const rest = await load(await cluster.leader(), { cursor: received.at(-1)?.cursor });
  assert.ok(rest.every(({ reset }) => !reset));
  assert.deepEqual(loadsAfter([...received, ...rest]), { "one:9092": 2_500, "two:9092": 500 });
});

test("a watch that resumes between two pages without its cursor starts again", async () => {
  const { leader } = await startCluster();
  const pages = await load(leader);
  assert.deepEqual(await load(leader, { after: pages[1]?.index }), pages);
});

test("a watch starts again if its position is beyond the log", async () => {
  const { leader } = await startCluster();
  const pages = await load(leader);
  const index = 1_000_000n;
  assert.deepEqual(await load(leader, { cursor: { ...pages[0]?.cursor, index } }), pages);
  assert.deepEqual(await load(leader, { after: index }), pages);
});

test("a watch starts again if its position is older than the history", async () => {
  const { leader, two } = await startCluster();
  const [first] = await load(leader);
  await leader.commands.expireBroker(two);
  await leader.commands.moveBatch();
  // Long names fill the history quickly.
  await leader.commands.registerBroker({ id: 1, address: "x".repeat(249) });
  for (let topic = 0; topic < 9; topic += 1)
    await leader.commands.createTopic({ name: `${topic}`.padEnd(249, "x"), partitions: 1_000 });

  const updates = await load(leader, { brokerId: 2, cursor: first?.cursor });
  assert.equal(updates[0]?.reset, true);
  assert.deepEqual(loadsAfter(updates), { "two:9092": 1_000 });
});

function invariant({ partitions, loads }: Tables): void {
  const counted = new Map<string, number>();
  for (const [, { brokerId, brokerAddress }] of partitions.range()) {
    const owner = `${brokerId},${brokerAddress}`;
    counted.set(owner, (counted.get(owner) ?? 0) + 1);
  }
  assert.deepEqual(new Map(Array.from(loads.range(), ([owner, count]) => [owner.join(), count])), counted);
}

test("the loads count the partitions under all faults", async () => {
  await simulate({
    machine,
    seeds: 3,
    // No broker sends heartbeats here, so each one expires unless it registers again.
    onOpen(node) {
      expireSilentBrokers(node, TIMEOUT_MS);
      balancePartitions(node);
    },
    workload: ({ node, random, step }) =>
      random.chance(0.7)
        ? node.commands.registerBroker({ id: random.int(1, 8), address: `host-${step}:9092` })
        : node.commands.createTopic({ name: `topic-${random.int(0, 6)}`, partitions: random.int(1, 5) }),
    invariant,
  });
});
