// A node's configured limits apply in every API that it serves.

import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { KV } from "../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { errorDetail } from "../../src/protocol/connect-errors.js";
import { TestCluster } from "./cluster.js";

const MIB = 1024 * 1024;
const MAX_VALUE_BYTES = 3 * MIB;

test("the limits on value size and history are enforced", async () => {
  const limits = { maxValueBytes: MAX_VALUE_BYTES, historyBytes: 4 * MIB, historyRevisions: 5 };
  const cluster = await TestCluster.start(onTestFinished, 1, { overrides: { limits } });
  await cluster.leader();
  const transport = createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` });
  const [own, etcd] = [createClient(KvService, transport), createClient(KV, transport)];
  const key = Buffer.from("k");
  const [largest, larger] = [Buffer.alloc(MAX_VALUE_BYTES), Buffer.alloc(MAX_VALUE_BYTES + 1)];
  await own.set({ key: "k", value: largest });
  await etcd.put({ key, value: largest });
  await expect(own.set({ key: "k", value: larger })).rejects.toSatisfy(
    (error) => errorDetail(error)?.reason === "tooLarge",
  );
  await expect(etcd.put({ key, value: larger })).rejects.toThrow(/too large/);
  const { store } = cluster.node(1n);
  expect([store.revision, store.history.floor]).toEqual([2n, 0n]);
  await own.set({ key: "k" });
  await expect.poll(() => store.history.floor).toBe(2n);
  for (let time = 0; time < 7; time += 1) await own.set({ key: "small" });
  expect([store.revision, store.history.floor]).toEqual([10n, 5n]);
});
