// A call that throws must leave the node and its storage exactly as they were. See test/support/state-image.ts for what is
// compared.

import { fromBinary } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import { ConfChangeSchema } from "../../../src/gen/eraftpb_pb.js";
import {
  ConfChangeError,
  ConfChangeTransition,
  ConfigInvalid,
  InvariantViolation,
  MemoryStorage,
  MessageType,
  newConfState,
  newMessage,
  newSnapshot,
  type RawNode,
  StorageError,
} from "../../../src/raft/core/index.js";
import { change, changeV1, leaveJoint } from "../../support/conf-changes.js";
import { entriesAt } from "../../support/entries.js";
import { ack, heartbeatResponse } from "../../support/peer-messages.js";
import { imageOf, stateImage } from "../../support/state-image.js";
import { snapshotOf, TestNode } from "../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];
const { Explicit } = ConfChangeTransition;

function leader(): TestNode {
  const node = new TestNode(1n, { voters: VOTERS, learners: [4n] }).forceLeader();
  node.takeMessages();
  node.step(ack(node, 2, 1n));
  node.propose("in flight");
  node.tick(3);
  node.takeMessages();
  return node;
}

function jointLeader(): TestNode {
  const node = leader();
  node.act((raw) => raw.applyConfChange(change("v5 r2", Explicit)));
  node.takeMessages();
  return node;
}

/** Returns the error that the call throws, and checks that the node is unchanged. */
function refusal(node: TestNode, call: (raw: RawNode) => unknown): unknown {
  const before = stateImage(node.node);
  try {
    node.act(call);
  } catch (error) {
    expect(stateImage(node.node)).toBe(before);
    return error;
  }
  throw new Error("the call did not throw");
}

describe("a membership change that cannot be applied", () => {
  test.each([
    { message: "can't apply simple config change in joint config", node: jointLeader, to: change("v6") },
    { message: "config is already joint", node: jointLeader, to: change("v6", Explicit) },
    { message: "can't leave a non-joint config", node: leader, to: leaveJoint() },
    { message: "removed all voters", node: leader, to: change("r1 r2 r3") },
    { message: "unknown type 9", node: leader, to: unknownType() },
    { message: "unknown transition 99", node: leader, to: { ...change("v6"), transition: 99 } },
  ])('changes nothing and throws "$message"', ({ message, node, to }) => {
    const error = refusal(node(), (raw) => raw.applyConfChange(to));
    expect(error).toBeInstanceOf(ConfChangeError);
    expect(String(error)).toContain(message);
  });

  test("changes nothing and throws on a joint change without voters", () => {
    const blank = new TestNode(1n, { storage: new MemoryStorage() });
    const error = refusal(blank, (raw) => raw.applyConfChange(change("v1 v2")));
    expect(String(error)).toContain("can't make a zero-voter config joint");
  });
});

describe("a membership change that cannot be proposed or decoded", () => {
  test.each([
    { what: "an id that is not a uint64", to: { ...changeV1("v5"), nodeId: -1n } },
    { what: "an unknown type", to: unknownType() },
    { what: "an unknown transition", to: { ...change("v5"), transition: 99 } },
  ])("$what throws and changes nothing", ({ to }) => {
    const error = refusal(leader(), (raw) => raw.proposeConfChange(new Uint8Array(), to));
    expect(error).toBeInstanceOf(ConfChangeError);
  });
});

function unknownType() {
  // Decoded from the wire, where enums are open.
  return fromBinary(ConfChangeSchema, new Uint8Array([16, 9, 24, 5]));
}

