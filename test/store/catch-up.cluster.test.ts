// A node that falls behind the compacted log catches up from a snapshot of the key-value store, and a node that lost its store
// rebuilds it from its log. Uses real nodes, files and HTTP/2.

import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { KvStore, type PinnedRow } from "../../src/store/kv/disk/kv-store.js";
import { KvStateMachine } from "../../src/store/kv/kv-state-machine.js";
import { RecordingLogger } from "../raft/transport/support/doubles.js";
import { clientOf } from "../support/client.js";
import { TestCluster } from "./cluster.js";
import { snapshotBytes } from "./kv/support.js";

const SHORT_LOG = { compaction: { afterEntries: 100, keepEntries: 20 } };

test("a node that catches up from a snapshot ends with a byte-identical store", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3, { overrides: SHORT_LOG });
  const client = clientOf(cluster.endpoints);
  await client.set("before", "1");
  const away = (await cluster.follower()).node.id;
  const { lastIndex } = cluster.node(away).node.status();
  await cluster.stopNode(away);

  for (let round = 0; round < 10; round += 1) {
    const keys = Array.from({ length: 50 }, (_, number) => `key-${round}-${number}`);
    await Promise.all(keys.map((key) => client.set(key, key.repeat(50))));
  }
  await client.delete("before");
  const leader = cluster.node(await cluster.leader());
  await expect.poll(() => leader.node.status().firstIndex).toBeGreaterThan(lastIndex + 1n);

  const back = await cluster.startNode(away);
  await expect.poll(() => back.store.appliedIndex).toBeGreaterThanOrEqual(leader.store.appliedIndex);
  expect(back.node.status().snapshotIndex).toBeGreaterThan(lastIndex);
  await client.set("after", "1");
  await expect.poll(() => back.store.exists("after")).toBe(true);
  expect([back.store.exists("before"), back.store.recordCount]).toEqual([false, 501n]);

  const bodies: Buffer[] = [];
  const dirs = cluster.nodes.map(({ node }) => cluster.dataDir(node.id));
  // Nodes that stop one after another may differ in empty entries, but not in their records.
  for (const { node } of cluster.nodes) await cluster.stopNode(node.id);
  for (const dir of dirs) {
    const machine = await KvStateMachine.open({ dir: join(dir, "kv") });
    await machine.apply([], 1_000_000n);
    bodies.push(await snapshotBytes(machine));
    await machine.close();
  }
  const likeFirst = bodies.map((body) => (bodies[0]?.equals(body) ? "same" : `other, ${body.length} bytes`));
  expect(likeFirst, "each node's store, compared with the first node's").toEqual(["same", "same", "same"]);
});

/** Makes snapshots carry damaged records under valid frames, as those of a version that copies records without verifying them. */
function damageCopiedRecords(): () => void {
  const { pin } = KvStore.prototype;
  const damage = (row: PinnedRow): PinnedRow =>
    row.table === "records"
      ? { ...row, encoded: row.encoded.map((byte, at) => (at === 0 ? ~byte : byte)) }
      : row;
  const spy = vi.spyOn(KvStore.prototype, "pin").mockImplementation(function (this: KvStore) {
    const pinned = pin.call(this);
    return { ...pinned, page: (...range) => pinned.page(...range).map(damage) };
  });
  return () => spy.mockRestore();
}

test("a node refuses a damaged snapshot, names the sender, and keeps its state until an intact one arrives", async () => {
  const logger = new RecordingLogger();
  const cluster = await TestCluster.start(onTestFinished, 3, {
    overrides: { logger, comparison: { mode: "off" } },
  });
  const client = clientOf(cluster.endpoints);
  await client.set("before", "1");
  const away = await cluster.follower();
  await expect.poll(() => away.store.exists("before")).toBe(true);
  await cluster.stopNode(away.node.id);
  await client.set("after", "1");
  // Either node may lead when the third one returns.
  const senders = cluster.nodes;
  for (const { node, store } of senders) {
    await expect.poll(() => store.exists("after")).toBe(true);
    await store.flush();
    await node.compact();
    const repair = damageCopiedRecords();
    await node.takeSnapshot().finally(repair);
  }

  const back = await cluster.startNode(away.node.id);
  const errors = (): string[] =>
    logger.lines.flatMap(({ level, message }) => (level === "error" ? message : []));
  const named = (): string[] =>
    errors().flatMap((message) => /node (\d) sent a damaged snapshot/.exec(message)?.[1] ?? []);
  await vi.waitFor(() => expect(named()).toContain(String(back.node.leaderId)), { timeout: 60_000 });
  expect(back.node.failure).toBeUndefined();
  await cluster.stopNode(back.node.id);
  const { store } = await cluster.startNode(back.node.id);
  expect([store.exists("before"), store.exists("after")]).toEqual([true, false]);

  for (const { node } of senders) await node.takeSnapshot();
  await expect.poll(() => store.exists("after")).toBe(true);
});

test("a node that lost its store rebuilds it from its log", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  const client = clientOf(cluster.endpoints);
  const keys = Array.from({ length: 200 }, (_, number) => `key-${number}`);
  await Promise.all(keys.map((key) => client.set(key, "value")));
  await cluster.stopNode(1n);
  rmSync(join(cluster.dataDir(1n), "kv"), { recursive: true });
  const again = await cluster.startNode(1n);
  await client.set("after", "1");
  expect(again.store.recordCount).toBe(201n);
});
