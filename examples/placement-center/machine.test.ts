// Tests the machine, the failover and Watch on a simulated cluster, without sockets, files or sleeps.

import assert from "node:assert/strict";
import { test } from "node:test";
import { RaftNodeError } from "raft-node";
import { simulate, type TestReplica, testCluster, type WorkloadContext } from "raft-node/testing";
import { balancePartitions } from "./failover.ts";
import { machine, type Tables } from "./machine.ts";
import { type Update, watch } from "./watch.ts";

type Node = TestReplica<typeof machine>;

const { signal } = new AbortController();

/** Starts a cluster in which two brokers have 1,500 partitions each, which is three batches. */
async function startCluster(onOpen: (node: Node) => void = () => {}) {
  const cluster = await testCluster({ machine, onOpen });
  const leader = await cluster.leader();
  const one = await leader.commands.registerBroker({ id: 1, address: "one:9092" });
  const two = await leader.commands.registerBroker({ id: 2, address: "two:9092" });
  for (const name of ["a", "b", "c"]) await leader.commands.createTopic({ name, partitions: 1_000 });
  return { cluster, leader, one, two };
}

async function release(node: Node, { id, epoch }: { id: number; epoch: bigint }): Promise<void> {
  const lease = await node.leases.brokers.hold(id, epoch);
  await lease.release();
}

/** Returns the placements that a stream sends until it is next complete. */
async function receive(stream: AsyncIterator<Update>): Promise<Update["placements"]> {
  const { placements, cursor }: Update = (await stream.next()).value;
  return cursor === undefined ? placements : [...placements, ...(await receive(stream))];
}

/** Returns how many partitions Watch reports at each address. */
async function loadsOn(node: Node): Promise<Record<string, number>> {
  const loads: Record<string, number> = {};
  for (const { brokerAddress } of await receive(watch(node, {}, signal)))
    loads[brokerAddress] = (loads[brokerAddress] ?? 0) + 1;
  return loads;
}

test("a silent broker's partitions move exactly once, even if the leader is partitioned", async () => {
  const { cluster, leader, one } = await startCluster(balancePartitions);
  const follower = cluster.nodes.find(({ id }) => id !== leader.id);
  const after = leader.raft.applied;

  await follower?.leases.brokers.hold(one.id, one.epoch);
  await cluster.tick(90);
  cluster.partition([leader.id]);
  await cluster.tick(150);
  cluster.heal();
  await cluster.tick(20);

  const moved: number[] = [];
  for await (const { command, rows } of leader.changes({ after, until: leader.raft.applied }))
    if (command === "moveBatch") moved.push(rows.filter(({ table }) => table === "partitions").length);
  assert.deepEqual(moved, [500, 500, 500]);
  assert.deepEqual(await loadsOn(leader), { "one:9092": 3_000 });
});

test("a new leader finishes a failover", async () => {
  const { cluster, leader, two } = await startCluster();
  await release(leader, two);
  await leader.commands.moveBatch();
  cluster.crash(leader.id);

  for (const node of cluster.nodes) balancePartitions(node);
  await cluster.tick(50);
  assert.deepEqual(await loadsOn(await cluster.leader()), { "one:9092": 3_000 });
});

test("a partition's epoch grows with every move, also back to an earlier owner and under a new leader", async () => {
  const { cluster, leader, one } = await startCluster(balancePartitions);
  const before = leader.state.partitions.get(["a", 0]);
  await release(leader, one);
  await cluster.tick(20);
  const away = leader.state.partitions.get(["a", 0]);
  cluster.crash(leader.id);
  const next = await cluster.leader();
  await next.commands.registerBroker({ id: 1, address: "one:9092" });
  await cluster.tick(20);

  const back = next.state.partitions.get(["a", 0]);
  assert.deepEqual([before?.brokerId, away?.brokerId, back?.brokerId], [1, 2, 1]);
  assert.ok(before && away && back && before.epoch < away.epoch && away.epoch < back.epoch);
});

test("brokers that return one after the other get their share, and Watch names the new owners", async () => {
  const { cluster, leader, one, two } = await startCluster(balancePartitions);
  const stream = watch(leader, { brokerId: 2 }, signal);
  await receive(stream);
  for (const session of [one, two]) await release(leader, session);
  for (const id of [1, 2, 3, 4, 5, 6]) {
    await leader.commands.registerBroker({ id, address: `new-${id}:9092` });
    await cluster.tick(10);
  }

  assert.deepEqual(Object.values(await loadsOn(leader)), [500, 500, 500, 500, 500, 500]);
  const told = new Map((await receive(stream)).map((row) => [`${row.topic}/${row.partition}`, row]));
  const { partitions } = leader.state;
  assert.ok(told.size >= 1_500);
  for (const { topic, partition, brokerId } of told.values())
    assert.equal(brokerId, partitions.get([topic, partition])?.brokerId);
});

