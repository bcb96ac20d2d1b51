// Group splits with learners, members that are down, and restarts, on real LMDB and local HTTP/2.

import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http2";
import { join } from "node:path";
import type { ConnectRouter } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { RaftHostService } from "../../../../src/gen/raftnode/host_pb.js";
import { SKIPPED_INDEXES } from "../../../../src/raft/runtime/snapshots/skipped-indexes.js";
import { newChildId } from "../../../../src/server/host/groups/child-id.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import { addressesFor } from "../../../support/nodes.js";
import { releasedFolder } from "../../old-versions/released-folders.js";
import { CHILD, type Process, splitIds, start, wordsOf } from "../shards.js";

/** Starts group 1 with the first process as its only voter and the others as learners. */
async function parentWithLearners(learners: number): Promise<{ voter: Process; others: Process[] }> {
  const [voter, ...others] = await Promise.all((await addressesFor(1 + learners)).map((at) => start(at)));
  if (voter === undefined) throw new Error("expected a voter");
  const parent = await voter.host.createGroup({ id: 1, members: [voter.at] });
  for (const word of ["a", "z"]) await parent.write(word);
  for (const { at } of others) await parent.node.addLearner(at.id, at.address);
  for (const other of others) await expect.poll(() => wordsOf(other)).toEqual([["a", "z"]]);
  return { voter, others };
}

test("a split reaches a learner and a member that was down until after compaction", async () => {
  const { voter, others } = await parentWithLearners(2);
  const [learner, away] = others;
  if (learner === undefined || away === undefined) throw new Error("expected two more members");
  await away.host.close();
  await voter.host.group(1)?.write("split");
  expect(voter.host.groups()[1]).toMatchObject({ id: CHILD, voters: [1n], learners: [2n, 3n] });
  await voter.host.group(CHILD)?.write("y");
  await voter.host.group(1)?.write("b");
  await voter.host.group(1)?.node.compact();
  const back = await start(away.at, away.dataDir);
  for (const each of [voter, learner, back]) {
    await expect
      .poll(() => wordsOf(each))
      .toEqual([
        ["a", "b"],
        ["z", "y"],
      ]);
  }
  expect(new Set([voter, learner, back].map(({ host }) => host.groups()[1]?.bootstrapId)).size).toBe(1);
});

test("a replayed split neither resets the new group nor revives it after removal", async () => {
  const { voter } = await parentWithLearners(0);
  await voter.host.group(1)?.write("split");
  await voter.host.group(CHILD)?.write("y");
  await voter.host.close();
  const again = await start(voter.at, voter.dataDir);
  await expect.poll(() => wordsOf(again)).toEqual([["a"], ["z", "y"]]);
  await again.host.removeGroup(CHILD);
  await again.host.close();
  const last = await start(voter.at, voter.dataDir);
  await last.host.group(1)?.write("b");
  expect(wordsOf(last)).toEqual([["a", "b"]]);
});

test("a group splits although a recovery has given its voter the address of a lost learner", async () => {
  const { voter, others } = await parentWithLearners(1);
  const address = others[0]?.at.address ?? "";
  for (const { host } of [...others, voter]) await host.close();
  const recovery = await runInProcess("recover", voter.dataDir, "--address", address, "--confirm", "shards");
  expect(recovery.status, recovery.notes).toBe(0);
  const moved = await start({ ...voter.at, address }, voter.dataDir);
  await moved.host.group(1)?.write("split");
  expect(wordsOf(moved)).toEqual([["a"], ["z"]]);
});

