// Calls that TypeScript would not compile. Each has the effect of the typed call, or throws and changes nothing.

import { runInNewContext } from "node:vm";
import { create, toBinary } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import {
  ConfChangeType,
  ConfChangeV2Schema,
  decodeConfChange,
  EntryType,
  MemoryStorage,
  MessageType,
  newConfState,
  newHardState,
  newMessage,
  newNormalEntry,
  RawNode,
} from "../../../src/raft/core/index.js";
import { change, changeV1 } from "../../support/conf-changes.js";
import { ack } from "../../support/peer-messages.js";
import { stateImage } from "../../support/state-image.js";
import { bytes, snapshotOf, TestNode } from "../../support/test-node.js";

const NONE = bytes("");
const AB = bytes("ab");
const { AddLearnerNode, RemoveNode } = ConfChangeType;
const HEARTBEAT = newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 5n });
const LEARNER = create(ConfChangeV2Schema, { changes: [{ changeType: AddLearnerNode, nodeId: 4n }] });

/** Returns the leader of term 1, which has applied entry 1 and stored entry 2. */
function leader(): TestNode {
  const node = new TestNode(1n, { voters: [1n, 2n, 3n] }).forceLeader();
  node.settle();
  node.step(ack(node, 2, 1n));
  node.propose("in flight");
  node.settle();
  return node;
}

type Method = keyof RawNode | keyof MemoryStorage;

function call({ node, storage }: TestNode, method: Method, inputs: readonly unknown[]): unknown {
  const target = method in node ? node : storage;
  return Reflect.apply(Reflect.get(target, method), target, inputs);
}

test.each<[Method, string, unknown[], unknown[]]>([
  ["propose", "an ArrayBuffer", ["", AB.buffer], [NONE, AB]],
  ["propose", "arrays of bytes", [[], [97, 98]], [NONE, AB]],
  ["propose", "bytes of another realm", [NONE, runInNewContext("Uint8Array.of(97, 98)")], [NONE, AB]],
  ["proposeConfChange", "raft-rs's changeType", [NONE, LEARNER], [NONE, change("l4")]],
  [
    "applyConfChange",
    "a plain object",
    [{ changes: [{ changeType: AddLearnerNode, nodeId: 4 }] }],
    [change("l4")],
  ],
  [
    "step",
    "numbers and an empty context from JSON",
    [{ ...HEARTBEAT, from: 2, term: "5", context: {} }],
    [HEARTBEAT],
  ],
  [
    "proposeConfChange",
    "a plain single change",
    [NONE, { type: AddLearnerNode, nodeId: 4 }],
    [NONE, changeV1("l4")],
  ],
  ["transferLeader", "a number", [2], [2n]],
  ["setPriority", "a number", [-2], [-2n]],
  ["assignCommitGroups", "numbers", [[{ id: 2, groupId: 1 }]], [[{ id: 2n, groupId: 1n }]]],
  ["setConfState", "numbers", [{ voters: [1, 2] }], [newConfState({ voters: [1n, 2n] })]],
  ["compact", "a number", [1], [1n]],
])("%s works with %s", (method, _, loose, typed) => {
  const [first, second] = [leader(), leader()];
  expect(call(first, method, loose)).toEqual(call(second, method, typed));
  expect(stateImage(first.node)).toBe(stateImage(second.node));
});

