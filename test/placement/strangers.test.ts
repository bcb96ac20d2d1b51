// Nodes without a cluster, one that was removed and one that waits to be added: what they have is old, and they know of no new
// state that would ever come. So they answer no read, at no level and in no protocol.

import { create } from "@bufbuild/protobuf";
import { Code, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { ConnectDialer } from "../../src/embed/peer-dialer.js";
import { KV, Watch, WatchRequestSchema } from "../../src/gen/etcd/rpc_pb.js";
import { KvService, ReadConsistency } from "../../src/gen/service_pb.js";
import { PlacementClient } from "../../src/placement/client/client.js";
import { errorDetail } from "../../src/services/connect-errors.js";
import { onceAllAnswer } from "../services/nodes.js";
import { TestCluster } from "./cluster.js";

const consistency = ReadConsistency.SERIALIZABLE;
const range = { range: { case: "prefix", value: "" } } as const;

async function reasonOf(call: Promise<unknown>): Promise<string | undefined> {
  try {
    await call;
    return "answered";
  } catch (error) {
    return errorDetail(error)?.reason;
  }
}

test("a node that was removed, or waits to be added, answers no read", async () => {
  const cluster = await TestCluster.start(onTestFinished, 3, {
    spare: 1,
    overrides: { http: "127.0.0.1:0" },
  });
  const client = new PlacementClient({ endpoints: cluster.endpoints, deadlineMs: 15_000 });
  onTestFinished(() => client.close());
  const removed = (await cluster.follower()).node.id;
  await client.set("k", "old");
  await expect.poll(() => cluster.node(removed).store.exists("k")).toBe(true);
  const dialer = new ConnectDialer();
  onTestFinished(() => dialer.close());
  const kvOf = (id: bigint) => createClient(KvService, dialer.dial(cluster.address(id)));

  // Begun while it was a member, with ten minutes to the next mark.
  const watch = kvOf(removed).watch({ range, progressIntervalMs: 600_000 })[Symbol.asyncIterator]();
  expect((await watch.next()).value?.revision).toBe(1n);
  await onceAllAnswer(() => client.remove(removed));
  expect(await reasonOf(watch.next())).toBe("notMember");
  await client.delete("k");
  await cluster.startNode(4n, { join: true });

  for (const id of [removed, 4n]) {
    const kv = kvOf(id);
    const reasons = await Promise.all([
      reasonOf(kv.get({ key: "k", consistency })),
      reasonOf(kv.exists({ key: "k", consistency })),
      reasonOf(kv.range({ range, consistency })),
      reasonOf(kv.range({ range, consistency, revision: 1n })),
      reasonOf(kv.watch({ range })[Symbol.asyncIterator]().next()),
    ]);
    expect(reasons).toEqual(Array(reasons.length).fill("notMember"));

    // Not even by way of the leader that it knew: whoever names this node alone should learn that it is the wrong one.
    const misled = new PlacementClient({ endpoints: [cluster.address(id)] });
    onTestFinished(() => misled.close());
    const read = misled.get("k", { consistency: "serializable" });
    await expect(read).rejects.toMatchObject({ reason: "notMember", outcome: "notApplied" });

    // etcd's clients go on at another node after this one, also with their watches.
    const stopped = { rawMessage: expect.stringContaining("use another node"), code: Code.Unavailable };
    const etcd = dialer.dial(cluster.address(id));
    const value = { key: Buffer.from("k") };
    await expect(createClient(KV, etcd).range({ ...value, serializable: true })).rejects.toMatchObject(
      stopped,
    );
    const asked = (async function* () {
      yield create(WatchRequestSchema, { requestUnion: { case: "createRequest", value } });
    })();
    const answers = createClient(Watch, etcd).watch(asked)[Symbol.asyncIterator]();
    await expect(answers.next()).rejects.toMatchObject(stopped);

    const { host, port } = cluster.node(id).httpAddress ?? { host: "", port: 0 };
    const answer = await fetch(`http://${host}:${port}/raftnode.v1.KvService/Get`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ key: "k", consistency: "READ_CONSISTENCY_SERIALIZABLE" }),
    });
    expect([answer.status, await answer.json()]).toMatchObject([400, { code: "failed_precondition" }]);
  }
});