test("a group that is first split off after a recovery skips the indexes of its lost writes", async () => {
  const { voter } = await parentWithLearners(0);
  const obstacle = join(voter.dataDir, "groups", `${CHILD}`);
  // The survivor has the command in its log, but not the new group.
  mkdirSync(join(voter.dataDir, "groups"), { recursive: true });
  writeFileSync(obstacle, "not a folder");
  await expect(voter.host.group(1)?.write("split")).rejects.toThrow();
  await voter.host.close();
  rmSync(obstacle);
  const ids = ["--confirm", "shards", "--new-cluster-id", "recovered"];
  const recovery = await runInProcess("recover", voter.dataDir, ...ids, "--restored-before", "1");
  expect(recovery.status, recovery.notes).toBe(0);
  const recovered = await start(voter.at, voter.dataDir, "recovered");
  await recovered.host.group(1)?.write("b");
  const { index = 0n } = (await recovered.host.group(CHILD)?.write("y")) ?? {};
  expect(index / SKIPPED_INDEXES).toBe(2n);
  expect(wordsOf(recovered)).toEqual([
    ["a", "b"],
    ["z", "y"],
  ]);
});

test("a split that cannot be saved is not acknowledged, and completes after a restart", async () => {
  const { voter } = await parentWithLearners(0);
  const obstacle = join(voter.dataDir, "groups", `${CHILD}`);
  mkdirSync(join(voter.dataDir, "groups"), { recursive: true });
  writeFileSync(obstacle, "not a folder");
  await expect(voter.host.group(1)?.write("split")).rejects.toMatchObject({ mayBeApplied: true });
  await voter.host.close();
  rmSync(obstacle);
  const again = await start(voter.at, voter.dataDir);
  await expect.poll(() => wordsOf(again)).toEqual([["a"], ["z"]]);
});

test("a split into an empty-started group fails the parent instead of losing state", async () => {
  const { voter } = await parentWithLearners(0);
  await (await voter.host.createGroup({ id: CHILD, members: [voter.at] })).write("unrelated");
  await expect(voter.host.group(1)?.write("split")).rejects.toThrow(
    "has already started without an initial state",
  );
  expect(voter.host.groups().map(({ state }) => state)).toEqual(["failed", "running"]);
  const { lines } = await runInProcess("doctor", "--endpoints", voter.at.address);
  expect(lines.join("\n")).toMatch(
    /group 1: failed on node 1: the split into group \d+ failed.*\n.*repeats the split/,
  );
});

test.each(["exists", "was removed"])(
  "a split into a group that began with another state and %s fails the parent, also after a restart",
  async (condition) => {
    const { voter } = await parentWithLearners(0);
    await voter.host.createGroup({ id: CHILD, members: [voter.at], state: Buffer.from('["unrelated"]') });
    if (condition === "was removed") await voter.host.removeGroup(CHILD);
    await expect(voter.host.group(1)?.write("split")).rejects.toThrow("another group has or had this id");
    await voter.host.close();
    const { host } = await start(voter.at, voter.dataDir);
    await expect.poll(() => host.groups()[0]?.error?.message).toContain("another group has or had this id");
  },
);

test("a retried split has no effect, and a second part for the same id fails the parent until the program is corrected", async () => {
  const { voter } = await parentWithLearners(0);
  for (const command of ["split", "split", "y"]) await voter.host.group(1)?.write(command);
  const problem = "an earlier command has given another part to this id";
  await expect(voter.host.group(1)?.write("split")).rejects.toThrow(problem);
  await voter.host.close();
  const { host } = await start(voter.at, voter.dataDir);
  await expect.poll(() => host.groups()[0]?.error?.message).toContain(problem);
  await host.close();
  splitIds.set("y", newChildId(1n, 3n));
  onTestFinished(() => splitIds.clear());
  const corrected = await start(voter.at, voter.dataDir);
  await expect.poll(() => wordsOf(corrected)).toEqual(expect.arrayContaining([["a"], ["z"], ["y"]]));
});

test("a split into the id of a deleted group that lived on other processes fails the parent", async () => {
  const [first, second] = await Promise.all((await addressesFor(2)).map((at) => start(at)));
  if (first === undefined || second === undefined) throw new Error("there are two");
  const parent = await first.host.createGroup({ id: 1, members: [first.at] });
  await parent.write("z");
  await second.host.createGroup({ id: CHILD, members: [second.at] });
  await first.host.deleteGroup(CHILD);
  await expect(parent.write("split")).rejects.toThrow("another group has or had this id");
});

