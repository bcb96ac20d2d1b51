// Tests initializing a group whose nodes are already running, with real nodes on in-memory ports.

import { expect, onTestFinished, test, vi } from "vitest";
import { RawNode } from "../../../../src/raft/core/raw-node.js";
import type { InitialMember } from "../../../../src/raft/runtime/bootstrap/initialize.js";
import { addressOf, ELECTION_MS, errorOf, Group, TICK_MS } from "../../../support/node-harness.js";
import { holdDisk, resultOf } from "../support.js";

const membersOf = (...ids: bigint[]): InitialMember[] => ids.map((id) => ({ id, address: addressOf(id) }));

async function waiting(...ids: bigint[]): Promise<Group> {
  const group = await Group.of([]);
  for (const id of ids) await group.add(id);
  return group;
}

/** Yields to the event loop `count` times. */
async function yieldTurns(count: number): Promise<void> {
  for (let event = 0; event < count; event += 1) await new Promise((resolve) => setImmediate(resolve));
}

test("initialize() is atomic across a crash, and durable once it has resolved", async () => {
  const seen = new Set<string>();
  for (let moment = 0; moment < 24; moment += 1) {
    const group = await waiting(1n);
    let hasResolved = false;
    group
      .node(1n)
      .initialize(membersOf(1n))
      .then(
        () => {
          hasResolved = true;
        },
        () => {},
      );
    for (let step = 0; step < moment; step += 1) {
      await yieldTurns(1);
      await group.clock.advance(1);
    }
    const { node } = await group.restart(group.crash(1n));
    const { term, lastIndex, membership } = node.status();
    const isNew = membership.voters.length > 0;
    if (hasResolved) expect(isNew).toBe(true);
    if (isNew) {
      expect([...membership.addresses]).toEqual([[1n, addressOf(1n)]]);
      await group.elect();
      expect(await group.propose(1n, "word")).toContain("word");
    } else {
      expect([term, lastIndex]).toEqual([0n, 0n]);
    }
    seen.add(`${isNew} ${hasResolved}`);
    await group.stop();
  }
  expect([...seen].sort()).toContain("false false");
  expect([...seen].sort()).toContain("true true");
});

test("two concurrent identical calls both resolve", async () => {
  const group = await waiting(1n);
  const both = Promise.all([
    group.node(1n).initialize(membersOf(1n)),
    group.node(1n).initialize(membersOf(1n)),
  ]);
  await group.settled(both);
  for (const { voters } of await both) expect(voters).toEqual([1n]);
  expect(group.at(1n).node.metrics.counters.snapshotsInstalled).toBe(0);
  await group.stop();
});

test("an internal error rejects the call without an unhandled rejection", async () => {
  const group = await waiting(1n);
  const restoreError = new Error("restore failed");
  const restore = vi.spyOn(RawNode.prototype, "restore").mockImplementationOnce(() => {
    throw restoreError;
  });
  onTestFinished(() => restore.mockRestore());
  await expect(group.node(1n).initialize(membersOf(1n), { deadlineMs: 50 })).rejects.toBe(restoreError);
  // An unhandled rejection would end the process.
  await group.clock.advance(60);
  await group.stop();
});

test("a concurrent call with other members is refused", async () => {
  const group = await waiting(1n);
  const first = group.node(1n).initialize(membersOf(1n));
  const second = errorOf(group.node(1n).initialize(membersOf(1n, 2n)));
  await group.settled(Promise.all([first, second]));
  expect((await first).voters).toEqual([1n]);
  expect(await second).toMatchObject({ code: "membershipRefused" });
  await group.stop();
});

test("a timeout caused by a slow disk does not advise emptying the data folder", async () => {
  const group = await waiting(1n);
  const { node, log } = group.at(1n);
  const release = holdDisk({ log });
  const late = errorOf(node.initialize(membersOf(1n), { deadlineMs: TICK_MS }));
  await group.settled(late);
  expect((await late).message).toBe("the deadline passed; the group may have been created");
  release();
  await group.elect();
  await group.stop();
});

