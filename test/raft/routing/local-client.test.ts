// `write` takes bytes or text, and sends them as they were at the call. `read` can wait for an index.

import { describe, expect, onTestFinished, test } from "vitest";
import { MessageType } from "../../../src/gen/eraftpb_pb.js";
import type { TestNodeOptions } from "../../../src/testing/cluster/node-process.js";
import { type TestNode, testCluster } from "../../../src/testing.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const machine = () => new TextStateMachine();

test("every node writes a command as it was at the call", async () => {
  await using cluster = await testCluster({ machine, size: 3 });
  const scratch = Buffer.alloc(1);
  const writes = [..."abcdefghi"].map((text, at) => cluster.node(1 + (at % 3)).write(scratch.fill(text)));
  scratch.fill("!");
  await Promise.all(writes);
  expect(await cluster.node(1).read(({ text }) => [...text].sort().join(""))).toBe("abcdefghi");
});

test("write refuses what is neither bytes nor text", async () => {
  await using cluster = await testCluster({ machine, size: 1 });
  const write = (command: unknown): Promise<unknown> =>
    Reflect.apply(cluster.node(1).write, undefined, [command]);
  for (const wrong of [[300, 1], Uint16Array.of(300), { length: 1 }, 7, undefined])
    await expect(write(wrong)).rejects.toMatchObject({ code: "invalidArgument", outcome: "notApplied" });
  for (const right of ["a", Uint8Array.of(98), Uint8Array.of(99).buffer]) await write(right);
  expect(await cluster.node(1).read(({ text }) => text)).toBe("abc");
});

describe("a read with after", () => {
  const textOf = ({ text }: TextStateMachine): string => text;

  async function startCluster(options: TestNodeOptions = {}) {
    const cluster = await testCluster({ machine, ...options });
    onTestFinished(() => cluster.close());
    await cluster.tick(1);
    const leader = await cluster.leader();
    const follower = cluster.node((leader.id % 3n) + 1n);
    return { cluster, leader, follower, next: leader.machine.appliedIndex + 1n };
  }

  test("gives a follower its own write without asking the leader", async () => {
    const { cluster, follower } = await startCluster();
    cluster.network.filter = ({ msgType }) => msgType !== MessageType.MsgReadIndex;
    const { index } = await follower.write("a");
    expect(follower.machine.text).toBe("");
    expect(await follower.read(textOf, { after: index, consistency: "serializable" })).toBe("a");
  });

  test.each(["linearizable", "serializable"] as const)(
    "waits for a later write if it is %s",
    async (consistency) => {
      const { cluster, leader, follower, next } = await startCluster();
      const reads = [0n, 1n].map((more) => follower.read(textOf, { after: next + more, consistency }));
      for (const text of ["a", "b"]) {
        await cluster.tick(5);
        await leader.write(text);
      }
      expect(await Promise.all(reads)).toEqual(["a", "ab"]);
    },
  );

  test("is woken at its own index, whichever reads have waited before it", async () => {
    const { leader, next } = await startCluster();
    const reads = [2n, 0n, 1n].map((more) => leader.read(textOf, { after: next + more }));
    for (const text of ["a", "b", "c"]) await leader.write(text);
    expect(await Promise.all(reads)).toEqual(["abc", "a", "ab"]);
  });

  test("stays linearizable if its index is old", async () => {
    const { follower } = await startCluster();
    await follower.write("a");
    expect(await follower.read(textOf, { after: 0n })).toBe("a");
  });

  test("is woken by a snapshot", async () => {
    const { cluster, leader, follower, next } = await startCluster({ compaction: { snapshots: "always" } });
    cluster.partition([follower.id]);
    const read = follower.read(textOf, { after: next, consistency: "serializable", deadlineMs: 60_000 });
    await leader.write("a");
    await cluster.tick(30);
    await leader.compact();
    cluster.heal();
    expect(await read).toBe("a");
    expect(follower.raft.metrics.counters.snapshotsInstalled).toBe(1);
  });

  test("tells an idle group from a node that is cut off", async () => {
    const { cluster, follower, next } = await startCluster();
    await expect(follower.read(textOf, { after: next })).rejects.toMatchObject({
      code: "deadlineExceeded",
      outcome: "notApplied",
      message: expect.stringContaining(`waited for index ${next}, but only ${next - 1n} is applied`),
    });
    expect(follower.raft.metrics.counters.readsFailed).toBe(0);
    cluster.partition([follower.id]);
    await expect(follower.read(textOf, { after: next })).rejects.toMatchObject({ code: "noLeader" });
  });

  type Scene = Readonly<
    Record<"leader" | "follower", TestNode<TextStateMachine>> & { call: AbortController }
  >;

  test.each<[string, (scene: Scene) => unknown, string]>([
    ["its caller cancels it", ({ call }) => call.abort(), "aborted"],
    ["its node stops", ({ follower }) => follower.raft.stop(), "nodeStopped"],
    ["its node is removed", ({ leader, follower }) => leader.raft.removeNode(follower.id), "notMember"],
  ])("ends before its deadline if %s", async (_, interrupt, code) => {
    const { cluster, leader, follower, next } = await startCluster();
    const call = new AbortController();
    const read = follower
      .read(textOf, { after: next + 100n, signal: call.signal })
      .catch((error: unknown) => error);
    await cluster.tick(1);
    await cluster.run(Promise.resolve(interrupt({ leader, follower, call })));
    expect(await read).toMatchObject({ code, outcome: "notApplied" });
  });

  test("has a limit, which leaves room for other reads", async () => {
    const { leader, next } = await startCluster({ limits: { maxPendingReads: 1 } });
    const options = { after: next, consistency: "serializable" } as const;
    const first = leader.read(textOf, options);
    await expect(leader.read(textOf, options)).rejects.toMatchObject({ code: "inboxFull" });
    expect(await leader.read(textOf)).toBe("");
    await leader.write("a");
    expect(await first).toBe("a");
  });

  test("refuses what is no index", async () => {
    const { leader } = await startCluster();
    for (const after of [-1n, 1, "1", null])
      await expect(leader.read(textOf, Object({ after }))).rejects.toMatchObject({ code: "invalidArgument" });
  });
});
