// How a leader handles storage errors. Compacted entries cause a snapshot, temporarily unavailable entries and snapshots are
// retried later, and any other error stops the node.

import { create } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import { SnapshotSchema } from "../../../../../src/gen/eraftpb_pb.js";
import {
  type GetEntriesContext,
  InvariantViolation,
  type MemoryStorage,
  type Message,
  MessageType,
  newConfState,
  newSnapshot,
  StorageError,
} from "../../../../../src/raft/core/index.js";
import { changeV1 } from "../../../../support/conf-changes.js";
import { ack, heartbeatResponse, ofType, rejection } from "../../../../support/peer-messages.js";
import { TestNode } from "../../../../support/test-node.js";

/** Node 1 leads in term 2, after five entries of term 1. Node 2 holds nothing and will reject the first append. */
function leaderOfEmptyPeer(): TestNode {
  const config = { maxSizePerMsg: 0 };
  const leader = new TestNode(1n, {
    voters: [1n, 2n, 3n],
    logTerms: [1n, 1n, 1n, 1n, 1n],
    commit: 5n,
    config,
  });
  leader.settle();
  leader.forceLeader();
  leader.takeMessages();
  return leader;
}

const EMPTY_PEER = (leader: TestNode): Message => rejection(leader, 2, 5n, 0n);

function receive(leader: TestNode, message: Message): Message[] {
  leader.step(message);
  return leader.takeMessages();
}

/** Calls `listener` whenever entries are read for a peer. */
function onRead(storage: MemoryStorage, listener: (context: GetEntriesContext) => void): void {
  const read = storage.entries.bind(storage);
  storage.entries = (low, high, maxBytes, context) => {
    if (context.purpose === "sendAppend") listener(context);
    return read(low, high, maxBytes, context);
  };
}

describe("reading entries for a peer", () => {
  test("falls back to a snapshot if they were just compacted", () => {
    const leader = leaderOfEmptyPeer();
    onRead(leader.storage, () => {
      throw new StorageError("compacted");
    });
    expect(ofType(receive(leader, EMPTY_PEER(leader)), MessageType.MsgSnapshot)).toMatchObject([{ to: 2n }]);
    expect(leader.progress(2).state).toBe("Snapshot");
  });

  test.each([
    new StorageError("unavailable"),
    new StorageError("snapshotOutOfDate"),
    new RangeError("a bug"),
  ])("rethrows any other error: $message", (failure) => {
    const leader = leaderOfEmptyPeer();
    onRead(leader.storage, () => {
      throw failure;
    });
    expect(() => leader.step(EMPTY_PEER(leader))).toThrow(failure);
  });

  test("is aggressive only after an acknowledgement, which may free a whole window", () => {
    const leader = leaderOfEmptyPeer();
    const reads: { aggressively: boolean }[] = [];
    onRead(leader.storage, (context) => {
      if (context.purpose === "sendAppend") reads.push({ aggressively: context.aggressively });
    });
    expect(receive(leader, EMPTY_PEER(leader))).toHaveLength(1);
    receive(leader, heartbeatResponse(leader, 2));
    leader.act((raw) => raw.applyConfChange(changeV1("l4")));
    expect(reads).toEqual([{ aggressively: false }, { aggressively: false }, { aggressively: false }]);
    reads.length = 0;
    receive(leader, ack(leader, 2, 1n));
    expect(reads).toContainEqual({ aggressively: true });
  });

  test("sends one message after a fetch for one message", () => {
    const leader = leaderOfEmptyPeer();
    leader.storage.triggerLogUnavailable(true);
    expect(receive(leader, EMPTY_PEER(leader))).toEqual([]);
    leader.storage.triggerLogUnavailable(false);
    const context = leader.storage.takeGetEntriesContext();
    if (context === undefined) throw new Error("the leader did not read from the storage");
    // In Replicate, only the context keeps the leader from sending more.
    leader.progress(2).becomeReplicate();
    leader.act((raw) => raw.onEntriesFetched(context));
    expect(leader.takeMessages().map(({ index, entries }) => [index, entries.length])).toEqual([[0n, 1]]);
  });

  test("gives up if fetched entries are compacted and the peer is inactive", () => {
    const leader = leaderOfEmptyPeer();
    receive(leader, EMPTY_PEER(leader));
    leader.storage.triggerLogUnavailable(true);
    receive(leader, ack(leader, 2, 1n));
    leader.storage.triggerLogUnavailable(false);
    leader.storage.compact(4n);
    leader.progress(2).recentActive = false;
    const context = { canAsync: true, purpose: "sendAppend", to: 2n, term: 2n, aggressively: true } as const;
    leader.act((raw) => raw.onEntriesFetched(context));
    expect(leader.takeMessages()).toEqual([]);
  });
});

describe("creating a snapshot for a peer", () => {
  test.each([new StorageError("compacted"), new StorageError("unavailable"), new RangeError("a bug")])(
    "rethrows a storage failure: $message",
    (failure) => {
      const leader = leaderOfEmptyPeer();
      leader.storage.compact(4n);
      leader.storage.snapshot = () => {
        throw failure;
      };
      expect(() => leader.step(EMPTY_PEER(leader))).toThrow(failure);
    },
  );

  test.each([
    { what: "at index 0", empty: newSnapshot(0n, 0n, newConfState()) },
    { what: "without metadata", empty: create(SnapshotSchema) },
  ])("throws on a snapshot $what, which would erase the peer's log", ({ empty }) => {
    const leader = leaderOfEmptyPeer();
    leader.storage.compact(4n);
    leader.storage.snapshot = () => empty;
    expect(() => leader.step(EMPTY_PEER(leader))).toThrow(InvariantViolation);
    expect(leader.progress(2).state).toBe("Probe");
  });
});