test("a node that has voted in a group waits for its leader, and says so on timeout", async () => {
  const group = await waiting(1n, 2n);
  const began = group.node(1n).initialize(membersOf(1n, 2n));
  await group.settled(began, 0);
  await began;
  // Node 2 votes, and then the node that it voted for crashes.
  for (let tick = 0; tick < 40 && group.node(2n).status().term === 0n; tick += 1) {
    await group.clock.advance(TICK_MS);
  }
  expect(group.node(2n).status()).toMatchObject({ member: false });
  const crashed = group.crash(1n);
  const refused = errorOf(group.node(2n).initialize(membersOf(1n, 2n), { deadlineMs: ELECTION_MS }));
  await group.settled(refused);
  const error = await refused;
  expect(error.code).toBe("deadlineExceeded");
  expect(error.message).toContain(
    "this node has received messages of a group in term 2, and waits for its leader",
  );

  await group.restart(crashed);
  const again = group.node(2n).initialize(membersOf(1n, 2n), { deadlineMs: 100 * ELECTION_MS });
  await group.settled(again, 200);
  expect((await again).voters).toEqual([1n, 2n]);
  await group.stop();
});

test("the same nodes with other addresses or roles count as another group", async () => {
  const group = await waiting(1n);
  const { node } = group.at(1n);
  const learner = { id: 2n, address: addressOf(2n), learner: true };
  const members = [...membersOf(1n), learner];
  const began = node.initialize(members);
  await group.settled(began);
  expect((await began).learners).toEqual([2n]);
  expect(await node.initialize(members)).toEqual(await began);
  const respelled = members.map((member) => ({ ...member, address: member.address.replace(":", ":0") }));
  expect(await node.initialize(respelled)).toEqual(await began);
  for (const other of [
    { ...learner, learner: false },
    { ...learner, address: "elsewhere:1" },
  ]) {
    expect((await errorOf(node.initialize([...membersOf(1n), other]))).code).toBe("membershipRefused");
  }
  for (const others of [membersOf(1n), [...members, ...membersOf(3n)]])
    expect((await errorOf(node.initialize(others))).code).toBe("membershipRefused");
  await group.stop();
});

test("repeating initialize() succeeds even if the address is no longer valid", async () => {
  const group = await waiting(1n, 2n);
  await resultOf(group, group.node(1n).initialize(membersOf(1n)));
  for (const id of [1n, 2n]) {
    const crashed = group.crash(id);
    const connect = group.network.connect(crashed.snapshots, () => {});
    const addressProblem = (address: string) => `${address} is nowhere`;
    await group.restart(crashed, { transport: (inbox) => ({ ...connect(inbox), addressProblem }) });
  }
  expect((await group.node(1n).initialize(membersOf(1n))).voters).toEqual([1n]);
  expect(await errorOf(group.node(2n).initialize(membersOf(2n)))).toMatchObject({ code: "invalidArgument" });
  await group.stop();
});

test("a node that waits for a group rejects snapshot calls", async () => {
  const group = await waiting(1n);
  const { node } = group.at(1n);
  for (const call of [node.takeSnapshot(), node.internals.openSnapshot()])
    expect(await errorOf(call)).toMatchObject({ code: "readDropped", mayBeApplied: false });
  await group.stop();
});

test("a group can start with a hundred members", async () => {
  const group = await waiting(1n);
  const began = group
    .node(1n)
    .initialize(membersOf(...Array.from({ length: 100 }, (_, at) => BigInt(at + 1))));
  await group.settled(began);
  expect((await began).voters).toHaveLength(100);
  await group.stop();
});

test.each([
  [[{ id: 2n, address: "" }], "node 2 needs an address, host:port"],
  [[{ id: 1n, address: "elsewhere:1" }], "node 1 is named twice"],
  [[{ id: 2n, address: addressOf(1n) }], `nodes 1 and 2 have the same address ${addressOf(1n)}`],
  [[{ id: 2n, address: addressOf(1n).replace(":", ":0") }], "nodes 1 and 2 have the same address"],
  [membersOf(...Array.from({ length: 100 }, (_, at) => BigInt(at + 2))), "101 members, at most 100 are"],
])("initialize() rejects invalid members (case %#)", async (others, message) => {
  const group = await waiting(1n);
  const error = await errorOf(group.node(1n).initialize([...membersOf(1n), ...others]));
  expect([error.code, error.message]).toEqual(["invalidArgument", expect.stringContaining(message)]);
  expect(group.node(1n).status()).toMatchObject({ term: 0n, member: false });
  await group.stop();
});

test("the address of every member is checked, not only the node's own", async () => {
  const group = await waiting();
  const addressProblem = (address: string) => (address === addressOf(2n) ? "is nowhere" : undefined);
  const transport = () => ({ send: () => {}, setMembers: () => {}, close: async () => {}, addressProblem });
  const { node } = await group.add(1n, undefined, { transport });
  expect((await errorOf(node.initialize(membersOf(1n, 2n)))).message).toBe(
    "the address of node 2, is nowhere",
  );
  await group.stop();
});
