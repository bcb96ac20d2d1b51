// A restarting node finds that it was removed. These tests use real LMDB files and HTTP/2 between nodes in one process.

import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { NodeRemoved } from "../../../src/raft/runtime/errors.js";
import { refusalOf, transportTo } from "../../support/calls.js";
import type { TestAddress } from "../../support/nodes.js";
import { addressesFor, onceAllRespond, startWords } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

function embed(id: bigint, members: readonly TestAddress[], folder: string) {
  const at = members[Number(id) - 1] ?? expect.fail();
  return startWords(at, { dataDir: join(folder, `${id}`), members, tickIntervalMs: 100 });
}

test("a removed node refuses to restart, and the group keeps working", async () => {
  const dataDir = temporaryFolder();
  const members = await addressesFor(3);
  const nodes = await Promise.all([1n, 2n, 3n].map((id) => embed(id, members, dataDir)));
  const leaderId = await nodes[0]?.node.leaderKnown({ deadlineMs: 20_000 });
  const leader = nodes.find(({ node }) => node.id === leaderId);
  const removedNode = nodes.find(({ node }) => node.id !== leaderId);
  if (leader === undefined || removedNode === undefined) throw new Error("no leader");
  const events = removedNode.node.events("membership");
  await onceAllRespond(() => leader.node.removeNode(removedNode.node.id, { deadlineMs: 20_000 }));
  expect((await events.next()).value).toMatchObject({ removed: true });
  await removedNode.close();
  const again = embed(removedNode.node.id, members, dataDir);
  await expect(again).rejects.toBeInstanceOf(NodeRemoved);
  await expect(again).rejects.toThrow("must not start again");
  expect((await leader.node.propose(Buffer.from("still here"))).index).toBeGreaterThan(0n);
});

test.each([
  ["its peers kept running", false],
  ["its peers have restarted", true],
])("a node removed while down rejects calls with notMember: %s", async (_, startAnew) => {
  const dataDir = temporaryFolder();
  const members = await addressesFor(3);
  const nodes = await Promise.all([1n, 2n, 3n].map((id) => embed(id, members, dataDir)));
  const leaderId = await nodes[0]?.node.leaderKnown({ deadlineMs: 20_000 });
  const leader = nodes.find(({ node }) => node.id === leaderId);
  const removedNode = nodes.find(({ node }) => node.id !== leaderId);
  if (leader === undefined || removedNode === undefined) throw new Error("no leader");
  await removedNode.close();
  const { index } = await onceAllRespond(() =>
    leader.node.removeNode(removedNode.node.id, { deadlineMs: 20_000 }),
  );
  if (startAnew) {
    const others = nodes.filter((each) => each !== removedNode);
    await expect.poll(() => others.map(({ node }) => node.membership.index)).toEqual([index, index]);
    await Promise.all(others.map((other) => other.close()));
    await Promise.all(others.map(({ node }) => embed(node.id, members, dataDir)));
  }
  const again = await embed(removedNode.node.id, members, dataDir);
  const refusal = await refusalOf(createClient(RaftAdminService, transportTo(again)).transferLeader({}));
  expect(refusal.reason).toBe("notMember");
  expect(again.node.isMember).toBe(false);
  await expect(again.node.readIndex()).rejects.toMatchObject({ code: "notMember" });
  await expect(again.node.propose(Buffer.from("word"))).rejects.toMatchObject({ code: "notMember" });
});
