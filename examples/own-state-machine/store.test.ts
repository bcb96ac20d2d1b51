// Tests the store on real files: alone, and on three nodes whose clock the test ticks by hand.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { after, test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import { sizeDelimitedDecodeStream } from "@bufbuild/protobuf/wire";
import { type CallOptions, type Client, Code, createClient } from "@connectrpc/connect";
import { stateMachineContract, type TestCluster, type TestNode, testCluster } from "raft-node/testing";
import { encodeCommand, NEWEST_FORMAT } from "./commands.ts";
import { OutcomeSchema, PlacementService, RowBatchSchema } from "./gen/placement_pb.ts";
import { trackBrokers } from "./heartbeats.ts";
import { placement } from "./service.ts";
import { writeRows } from "./snapshot-body.ts";
import { Store } from "./store.ts";

const BROKER = { id: 1, address: "broker:9092" };

const root = mkdtempSync(join(tmpdir(), "placement-"));
after(() => rmSync(root, { recursive: true }));

function newFolder(): string {
  return mkdtempSync(join(root, "test-"));
}

function register(id = 1, address = "broker:9092"): Uint8Array {
  return encodeCommand({ case: "registerBroker", value: { id, address } });
}

function createTopic(name = "orders", partitions = 3): Uint8Array {
  return encodeCommand({ case: "createTopic", value: { name, partitions } });
}

function refusalIn(outcome: Uint8Array): string | undefined {
  const { result } = fromBinary(OutcomeSchema, outcome);
  return result.case === "refusal" ? result.value.message : undefined;
}

function startCluster(): Promise<TestCluster<TestNode<Store>>> {
  return testCluster({ size: 3, seed: 1, machine: ({ dir }) => Store.open(dir) });
}

/** Runs the node's task and handlers. */
function serve(node: TestNode<Store>): Client<typeof PlacementService> {
  const service = { ...placement(node), heartbeat: trackBrokers(node) };
  const transport = node.transport((router) => router.service(PlacementService, service));
  return createClient(PlacementService, transport);
}

function withKey(key: string): CallOptions {
  return { headers: { "idempotency-key": key } };
}

function apply(store: Store, commands: readonly Uint8Array[]): Promise<Uint8Array[]> {
  const entries = commands.map((data, at) => ({
    index: store.appliedIndex + BigInt(at + 1),
    term: 1n,
    data,
  }));
  return store.apply(entries, store.appliedIndex + BigInt(commands.length));
}

async function bodyOf(store: Store): Promise<Uint8Array[]> {
  const chunks: Uint8Array[] = [];
  const snapshot = await store.snapshot();
  await snapshot.write(async (chunk) => void chunks.push(chunk));
  snapshot.release();
  return chunks;
}

/** They include a refusal, whose result must not depend on batches, restarts or snapshots either. */
const COMMANDS = [
  encodeCommand({ case: "allowFormat", value: NEWEST_FORMAT }),
  register(1),
  register(2),
  createTopic("orders"),
  createTopic("orders"),
  register(1),
  encodeCommand({ case: "expireBroker", value: { id: 2, epoch: 1n } }),
  createTopic("payments"),
];
for (const { name, run } of stateMachineContract((dir) => Store.open(dir), COMMANDS)) test(name, run);

test("a retry on the next leader takes effect once, and returns the first result", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.close());
  const first = await cluster.leader();
  const result = await serve(first).registerBroker(BROKER, withKey("a"));

  cluster.crash(first.id);
  await cluster.tick(30);
  const second = await cluster.leader();
  const client = serve(second);
  await client.registerBroker(BROKER, withKey("b"));

  assert.deepEqual(await client.registerBroker(BROKER, withKey("a")), result);
  assert.equal(await second.read((store) => store.broker(1)?.epoch), 2n);
});

test("a new node gets the rows from a snapshot", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.close());
  const leader = await cluster.leader();
  for (const command of [register(1), register(2), createTopic()]) await leader.propose(command);
  await leader.compact();

  const added = await cluster.add();

  assert.deepEqual(await added.read((store) => store.topic("orders")?.brokers), [1, 2, 1]);
  assert.equal(await added.read((store) => store.broker(1)?.epoch), 1n);
  assert.deepEqual(added.machine.assignments.of(1), ["orders/0", "orders/2"]);
});

test("a silent broker expires, keeps its partitions, and gets new ones once it has registered again", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.close());
  const leader = await cluster.leader();
  const client = serve(leader);
  const place = async (name: string) => (await client.createTopic({ name, partitions: 2 })).brokers;
  for (const command of [register(1), register(2), createTopic()]) await leader.propose(command);

  for (let beat = 0; beat < 6; beat += 1) {
    await client.heartbeat({ id: 1, epoch: 1n });
    await cluster.tick(20);
  }

  await assert.rejects(client.heartbeat({ id: 2, epoch: 1n }), { code: Code.NotFound });
  assert.deepEqual(await place("payments"), [1, 1]);
  assert.deepEqual(leader.machine.assignments.of(2), ["orders/1"]);
  await leader.propose(register(2));
  // An expiry of the earlier registration no longer counts.
  await leader.propose(encodeCommand({ case: "expireBroker", value: { id: 2, epoch: 1n } }));
  assert.deepEqual(await place("refunds"), [2, 1]);
});

