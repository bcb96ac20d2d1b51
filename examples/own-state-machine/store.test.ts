// Tests the store on real files: alone, and on three nodes whose clock the test ticks by hand.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { after, test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import { sizeDelimitedDecodeStream } from "@bufbuild/protobuf/wire";
import { type Client, Code, createClient, createRouterTransport } from "@connectrpc/connect";
import { stateMachineContract, type TestCluster, type TestNode, testCluster } from "raft-node/testing";
import { encodeCommand, NEWEST_FORMAT } from "./commands.ts";
import { OutcomeSchema, PlacementService, RowBatchSchema } from "./gen/placement_pb.ts";
import { trackBrokers } from "./heartbeats.ts";
import { MAX_RECEIPTS } from "./receipts.ts";
import { placement } from "./service.ts";
import { writeRows } from "./snapshot-body.ts";
import { Store } from "./store.ts";

const root = mkdtempSync(join(tmpdir(), "placement-"));
after(() => rmSync(root, { recursive: true }));

function newFolder(): string {
  return mkdtempSync(join(root, "test-"));
}

function register(requestId: string, id = 1, address = "broker:9092"): Uint8Array {
  return encodeCommand({ case: "registerBroker", value: { requestId, id, address } });
}

function createTopic(requestId: string, name = "orders", partitions = 3): Uint8Array {
  return encodeCommand({ case: "createTopic", value: { requestId, name, partitions } });
}

function refusalIn(outcome: Uint8Array): string | undefined {
  const { result } = fromBinary(OutcomeSchema, outcome);
  return result.case === "refusal" ? result.value.message : undefined;
}

function startCluster(): Promise<TestCluster<TestNode<Store>>> {
  return testCluster({ size: 3, seed: 1, machine: ({ dir }) => new Store(dir) });
}

/** Runs the node's task and handlers. */
function serve(node: TestNode<Store>): Client<typeof PlacementService> {
  const service = { ...placement(node), heartbeat: trackBrokers(node, node.formats) };
  const transport = createRouterTransport((router) => router.service(PlacementService, service));
  return createClient(PlacementService, transport);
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

/** They include a retry and a refusal, whose results must not depend on batches, restarts or snapshots either. */
const COMMANDS = [
  register("a", 1),
  register("b", 2),
  createTopic("c", "orders"),
  register("a", 1),
  createTopic("d", "orders"),
  register("e", 1),
  encodeCommand({ case: "allowFormat", value: 2 }),
  encodeCommand({ case: "expireBroker", value: { id: 2, epoch: 1n } }),
  createTopic("f", "payments"),
];
for (const { name, run } of stateMachineContract((dir) => new Store(dir), COMMANDS)) test(name, run);

test("a retry on the next leader takes effect once, and returns the first result", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.close());
  const first = await cluster.leader();
  const result = await first.propose(register("a"));

  cluster.crash(first.id);
  await cluster.tick(30);
  const second = await cluster.leader();
  await second.propose(register("b"));

  assert.deepEqual(await second.propose(register("a")), result);
  assert.equal(await second.read((store) => store.broker(1)?.epoch), 2n);
});

test("a new node gets the rows and the receipts from a snapshot", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.close());
  const leader = await cluster.leader();
  for (const command of [register("a", 1), register("b", 2), createTopic("c")]) await leader.propose(command);
  await leader.formats.require(NEWEST_FORMAT);
  await leader.compact();

  const added = await cluster.add();
  await added.propose(register("a", 1));

  assert.deepEqual(await added.read((store) => store.topic("orders")?.brokers), [1, 2, 1]);
  assert.equal(await added.read((store) => store.broker(1)?.epoch), 1n);
  assert.deepEqual(added.machine.assignments.of(1), ["orders/0", "orders/2"]);
  assert.equal(added.machine.commandFormats.allowed, NEWEST_FORMAT);
});

