// A removed node and a node that waits to be added have stale state and receive no updates. They therefore serve no reads, at any
// consistency level or in any protocol.

import { create } from "@bufbuild/protobuf";
import { Code, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { KV, Watch, WatchRequestSchema } from "../../src/gen/etcd/rpc_pb.js";
import { ReadConsistency } from "../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { outcomeOf } from "../support/calls.js";
import { clientOf, dialerOf } from "../support/client.js";
import { onceAllRespond } from "../support/nodes.js";
import { TestCluster } from "./cluster.js";

const consistency = ReadConsistency.SERIALIZABLE;
const range = { range: { case: "prefix", value: "" } } as const;

test("a removed node and a node that waits to be added reject all reads", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3, {
    spare: 1,
    overrides: { http: "127.0.0.1:0" },
  });
  const client = clientOf(cluster.endpoints);
  const removed = (await cluster.follower()).node.id;
  await client.set("k", "old");
  await expect.poll(() => cluster.node(removed).store.exists("k")).toBe(true);
  const dialer = dialerOf();
  const kvOf = (id: bigint) => createClient(KvService, dialer.dial(cluster.address(id)));

  // This watch starts while the node is a member, and its next progress mark is ten minutes away.
  const watch = kvOf(removed).watch({ range, progressIntervalMs: 600_000 })[Symbol.asyncIterator]();
  expect((await watch.next()).value?.revision).toBe(1n);
  await onceAllRespond(() => client.remove(removed));
  expect(await outcomeOf(watch.next())).toBe("notMember");
  await client.delete("k");
  await cluster.startNode(4n, { join: true });

  for (const id of [removed, 4n]) {
    const kv = kvOf(id);
    const reasons = await Promise.all([
      outcomeOf(kv.get({ key: "k", consistency })),
      outcomeOf(kv.exists({ key: "k", consistency })),
      outcomeOf(kv.range({ range, consistency })),
      outcomeOf(kv.range({ range, consistency, revision: 1n })),
      outcomeOf(kv.watch({ range })[Symbol.asyncIterator]().next()),
    ]);
    expect(reasons).toEqual(Array(reasons.length).fill("notMember"));

    // The node does not redirect to its last known leader either. A client that lists only this node should learn that it is the
    // wrong one.
    const misconfigured = clientOf([cluster.address(id)]);
    const read = misconfigured.get("k", { consistency: "serializable" });
    await expect(read).rejects.toMatchObject({ reason: "notMember", outcome: "notApplied" });

    // After this error, etcd's clients fail over to another node, including their watches.
    const stopped = { rawMessage: expect.stringContaining("use another node"), code: Code.Unavailable };
    const etcd = dialer.dial(cluster.address(id));
    const value = { key: Buffer.from("k") };
    await expect(createClient(KV, etcd).range({ ...value, serializable: true })).rejects.toMatchObject(
      stopped,
    );
    const requests = (async function* () {
      yield create(WatchRequestSchema, { requestUnion: { case: "createRequest", value } });
    })();
    const responses = createClient(Watch, etcd).watch(requests)[Symbol.asyncIterator]();
    await expect(responses.next()).rejects.toMatchObject(stopped);

    const { host, port } = cluster.node(id).httpAddress ?? { host: "", port: 0 };
    const response = await fetch(`http://${host}:${port}/raftnode.v1.KvService/Get`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ key: "k", consistency: "READ_CONSISTENCY_SERIALIZABLE" }),
    });
    expect([response.status, await response.json()]).toMatchObject([400, { code: "failed_precondition" }]);
  }
});