test("a stream sends a broker's partitions after each change, and ends when its node is cut off", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.close());
  const leader = await cluster.leader();
  const follower = cluster.node(leader.id === 1n ? 2 : 1);
  await leader.propose(register());
  const stream = serve(follower).watchPartitions({ id: 1 })[Symbol.asyncIterator]();

  assert.deepEqual((await stream.next()).value?.names, []);
  await leader.propose(createTopic("orders", 2));
  assert.deepEqual((await stream.next()).value?.names, ["orders/0", "orders/1"]);
  cluster.partition([follower.id]);
  await assert.rejects(stream.next());
});

test("a snapshot of many large rows can be read", async () => {
  const value = new Uint8Array(140 * 1024);
  const rows = Array.from({ length: 500 }, (_, at) => ({ key: `schema/${at}`, value }));
  const chunks: Uint8Array[] = [];
  await writeRows(rows, async (chunk) => void chunks.push(chunk));

  let count = 0;
  for await (const batch of sizeDelimitedDecodeStream(RowBatchSchema, Readable.from(chunks)))
    count += batch.rows.length;
  assert.equal(count, rows.length);
});

test("a refusal is a result, which a retry gets too", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.close());
  const refusalOf = async (command: Uint8Array, idempotencyKey: string) =>
    refusalIn((await cluster.node(1).write(command, { idempotencyKey })).result);

  assert.equal(await refusalOf(createTopic(), "a"), "there is no broker yet");
  assert.equal(await refusalOf(register(), "b"), undefined);
  assert.equal(await refusalOf(createTopic(), "a"), "there is no broker yet");
  assert.equal(await refusalOf(createTopic(), "c"), undefined);
  assert.equal(await refusalOf(createTopic(), "d"), "the topic orders exists");
});

test("small topics are spread over the brokers", async (t) => {
  const store = await Store.open(newFolder());
  t.after(() => store.close());
  const names = ["a", "b", "c", "d"];
  const topics = names.map((name) => createTopic(name, 1));
  // The refused repetitions take no turn.
  await apply(store, [register(1), register(2), register(3), ...topics.flatMap((topic) => [topic, topic])]);

  assert.deepEqual(
    names.flatMap((name) => store.topic(name)?.brokers),
    [1, 2, 3, 1],
  );
});

test("bad input is refused on every node, and does not reach the log", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.close());
  const { machine } = await cluster.leader();
  await cluster.tick(5);
  const before = machine.appliedIndex;
  const bad = [
    Uint8Array.of(255, 255),
    Uint8Array.of(120, 1),
    register(0),
    register(1, "x".repeat(256)),
    createTopic(""),
    createTopic("nul\0"),
    createTopic("x".repeat(2_000)),
    createTopic("orders", 0),
    createTopic("orders", 2 ** 32 - 1),
  ];

  for (const node of cluster.nodes)
    for (const command of bad) await assert.rejects(node.propose(command), { code: "invalidArgument" });

  await cluster.tick(5);
  assert.equal(machine.appliedIndex, before);
});

test("a batch that throws stores neither its rows nor its index", async (t) => {
  const folder = newFolder();
  const store = await Store.open(folder);
  await apply(store, [register()]);
  await assert.rejects(apply(store, [register(), Uint8Array.of(255, 255)]));
  await store.close();

  const reopened = await Store.open(folder);
  t.after(() => reopened.close());
  assert.equal(reopened.appliedIndex, 1n);
  assert.equal(reopened.broker(1)?.epoch, 1n);
});

test("reads see the old state until a restore is complete, and a failed one leaves no rows behind", async (t) => {
  const [source, store] = [await Store.open(newFolder()), await Store.open(newFolder())];
  t.after(() => Promise.all([source.close(), store.close()]));
  await apply(store, [register(1)]);
  const emptyBody = await bodyOf(source);
  await apply(source, [register(2)]);
  const body = await bodyOf(source);

  async function* breakOff(): AsyncGenerator<Uint8Array> {
    yield* body;
    assert.deepEqual([store.broker(1)?.id, store.broker(2)?.id], [1, undefined]);
    throw new Error("the node stops");
  }
  await assert.rejects(store.restore(5n, breakOff()), /the node stops/);
  assert.equal(store.appliedIndex, 1n);

  await store.restore(5n, Readable.from(emptyBody));
  assert.deepEqual([store.broker(1), store.broker(2)], [undefined, undefined]);
});