test("a silent broker expires, keeps its partitions, and gets new ones once it has registered again", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.close());
  const leader = await cluster.leader();
  const client = serve(leader);
  const place = async (name: string) =>
    (await client.createTopic({ requestId: name, name, partitions: 2 })).brokers;
  for (const command of [register("a", 1), register("b", 2), createTopic("c")]) await leader.propose(command);

  for (let beat = 0; beat < 6; beat += 1) {
    await client.heartbeat({ id: 1, epoch: 1n });
    await cluster.tick(20);
  }

  await assert.rejects(client.heartbeat({ id: 2, epoch: 1n }), { code: Code.NotFound });
  assert.deepEqual(await place("payments"), [1, 1]);
  assert.deepEqual(leader.machine.assignments.of(2), ["orders/1"]);
  await leader.propose(register("d", 2));
  // An expiry of the earlier registration no longer counts.
  await leader.propose(encodeCommand({ case: "expireBroker", value: { id: 2, epoch: 1n } }));
  assert.deepEqual(await place("refunds"), [1, 2]);
});

test("a stream sends a broker's partitions after each change, and ends when its node is cut off", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.close());
  const leader = await cluster.leader();
  const follower = cluster.node(leader.id === 1n ? 2 : 1);
  await leader.propose(register("a"));
  const stream = serve(follower).watchPartitions({ id: 1 })[Symbol.asyncIterator]();

  assert.deepEqual((await stream.next()).value?.names, []);
  await leader.propose(createTopic("b", "orders", 2));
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
  const refusalOf = async (command: Uint8Array) => refusalIn(await cluster.node(1).propose(command));

  assert.equal(await refusalOf(createTopic("a")), "there is no broker yet");
  assert.equal(await refusalOf(register("b")), undefined);
  assert.equal(await refusalOf(createTopic("a")), "there is no broker yet");
  assert.equal(await refusalOf(createTopic("c")), undefined);
  assert.equal(await refusalOf(createTopic("d")), "the topic orders exists");
  assert.equal(await refusalOf(register("c")), "another request has used this request_id");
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
    register(""),
    register("a", 0),
    register("a", 1, "x".repeat(256)),
    createTopic("a", ""),
    createTopic("a", "nul\0"),
    createTopic("a", "x".repeat(2_000)),
    createTopic("a", "orders", 0),
    createTopic("a", "orders", 2 ** 32 - 1),
  ];

  for (const node of cluster.nodes)
    for (const command of bad) await assert.rejects(node.propose(command), { code: "invalidArgument" });

  await cluster.tick(5);
  assert.equal(machine.appliedIndex, before);
});

test("a batch that throws stores neither its rows nor its index", async (t) => {
  const folder = newFolder();
  const store = new Store(folder);
  await apply(store, [register("a")]);
  await assert.rejects(apply(store, [register("b"), Uint8Array.of(255, 255)]));
  await store.close();

  const reopened = new Store(folder);
  t.after(() => reopened.close());
  assert.equal(reopened.appliedIndex, 1n);
  assert.equal(reopened.broker(1)?.epoch, 1n);
});

test("reads see the old state until a restore is complete, and a failed one leaves no rows behind", async (t) => {
  const [source, store] = [new Store(newFolder()), new Store(newFolder())];
  t.after(() => Promise.all([source.close(), store.close()]));
  await apply(store, [register("a", 1)]);
  const emptyBody = await bodyOf(source);
  await apply(source, [register("b", 2)]);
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

test("only the oldest request id is forgotten when the receipts are full", async (t) => {
  const store = new Store(newFolder());
  t.after(() => store.close());
  const commands = Array.from({ length: MAX_RECEIPTS + 1 }, (_, at) => register(`id-${at}`));
  await apply(store, commands);

  await apply(store, [register("id-1")]);
  assert.equal(store.broker(1)?.epoch, BigInt(commands.length));
  await apply(store, [register("id-0")]);
  assert.equal(store.broker(1)?.epoch, BigInt(commands.length + 1));
});