test.each([
  ["that the program has chosen", 9n, "this id is not from host.newChildId(1)"],
  ["for another parent", newChildId(2n, 9n), "this id is not from host.newChildId(1)"],
  ["that apply has made", (host: Process["host"]) => host.newChildId(1), "each member has another id"],
])(
  "a split into an id %s creates no group, and completes once it has an id of the library",
  async (_, id, problem) => {
    const { voter } = await parentWithLearners(0);
    splitIds.set("z", id);
    onTestFinished(() => splitIds.clear());
    await expect(voter.host.group(1)?.write("split")).rejects.toThrow(problem);
    await voter.host.close();
    const { host } = await start(voter.at, voter.dataDir);
    await expect.poll(() => host.groups()[0]?.error?.message).toContain(problem);
    expect(host.groups()).toHaveLength(1);
    splitIds.set("z", host.newChildId(1));
    await host.close();
    const corrected = await start(voter.at, voter.dataDir);
    await expect.poll(() => wordsOf(corrected)).toEqual([["a"], ["z"]]);
  },
);

test("a state machine cannot make the id for its split while it is created", async () => {
  const [at] = await addressesFor(1);
  const only: Process = await start(at, undefined, undefined, async () => void only.host.newChildId(1));
  await expect(only.host.createGroup({ id: 1, members: [at] })).rejects.toThrow(
    "each member would get another id",
  );
  expect(() => only.host.newChildId(1)).not.toThrow();
});

test("a split that version 0.14.0 has applied keeps its id in a replay", async () => {
  splitIds.set("z", 9n);
  onTestFinished(() => splitIds.clear());
  const [at] = await addressesFor(1);
  const only = await start(at, releasedFolder("0.14.0", "split"));
  await only.host.group(1)?.write("b");
  expect(wordsOf(only)).toEqual([["a", "b"], ["z"]]);
});

test("a split keeps the program's id if another member creates the group a moment later", async () => {
  const { voter, others } = await parentWithLearners(1);
  const [learner] = others;
  if (learner === undefined) throw new Error("expected a learner");
  await learner.host.close();
  // It responds as a member of version 0.14.0 does, which applies the command after the leader.
  let probes = 0;
  const routes = (router: ConnectRouter): ConnectRouter =>
    router.rpc(RaftHostService.method.probeGroup, ({ group }) => {
      if (group === 9n) probes += 1;
      return probes < 3 ? {} : { exists: true, hasInitialState: true };
    });
  const server = createServer(connectNodeAdapter({ routes }));
  server.listen(Number(learner.at.address.split(":")[1]), learner.at.address.split(":")[0]);
  onTestFinished(() => void server.close());
  splitIds.set("z", 9n);
  onTestFinished(() => splitIds.clear());
  await voter.host.group(1)?.write("split");
  expect(wordsOf(voter)).toEqual([["a"], ["z"]]);
});

test("a split outside of a command is rejected", async () => {
  const { voter } = await parentWithLearners(0);
  const split = (parent: number, id: number) => () => voter.host.splitGroup({ parent, child: id, state: [] });
  expect(split(1, 2)).toThrow("while the group's state machine applies a command");
  expect(split(1, 1)).toThrow("take the id from host.newChildId(1)");
  const earlier = { parent: 1, id: 2, state: [] };
  expect(() => voter.host.splitGroup(Object(earlier))).toThrow("is now child");
  expect(split(5, 6)).toThrow("group 5 is not open");
  expect(voter.host.groups()).toMatchObject([{ id: 1n, state: "running" }]);
});

test("createGroup with a state but without this process as a member waits to be added", async () => {
  const { voter } = await parentWithLearners(0);
  const members = [{ id: 2, address: "127.0.0.1:1" }];
  const { node } = await voter.host.createGroup({ id: 2, members, state: Buffer.from("[]") });
  expect(node.membership.voters).toEqual([]);
});