describe("a refused call changes nothing", () => {
  const node = leader();
  const before = stateImage(node.node);

  test.each<[Method, string, ...unknown[]]>([
    ["propose", "data must be a Uint8Array", NONE, "text"],
    ["propose", "got undefined", AB],
    [
      "proposeBatch",
      "data must be a Uint8Array",
      [
        { context: NONE, data: AB },
        { context: NONE, data: [256] },
      ],
    ],
    ["readIndex", "context must be a Uint8Array", "id"],
    ["proposeConfChange", "has no changeType", NONE, { changes: [{ nodeId: 4n }] }],
    [
      "proposeConfChange",
      "differ",
      NONE,
      { changes: [{ type: RemoveNode, changeType: AddLearnerNode, nodeId: 4n }] },
    ],
    ["applyConfChange", "nodeId must be a bigint", newNormalEntry(1n, 2n)],
    ["step", "msgType must be a MessageType", AB],
    ["step", "context must be a Uint8Array", { ...HEARTBEAT, context: { 0: 1 } }],
    ["step", "cannot commit 9", { ...HEARTBEAT, commit: 9n }],
    ["restore", "snapshot.data must be a Uint8Array", { ...snapshotOf(9n, 9n, [1n]), data: "state" }],
    ["advance", "the number of a Ready", { committedEntries: [] }],
    ["onPersistReady", "there is no Ready 99", 99],
    ["advanceApplyTo", "index must be a bigint"],
    ["reportSnapshot", "status must be", 2n, "lost"],
    ["reportUnreachable", "id must be 0 to", -1],
    ["reportLeaderUnreachable", "successors must be an array", 2n],
    ["distrustLog", "another node", 5n, 1n],
    ["setMaxCommittedSizePerReady", "must be at least 0", Number.NaN],
    ["append", "cannot follow (index 2", [newNormalEntry(1n, 2n), newNormalEntry(1n, 4n)]],
    ["append", "cannot follow (index 2, term 1)", [newNormalEntry(0n, 3n)]],
    ["append", "would replace a committed one", [newNormalEntry(2n, 1n)]],
    ["setHardState", "would go back", newHardState(1n, 2n, 1n)],
    ["setSnapshotData", "data must be a Uint8Array", "state"],
    ["applySnapshot", "snapshot.metadata must be an object", { data: NONE }],
    ["compact", "drops the entry itself", 2n],
  ])("%s: %s", (method, message, ...inputs) => {
    expect(() => call(node, method, inputs)).toThrow(message);
    expect(stateImage(node.node)).toBe(before);
  });

  test("a call about a node that is not a member reports that", () => {
    expect(node.node.restore(snapshotOf(9n, 9n, [2n]))).toBe(false);
    expect(node.node.adjustMaxInflightMsgs(9n, 1)).toBe(false);
    expect(node.node.assignCommitGroups([{ id: 9n, groupId: 1n }])).toEqual([9n]);
    expect(stateImage(node.node)).toBe(before);
  });
});

test("changeType in a log entry is ignored, as older versions ignore it", () => {
  expect(decodeConfChange(EntryType.EntryConfChangeV2, toBinary(ConfChangeV2Schema, LEARNER))).toEqual(
    change("v4"),
  );
});

test("a Ready may be stored right after advanceAppendAsync", () => {
  const { node, storage } = leader();
  node.propose(NONE, AB);
  const ready = node.ready();
  node.advanceAppendAsync(ready);
  storage.append(ready.entries);
  expect(node.hasReady()).toBe(false);
});

describe("the configuration", () => {
  function elect(config: object): string {
    const storage = MemoryStorage.withConfState({ voters: [1n] });
    const node = new RawNode({ id: 1n, randomInt: (min) => min, ...config }, storage);
    node.campaign();
    node.advanceAppend(node.ready());
    return node.status().softState.raftState;
  }

  test.each([
    { id: 1, applied: 1, priority: 1 },
    { trace: null, tag: "own" },
  ])("%o works", (config) => {
    expect(elect(config)).toBe("leader");
  });

  test.each([
    ["id must be a bigint", { id: undefined }],
    ["must return a number", { randomInt: () => {} }],
    ["call it electionTick", Object.fromEntries([["election_tick", 30]])],
    ["readOnlyOption must be", { readOnlyOption: "LeaseBased" }],
    ["the log has lost entries", { applied: 9n }],
  ])("is refused: %s", (message, config) => {
    expect(() => elect(config)).toThrow(message);
  });
});