describe("storage errors", () => {
  test("repeated logTemporarilyUnavailable errors leave the node unchanged", () => {
    const node = leader();
    node.storage.triggerLogUnavailable(true);
    node.act((raw) => raw.reportUnreachable(2n));
    const fetch = (): void => {
      node.act((raw) => raw.step(heartbeatResponse(node, 2)));
      const context = node.storage.takeGetEntriesContext();
      expect(context).toMatchObject({ purpose: "sendAppend", to: 2n });
      if (context !== undefined) node.act((raw) => raw.onEntriesFetched(context));
      node.storage.takeGetEntriesContext();
    };
    fetch();
    const before = stateImage(node.node);
    fetch();
    expect(stateImage(node.node)).toBe(before);
  });

  test("repeated snapshotTemporarilyUnavailable errors leave the node unchanged", () => {
    class WithoutSnapshot extends MemoryStorage {
      override snapshot(): never {
        throw new StorageError("snapshotTemporarilyUnavailable");
      }
    }
    const storage = new WithoutSnapshot();
    storage.applySnapshot(snapshotOf(5n, 1n, VOTERS));
    const node = new TestNode(1n, { storage }).forceLeader();
    node.takeMessages();
    node.step(ack(node, 2, 5n, { reject: true }));
    const before = stateImage(node.node);
    node.act((raw) => raw.step(heartbeatResponse(node, 2)));
    expect(stateImage(node.node)).toBe(before);
    expect(node.takeMessages()).toEqual([]);
  });

  test.each([
    { code: "snapshotOutOfDate", call: (own: MemoryStorage) => own.applySnapshot(snapshotOf(1n, 1n, [1n])) },
    { code: "snapshotTemporarilyUnavailable", call: (own: MemoryStorage) => own.snapshot(9n, 2n) },
    { code: "unavailable", call: (own: MemoryStorage) => own.compact(9n) },
    { code: undefined, call: (own: MemoryStorage) => own.append(entriesAt(9n, 1n)) },
    { code: undefined, call: (own: MemoryStorage) => own.append(entriesAt(2n, 1n)) },
  ])("a failed call leaves MemoryStorage unchanged (code: $code)", ({ code, call }) => {
    const storage = new MemoryStorage();
    storage.append(entriesAt(1n, 1n, 1n, 1n, 1n));
    storage.compact(2n);
    const before = imageOf(storage);
    let thrown: unknown;
    try {
      call(storage);
    } catch (error) {
      thrown = error;
    }
    expect(thrown).toBeInstanceOf(code === undefined ? InvariantViolation : StorageError);
    expect(codeOf(thrown)).toBe(code);
    expect(imageOf(storage)).toBe(before);
  });
});

function codeOf(error: unknown): string | undefined {
  return error instanceof StorageError ? error.code : undefined;
}

describe("invalid calls", () => {
  test.each<{
    what: string;
    call: (raw: RawNode) => unknown;
    type: typeof ConfigInvalid | typeof InvariantViolation;
  }>([
    { what: "a negative window", call: (raw) => raw.adjustMaxInflightMsgs(2n, -1), type: ConfigInvalid },
    {
      what: "an invalid commit group",
      call: (raw) =>
        raw.assignCommitGroups([
          { id: 2n, groupId: 7n },
          { id: 3n, groupId: 0n },
        ]),
      type: ConfigInvalid,
    },
    {
      what: "an applied index beyond the commit index",
      call: (raw) => raw.advanceApplyTo(9n),
      type: InvariantViolation,
    },
    { what: "a decreasing applied index", call: (raw) => raw.advanceApplyTo(0n), type: InvariantViolation },
    {
      what: "entries fetched for a read that could not wait",
      call: (raw) => raw.onEntriesFetched({ canAsync: false, purpose: "ready" }),
      type: InvariantViolation,
    },
  ])("$what throws and changes nothing", ({ call, type }) => {
    expect(refusal(leader(), call)).toBeInstanceOf(type);
  });

  test("a heartbeat that commits beyond the log throws and changes nothing", () => {
    const node = new TestNode(1n, { voters: VOTERS, logTerms: [1n, 1n], commit: 2n, term: 2n });
    node.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 2n }));
    const beyond = newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 2n, commit: 9n });
    const error = refusal(node, (raw) => raw.step(beyond));
    expect(error).toBeInstanceOf(InvariantViolation);
  });

  test("the constructor throws on an inconsistent storage and leaves it unchanged", () => {
    const storage = new MemoryStorage();
    storage.applySnapshot(newSnapshot(5n, 1n, newConfState({ voters: [1n, 1n] })));
    const before = imageOf(storage);
    expect(() => new TestNode(1n, { storage })).toThrow(ConfChangeError);
    expect(imageOf(storage)).toBe(before);
  });
});
