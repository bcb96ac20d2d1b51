// Compaction applies permanently on every node and gives space back, members report each other's alarms, and nodes can be
// compared by hash.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { KV, Maintenance } from "../../../src/gen/etcd/rpc_pb.js";
import { clientOf } from "../../support/client.js";
import { TestCluster } from "../cluster.js";
import { startMemoryNode } from "../memory-node.js";

const bytes = (text: string) => Uint8Array.from(Buffer.from(text));
const COMPACTED = "etcdserver: mvcc: required revision has been compacted";

function kvOf(cluster: TestCluster, id: bigint) {
  return createClient(KV, createGrpcTransport({ baseUrl: `http://${cluster.address(id)}` }));
}

function maintenanceOf(cluster: TestCluster, id: bigint) {
  return createClient(Maintenance, createGrpcTransport({ baseUrl: `http://${cluster.address(id)}` }));
}

async function messageOf(call: Promise<unknown>): Promise<string> {
  try {
    await call;
    return "ok";
  } catch (error) {
    const { code, rawMessage } = ConnectError.from(error);
    return code === Code.OutOfRange ? rawMessage : `${Code[code]}: ${rawMessage}`;
  }
}

test("no node serves a compacted revision, even after a restart", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const follower = (await cluster.follower()).node.id;
  const kv = kvOf(cluster, follower);
  for (let write = 3; write <= 6; write += 1) await kv.put({ key: bytes("a"), value: bytes(`${write}`) });
  expect(await messageOf(kv.compact({ revision: 6n }))).toBe(
    "etcdserver: mvcc: required revision is a future revision",
  );
  expect(await messageOf(kv.compact({ revision: 4n }))).toBe("ok");
  expect(await messageOf(kv.compact({ revision: 4n }))).toBe(COMPACTED);
  const readings = async (id: bigint) => {
    const at = (revision: bigint) => messageOf(kvOf(cluster, id).range({ key: bytes("a"), revision }));
    return [await at(3n), await at(4n)];
  };
  for (const id of [1n, 2n, 3n]) expect(await readings(id)).toEqual([COMPACTED, "ok"]);
  await cluster.stopNode(follower);
  await cluster.startNode(follower);
  expect(await readings(follower)).toEqual([COMPACTED, "ok"]);

  const own = clientOf([cluster.address(follower)]);
  const watch = own.watch({ key: "a" }, { fromRevision: 3n })[Symbol.asyncIterator]();
  await expect(watch.next()).rejects.toMatchObject({ reason: "compacted" });
});

test("compacting the newest revision twice reports compacted, not a future revision", async () => {
  const kv = createClient(KV, (await startMemoryNode(onTestFinished)).transport);
  await kv.put({ key: bytes("a") });
  const received: string[] = [];
  for (const revision of [-1n, 3n, 3n]) received.push(await messageOf(kv.compact({ revision })));
  expect(received).toEqual([COMPACTED, "ok", COMPACTED]);
});

test("auto-compaction removes revisions after the retention time", async () => {
  const overrides = { autoCompaction: { retentionMs: 1_000 } };
  const cluster = await TestCluster.start(onTestFinished, 3, { overrides });
  const kv = kvOf(cluster, 1n);
  await kv.put({ key: bytes("a") });
  for (const { node } of cluster.nodes) {
    const past = () => messageOf(kvOf(cluster, node.id).range({ key: bytes("a"), revision: 1n }));
    await expect.poll(past).toBe(COMPACTED);
  }
  expect(await messageOf(kv.range({ key: bytes("a"), revision: 2n }))).toBe("ok");
});

test("the age of revisions outlasts a restart of every member", async () => {
  const overrides = { autoCompaction: { retentionMs: 3_600_000 } };
  const cluster = await TestCluster.start(onTestFinished, 1, { overrides });
  await kvOf(cluster, 1n).put({ key: bytes("a") });
  await expect.poll(() => cluster.node(1n).store.revisionTimes).not.toEqual([]);
  const marks = cluster.node(1n).store.revisionTimes;
  await cluster.node(1n).node.compact();
  await cluster.stopNode(1n);
  expect((await cluster.startNode(1n)).store.revisionTimes).toEqual(marks);
});

test("after a deletion and a physical compaction, a follower reports the free space, and defragments its file", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const { node, store } = await cluster.follower();
  const kv = kvOf(cluster, node.id);
  const maintenance = maintenanceOf(cluster, node.id);
  const value = new Uint8Array(500_000);
  for (let key = 0; key < 20; key += 1) await kv.put({ key: bytes(`k${key}`), value });
  await kv.range({ key: bytes("k") });
  await store.flush();
  const { header } = await kv.deleteRange({ key: bytes("k"), rangeEnd: bytes("l") });
  await kv.compact({ revision: header?.revision ?? 0n, physical: true });
  const { dbSize, dbSizeInUse } = await maintenance.status({});
  expect(dbSize).toBeGreaterThan(20 * value.length);
  expect(dbSizeInUse).toBeLessThan(value.length);
  await maintenance.defragment({});
  expect((await maintenance.status({})).dbSize).toBeLessThan(value.length);
});

test("every member lists the alarms of all members, also of one that is down", async () => {
  const full = new Set([1n, 2n, 3n]);
  const space = { minFreeBytes: Number.MAX_SAFE_INTEGER, reserveBytes: Number.MAX_SAFE_INTEGER };
  const cluster = await TestCluster.start(onTestFinished, 3, {
    perNode: (id) => (full.has(id) ? { space } : {}),
  });
  const expectAlarms = async (): Promise<void> => {
    for (const { node } of cluster.nodes) {
      const alarms = async () => (await maintenanceOf(cluster, node.id).alarm({})).alarms;
      await expect.poll(alarms).toMatchObject([...full].map((memberID) => ({ memberID })));
    }
  };
  await expectAlarms();
  await cluster.stopNode(1n);
  full.delete(1n);
  await cluster.startNode(1n);
  await cluster.stopNode(3n);
  await expectAlarms();
});

test("the other members list the alarm of one that has never had space for an entry", async () => {
  const space = { minFreeBytes: Number.MAX_SAFE_INTEGER };
  const cluster = await TestCluster.start(onTestFinished, 3, {
    perNode: (id) => (id === 2n ? { space } : {}),
  });
  const alarms = async () => (await maintenanceOf(cluster, 1n).alarm({})).alarms;
  await expect.poll(alarms).toMatchObject([{ memberID: 2n }]);
});

test("all nodes have the same hash at any revision", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const kv = kvOf(cluster, 1n);
  for (const key of ["a", "b", "c"]) await kv.put({ key: bytes(key), value: bytes(key) });
  const hashes = async (revision: bigint) => {
    const found = cluster.nodes.map(async ({ node }) => {
      // Makes sure that the node has applied everything first.
      await kvOf(cluster, node.id).range({ key: bytes("a") });
      const baseUrl = `http://${cluster.address(node.id)}`;
      return (await createClient(Maintenance, createGrpcTransport({ baseUrl })).hashKV({ revision })).hash;
    });
    return new Set(await Promise.all(found));
  };
  const [before, now] = [await hashes(3n), await hashes(4n)];
  expect([before.size, now.size]).toEqual([1, 1]);
  expect(now).not.toEqual(before);
  expect(await hashes(0n)).toEqual(now);
});
