// Runs the etcd3 client against a three-node cluster, as a program written for etcd would.

import { create } from "@bufbuild/protobuf";
import { Code, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { Etcd3, type IOptions } from "etcd3";
import { expect, onTestFinished, test } from "vitest";
import { KV, Watch, type WatchRequest, WatchRequestSchema } from "../../../src/gen/etcd/rpc_pb.js";
import { PlacementCenterService } from "../../../src/gen/service_pb.js";
import { clientOf } from "../../support/client.js";
import { freePorts } from "../../support/ports.js";
import { TestCluster } from "../cluster.js";
import { sharedCluster } from "../shared-cluster.js";
import { Outbox } from "./outbox.js";

const emptyCluster = sharedCluster();

function etcd3Of(cluster: TestCluster, options: Partial<IOptions> = {}): Etcd3 {
  const client = new Etcd3({ hosts: cluster.endpoints.map((address) => `http://${address}`), ...options });
  onTestFinished(() => client.close());
  return client;
}

test("put, range, txn and delete work as in etcd, and native clients see the same keys", async () => {
  const cluster = await emptyCluster();
  const etcd = etcd3Of(cluster);
  const own = clientOf(cluster.endpoints);
  for (const key of ["app/a", "app/b", "other"]) await etcd.put(key).value(key.toUpperCase());
  expect(await etcd.get("app/a").string()).toBe("APP/A");
  expect(await etcd.get("nothing").string()).toBeNull();
  expect(await etcd.getAll().prefix("app/").strings()).toEqual({ "app/a": "APP/A", "app/b": "APP/B" });
  expect(await etcd.getAll().sort("Mod", "Descend").limit(2).keys()).toEqual(["other", "app/b"]);
  expect(Buffer.from((await own.get("app/b"))?.value ?? []).toString()).toBe("APP/B");

  const create = () =>
    etcd.if("lock", "Create", "==", 0).then(etcd.put("lock").value("mine")).else(etcd.get("lock")).commit();
  expect((await create()).succeeded).toBe(true);
  const refused = await create();
  expect(refused.succeeded).toBe(false);
  expect(refused.responses[0]?.response_range.kvs[0]?.value.toString()).toBe("mine");

  const { deleted, prev_kvs: previous } = await etcd
    .delete()
    .prefix("app/")
    .getPrevious()
    .then((kvs) => ({ deleted: kvs.length, prev_kvs: kvs }));
  expect(deleted).toBe(2);
  expect(previous.map(({ key }) => key.toString())).toEqual(["app/a", "app/b"]);
  expect(await own.exists("app/a")).toBe(false);
});

test("the first candidate in a new store wins the election", async () => {
  const etcd = etcd3Of(await TestCluster.start(onTestFinished, 1));
  const campaign = await etcd.election("boss").campaign("me").wait();
  expect(await etcd.election("boss").leader()).toBe("me");
  await campaign.resign();
  expect(await etcd.getAll().keys()).toEqual([]);
});

test("a watch on a follower of a new store starts at a usable revision", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3);
  const follower = (await cluster.follower()).node.id;
  const transport = createGrpcTransport({ baseUrl: `http://${cluster.address(follower)}` });
  const requests = new Outbox<WatchRequest>();
  onTestFinished(() => requests.end());
  const key = Uint8Array.from(Buffer.from("a"));
  void requests.push(create(WatchRequestSchema, { requestUnion: { case: "createRequest", value: { key } } }));
  const responses = createClient(Watch, transport).watch(requests)[Symbol.asyncIterator]();
  const { value: created } = await responses.next();
  const watched = created?.header?.revision ?? 0n;
  expect(watched).toBeGreaterThan(0n);
  const kv = createClient(KV, transport);
  expect(await kv.range({ key, serializable: true })).toMatchObject({ header: { revision: watched } });
  expect(await kv.put({ key })).toMatchObject({ header: { revision: watched + 1n } });
});

test("a range delete removes more keys than fit in one revision", async () => {
  const etcd = etcd3Of(await TestCluster.start(onTestFinished, 1));
  const [txns, each] = [80, 128];
  await etcd.put("many").value("stays");
  const fill = async (txn: number) => {
    const puts = Array.from({ length: each }, (_, at) => etcd.put(`many/${txn}/${at}`).value("x"));
    await etcd
      .if("none", "Create", "==", 0)
      .then(...puts)
      .commit();
  };
  for (let txn = 0; txn < txns; txn += 1) await fill(txn);
  expect((await etcd.delete().prefix("many/")).deleted).toBe(String(txns * each));
  expect(await etcd.getAll().prefix("many").keys()).toEqual(["many"]);
});

test("a watch delivers every change from a revision on, from either API", async () => {
  const cluster = await emptyCluster();
  const etcd = etcd3Of(cluster);
  const own = clientOf(cluster.endpoints);
  const { header } = await etcd.put("w/1").value("first");
  await own.set("w/2", "second");
  await own.delete("w/1");
  const watcher = await etcd.watch().prefix("w/").startRevision(header.revision).withPreviousKV().create();
  const received: string[] = [];
  await new Promise<void>((resolve, reject) => {
    watcher.on("error", reject);
    watcher.on("put", ({ key, value }) => received.push(`put ${key} ${value}`));
    watcher.on("delete", ({ key }, previous) => {
      received.push(`delete ${key} ${previous?.value}`);
      if (key.toString() === "w/2") resolve();
    });
    own.delete("w/2").catch(reject);
  });
  await watcher.cancel();
  expect(received).toEqual(["put w/1 first", "put w/2 second", "delete w/1 first", "delete w/2 second"]);
});

test("the dedicated etcd address serves clients but not peers", async () => {
  const [port = 0] = await freePorts(1);
  await TestCluster.start(onTestFinished, 1, { overrides: { etcd: `127.0.0.1:${port}` } });
  const url = `http://127.0.0.1:${port}`;
  const etcd = new Etcd3({ hosts: url });
  onTestFinished(() => etcd.close());
  await etcd.put("a").value("1");
  expect(await etcd.get("a").string()).toBe("1");
  const body = JSON.stringify({ key: Buffer.from("a").toString("base64") });
  for (let call = 0; call < 3; call += 1) {
    const response = await fetch(`${url}/v3/kv/range`, { method: "POST", body });
    expect(await response.json()).toMatchObject({ count: "1" });
  }
  expect((await fetch(`${url}/version`)).status).toBe(200);
  const peers = createClient(PlacementCenterService, createGrpcTransport({ baseUrl: url }));
  await expect(peers.sendRaftMessage({ message: [] })).rejects.toMatchObject({ code: Code.Unimplemented });
});

test("errors match those of etcd", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  const etcd = etcd3Of(cluster);
  const failures = [
    [etcd.put("").value("x"), "etcdserver: key is not provided"],
    [etcd.put("a").value(Buffer.alloc(1.5 * 1024 * 1024 + 1)), "etcdserver: request is too large"],
    [etcd.put("a").value("x").lease(404), "etcdserver: requested lease not found"],
    [etcd.get("a").revision(1_000), "etcdserver: mvcc: required revision is a future revision"],
  ] as const;
  for (const [call, sentence] of failures) {
    await expect(Promise.resolve(call)).rejects.toThrow(sentence);
  }
  await expect(etcd.maintenance.moveLeader({ targetID: 77 })).rejects.toThrow(
    "etcdserver: bad leader transferee",
  );
  const kv = createClient(KV, createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` }));
  await expect(kv.put({ key: Buffer.from("a"), lease: 404n })).rejects.toMatchObject({ code: Code.NotFound });
});
