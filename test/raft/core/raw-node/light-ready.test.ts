// The work that `advance` returns is handed out exactly once and in order, whether and whenever the loop reads it.

import { expect, test } from "vitest";
import { type LightReady, MessageType } from "../../../../src/raft/core/index.js";
import { ack } from "../../../support/peer-messages.js";
import { TestNode } from "../../../support/test-node.js";
import { range, store, typesOf } from "./support.js";

/** Returns a sole voter that has applied entry 1. Its learner, node 2, is told of each commit. */
function soleVoter(maxCommittedSizePerReady = Number.POSITIVE_INFINITY): TestNode {
  const options = { voters: [1n], learners: [2n], config: { maxCommittedSizePerReady } };
  const leader = new TestNode(1n, options).forceLeader();
  leader.step(ack(leader, 2n, 1n));
  leader.takeMessages();
  return leader;
}

/** Proposes commands, and advances their Ready, which commits them. */
function commit(leader: TestNode, ...commands: string[]): LightReady {
  for (const command of commands) leader.propose(command);
  const ready = leader.node.ready();
  store(leader.storage, ready);
  return leader.node.advance(ready);
}

test("work that the loop does not read comes with the next Ready, and does not count as applied", () => {
  const leader = soleVoter();
  const dropped = commit(leader, "a");
  leader.node.advanceApply();
  expect(leader.node.status().applied).toBe(1n);
  expect(leader.node.hasReady()).toBe(true);
  const ready = leader.node.ready();
  expect(range(ready.committedEntries)).toBe("2..2");
  expect(ready.messages).toMatchObject([{ msgType: MessageType.MsgAppend, commit: 2n }]);
  expect(dropped).toEqual({ commitIndex: 2n, committedEntries: [], messages: [] });
});

test("advanceApply covers the entries of a result that is read after it", () => {
  const leader = soleVoter(0);
  leader.propose("a");
  const light = commit(leader, "b");
  leader.node.advanceApply();
  expect(range(light.committedEntries)).toBe("2..2");
  expect(leader.node.status().applied).toBe(2n);
  expect(range(leader.node.ready().committedEntries)).toBe("3..3");
});

test("entries that are read from a result count as applied only after advanceApply", () => {
  const leader = soleVoter();
  commit(leader, "a");
  leader.node.advanceApply();
  expect(range(commit(leader, "b").committedEntries)).toBe("3..3");
  expect(leader.node.status().applied).toBe(2n);
});

test("work that the loop reads or copies stays in the result, and does not come again", () => {
  const leader = soleVoter();
  const light = commit(leader, "a");
  const copy = { ...light };
  expect(leader.node.hasReady()).toBe(false);
  for (const { committedEntries, messages } of [copy, light]) {
    expect([range(committedEntries), typesOf(messages)]).toEqual(["2..2", ["MsgAppend"]]);
  }
});

test("a result that is read late has no entries beyond its commit index", () => {
  const leader = new TestNode(1n, { voters: [1n, 2n] }).forceLeader();
  leader.step(ack(leader, 2n, 1n));
  leader.settle();
  leader.propose("a");
  leader.propose("b");
  leader.step(ack(leader, 2n, 2n));
  const light = commit(leader);
  leader.step(ack(leader, 2n, 3n));
  expect([light.commitIndex, range(light.committedEntries)]).toEqual([2n, "2..2"]);
  expect(range(leader.node.ready().committedEntries)).toBe("3..3");
});

test("an earlier result takes no entries that follow those of a later one", () => {
  const leader = soleVoter(0);
  leader.propose("a");
  leader.propose("b");
  const ready = leader.node.ready();
  store(leader.storage, ready);
  const [earlier, later] = [leader.node.advance(ready), leader.node.advance(ready)];
  expect(range(later.committedEntries)).toBe("2..2");
  leader.node.advanceApply();
  expect(range(earlier.committedEntries)).toBe("");
});