test("a deleted topic leaves its brokers, and has higher epochs when it is created again", async () => {
  const { leader } = await startCluster();
  const stream = watch(leader, { brokerId: 1 }, signal);
  const before = await receive(stream);
  await leader.commands.deleteTopic({ name: "c" });
  const told = (await receive(stream)).map(({ topic, brokerId }) => [topic, brokerId]);
  assert.deepEqual(told, Array(500).fill(["c", 0]));
  await assert.rejects(leader.commands.deleteTopic({ name: "c" }), { code: "notFound" });

  const [again] = await leader.commands.createTopic({ name: "c", partitions: 1 });
  assert.ok(again && before.every(({ epoch }) => epoch < again.epoch));
});

function invariant({ partitions, loads }: Tables): void {
  const counted = new Map<string, number>();
  for (const [, { brokerId, brokerAddress }] of partitions.range()) {
    const owner = `${brokerId},${brokerAddress}`;
    counted.set(owner, (counted.get(owner) ?? 0) + 1);
  }
  assert.deepEqual(new Map(Array.from(loads.range(), ([owner, count]) => [owner.join(), count])), counted);
}

/** Registers a broker, and follows its partitions on one node after another until it is killed. */
function startBroker(id: number, nodes: Map<bigint, Node>, { random, sleep, step }: WorkloadContext<Node>) {
  const [held, life] = [new Set<string>(), new AbortController()];
  async function follow(node: Node): Promise<void> {
    await node.commands.registerBroker({ id, address: `host-${step}:9092` });
    for await (const { reset, placements } of watch(node, { brokerId: id }, life.signal)) {
      if (reset) held.clear();
      for (const { topic, partition, brokerId } of placements)
        held[brokerId === id ? "add" : "delete"](`${topic}/${partition}`);
    }
  }
  void (async () => {
    for (; !life.signal.aborted; await sleep(500))
      await follow(random.pick([...nodes.values()])).catch((error) =>
        assert.ok(error instanceof RaftNodeError, error),
      );
  })();
  return { held, kill: () => life.abort() };
}

for (const seed of [1, 2, 3])
  test(`after all faults of seed ${seed}, exactly one live broker holds each partition`, async () => {
    const steps = 70;
    const nodes = new Map<bigint, Node>();
    const brokers = new Map<number, ReturnType<typeof startBroker>>();
    let stored: string[] | undefined;
    await simulate({
      machine,
      seeds: [seed],
      steps,
      invariant,
      onOpen(node) {
        nodes.set(node.id, node);
        balancePartitions(node);
        node.whileLeader(async ({ sleep }) => {
          for (; ; await sleep(1_000))
            for (const [id, { epoch }] of [...node.state.brokers.range()])
              if (brokers.has(id)) node.leases.brokers.renew(id, epoch).catch(() => {});
        });
      },
      async workload(context) {
        const { node, random, step, sleep } = context;
        const [id, name] = [random.int(1, 8), `topic-${random.int(0, 9)}`];
        if (step === steps - 1) {
          // No fault begins after the last step has, so the cluster settles during this sleep.
          await sleep(30_000);
          const newest = [...nodes.values()].reduce((a, b) => (b.raft.applied > a.raft.applied ? b : a));
          // The faults have made the brokers load again, which would hide a missed move. A new broker causes some more.
          await newest.commands.createTopic({ name: "last", partitions: 20 });
          brokers.set(9, startBroker(9, new Map([[newest.id, newest]]), context));
          await sleep(10_000);
          stored = Array.from(newest.state.partitions.range(), ([key]) => key.join("/"));
          for (const broker of brokers.values()) broker.kill();
        } else if (random.chance(0.4))
          await node.commands.createTopic({ name, partitions: random.int(1, 5) });
        else if (random.chance(0.25)) await node.commands.deleteTopic({ name });
        else if (!brokers.has(id)) brokers.set(id, startBroker(id, nodes, context));
        else if (brokers.size > 1) {
          brokers.get(id)?.kill();
          brokers.delete(id);
        }
      },
    });
    assert.deepEqual([...brokers.values()].flatMap(({ held }) => [...held]).sort(), stored?.sort());
  });
