// RaftAdminService.Initialize bootstraps a group of running nodes. Uses real sockets and both protocols.

import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftAdminService } from "../../../../src/gen/raftnode/admin_pb.js";
import { newHardState } from "../../../../src/raft/core/messages.js";
import { bootstrapRecord, bootstrapSnapshot } from "../../../../src/raft/runtime/bootstrap/initialize.js";
import { LmdbStorage } from "../../../../src/raft/storage/lmdb-storage.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { refusalOf, transportTo } from "../../../support/calls.js";
import { addressesFor, leaderOf, startWords, untilAllHold } from "../../../support/nodes.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

test("concurrent and repeated requests to all nodes create one group", async () => {
  const members = await addressesFor(3);
  const nodes = await Promise.all(members.map((at) => startWords(at)));
  const admins = nodes.map((embedded) => createClient(RaftAdminService, transportTo(embedded)));
  const initializeAll = () =>
    Promise.all(admins.map((admin) => admin.initialize({ members }, { timeoutMs: 15_000 })));
  for (const { membership } of [...(await initializeAll()), ...(await initializeAll())]) {
    expect(membership?.members).toMatchObject(members);
  }
  const leader = await leaderOf(nodes);
  await leader.node.propose(Buffer.from("word"));
  await untilAllHold(nodes, "word");
});

test("a single node serves writes, and keeps them across a restart", async () => {
  const [at] = await addressesFor(1);
  const dataDir = temporaryFolder();
  const first = await startWords(at, { dataDir });
  const admin = createClient(RaftAdminService, transportTo(at));
  await admin.initialize({ members: [at] });
  await first.node.leaderKnown();
  await first.node.propose(Buffer.from("kept"));
  await first.close();
  const second = await startWords(at, { dataDir });
  await second.node.leaderKnown();
  await second.node.propose(Buffer.from(" too"));
  expect(second.stateMachine.text).toBe("kept too");
});

test("a learner may be among the first members", async () => {
  const members = await addressesFor(2);
  const [one, two] = members;
  if (one === undefined || two === undefined) throw new Error("a node is missing");
  const nodes = await Promise.all(members.map((at) => startWords(at)));
  const admin = createClient(RaftAdminService, transportTo(one));
  const { membership } = await admin.initialize({ members: [one, { ...two, learner: true }] });
  expect(membership?.members).toMatchObject([
    { id: one.id, learner: false },
    { id: two.id, learner: true },
  ]);
  const [first] = nodes;
  await first?.node.leaderKnown();
  await first?.node.propose(Buffer.from("word"));
  await untilAllHold(nodes, "word");
});

test("a node that is already a member refuses, as does any node for an invalid request", async () => {
  const [one, two, three] = await addressesFor(3);
  const waiting = await startWords(three);
  await startWords(one, { members: [one] });
  const member = createClient(RaftAdminService, transportTo(one));
  expect((await member.initialize({ members: [one] })).membership).toMatchObject({ members: [one] });
  expect(await refusalOf(member.initialize({ members: [one, two] }))).toEqual({
    reason: "membershipRefused",
    message: "this node already belongs to a group with the nodes 1: change its membership instead",
  });
  const admin = createClient(RaftAdminService, transportTo(three));
  const refusals = await Promise.all(
    [
      [],
      [one, two],
      [{ ...three, learner: true }, one],
      [three, three],
      [three, { id: 1n, address: three.address }],
      [{ id: 3n, address: "nowhere" }],
      [{ id: 0n, address: one.address }],
    ].map((members) => refusalOf(admin.initialize({ members }))),
  );
  expect(refusals.map(({ reason }) => reason)).toEqual(Array(7).fill("invalidArgument"));
  expect(refusals.map(({ message }) => message)).toEqual([
    "this node, 3, is not among the voters: call one of them, or add it to the list",
    "this node, 3, is not among the voters: call one of them, or add it to the list",
    "this node, 3, is not among the voters: call one of them, or add it to the list",
    "node 3 is named twice",
    `nodes 3 and 1 have the same address ${three.address}`,
    'address "nowhere" has no port: write host:port, as in 127.0.0.1:7001',
    "node_id is missing: give the id of a node, 1 or higher",
  ]);
  expect(waiting.node.status()).toMatchObject({ term: 0n, lastIndex: 0n, member: false });
});

test("a crash right after initializing leaves the same state as a start with these members", async () => {
  const members = await addressesFor(1);
  const [at] = members;
  if (at === undefined) throw new Error("a node is missing");
  const record = bootstrapRecord(members);
  const open = async (dataDir: string, bootstrap: boolean) =>
    LmdbStorage.open({
      dir: join(dataDir, "log"),
      clusterId: "test",
      nodeId: 1n,
      snapshots: await SnapshotFiles.open(join(dataDir, "snapshots")),
      bootstrap: bootstrap ? record : undefined,
    });
  const stateOf = ({ storage, membership }: LmdbStorage) => ({
    initial: storage.initialState(),
    first: storage.firstIndex(),
    last: storage.lastIndex(),
    term: storage.term(1n),
    membership,
  });
  const bootstrapped = await open(temporaryFolder(), true);
  const expected = stateOf(bootstrapped);
  await bootstrapped.close();

  const dataDir = temporaryFolder();
  const log = await open(dataDir, false);
  const hardState = newHardState(1n, 0n, 1n);
  await log.append({ snapshot: bootstrapSnapshot(record), entries: [], hardState, mustSync: true });
  await log.close();
  const again = await open(dataDir, false);
  expect(stateOf(again)).toEqual(expected);
  await again.close();
  const embedded = await startWords(at, { dataDir });
  await embedded.node.leaderKnown();
  expect(Buffer.from((await embedded.node.propose(Buffer.from("word"))).result).toString()).toBe("word");
});
