// Restoring a snapshot that no peer has sent lets a running node with an empty log start a group.

import { expect, test } from "vitest";
import { MemoryStorage, newConfState, newHardState, newSnapshot } from "../../../../src/raft/core/index.js";
import { PLAIN, TestNode } from "../../../support/test-node.js";

const ALONE = newConfState({ voters: [1n] });

function waiting(): TestNode {
  return new TestNode(1n, { storage: new MemoryStorage(), config: PLAIN });
}

test("restoring a snapshot bootstraps a node with an empty log", () => {
  const node = waiting();
  expect(node.act((raw) => raw.restore(newSnapshot(1n, 1n, ALONE)))).toBe(true);
  node.settle();
  expect(node.storage.initialState()).toMatchObject({
    hardState: { term: 1n, vote: 0n, commit: 1n },
    confState: { voters: [1n] },
  });
  expect([node.storage.firstIndex(), node.storage.lastIndex()]).toEqual([2n, 1n]);
  const { leaderId, raftState } = node.node.status().softState;
  expect([leaderId, raftState]).toEqual([0n, "follower"]);
  // The node wins an election alone, which starts the group.
  node.timeOut();
  node.settle();
  expect(node.role).toBe("leader");
});

test("restoring keeps a higher term and its vote", () => {
  const storage = new MemoryStorage();
  storage.setHardState(newHardState(5n, 2n, 0n));
  const node = new TestNode(1n, { storage, config: PLAIN });
  expect(node.act((raw) => raw.restore(newSnapshot(1n, 1n, ALONE)))).toBe(true);
  node.settle();
  expect(storage.initialState().hardState).toMatchObject({ term: 5n, vote: 2n, commit: 1n });
  expect(node.leader).toBe(0n);
});

test("a snapshot that excludes the node or is behind the commit index is ignored", () => {
  const nonMember = waiting();
  const others = newConfState({ voters: [2n, 3n] });
  expect(nonMember.act((raw) => raw.restore(newSnapshot(1n, 1n, others)))).toBe(false);
  nonMember.settle();
  expect(nonMember.storage.lastIndex()).toBe(0n);

  const member = new TestNode(1n, { voters: [1n], logTerms: [1n, 1n, 1n], term: 1n, commit: 3n });
  expect(member.act((raw) => raw.restore(newSnapshot(2n, 1n, ALONE)))).toBe(false);
  expect(member.storage.lastIndex()).toBe(3n);
});

test.each(["candidate", "leader"])("a %s ignores a snapshot of its own term", (role) => {
  const node = new TestNode(1n, { voters: [1n, 2n] });
  if (role === "leader") node.forceLeader();
  else node.forceCandidate();
  const members = newConfState({ voters: [1n, 2n] });
  expect(node.act((raw) => raw.restore(newSnapshot(9n, node.raft.term, members)))).toBe(false);
  expect(node.role).toBe(role);
  expect(node.raft.log.unstable.snapshot).toBeUndefined();
  expect(node.trace.at(-1)).toEqual({ type: "snapshotIgnored", index: 9n, because: "notAFollower" });
});
