// Committed entries are returned once, in order, and within the size budget. They must be durable locally unless the node may
// apply unpersisted entries.

import { describe, expect, test } from "vitest";
import {
  type Entry,
  type GetEntriesContext,
  InvariantViolation,
  MemoryStorage,
  MessageType,
  NO_LIMIT,
  newConfState,
  newHardState,
  newMessage,
  RawNode,
} from "../../../../src/raft/core/index.js";
import { entriesSize } from "../../../../src/raft/core/messages.js";
import { CheckedNode } from "../../../support/checked-node.js";
import { PLAIN, TestNode } from "../../../support/test-node.js";
import { appendOf, entriesOf, range, store } from "./support.js";

const START = { index: 0n, term: 0n };

/** Returns a follower with ten durable entries, committed up to `commit`, none of them delivered yet. */
function followerOf(limitBytes: number, commit = 10n): TestNode {
  const storage = new MemoryStorage();
  storage.setConfState(newConfState({ voters: [1n, 2n, 3n] }));
  storage.append(entriesOf(1n, 1n, 10n));
  storage.setHardState(newHardState(1n, 0n, commit));
  return new TestNode(1n, { storage, autoApply: false, config: { maxCommittedSizePerReady: limitBytes } });
}

const ONE_ENTRY = entriesSize(entriesOf(1n, 1n, 1n));

function takeCommitted(node: TestNode): string {
  const ready = node.node.ready();
  store(node.storage, ready);
  const light = node.act((raw) => raw.advanceAppend(ready));
  return range([...ready.committedEntries, ...light.committedEntries]);
}

describe("committed entries", () => {
  test("are returned in order, however far the state machine lags", () => {
    const leader = new TestNode(1n, { voters: [1n], autoApply: false }).forceLeader();
    leader.settle();
    let last = 1n;
    for (let round = 1n; round < 10n; round += 1n) {
      for (let count = 0n; count < round; count += 1n) leader.propose("hello world!");
      const ready = leader.node.ready();
      expect(range(ready.entries)).toBe(`${last + 1n}..${last + round}`);
      expect(ready.committedEntries).toEqual([]);
      store(leader.storage, ready);
      const light = leader.act((raw) => raw.advanceAppend(ready));
      expect(light.committedEntries).toEqual(ready.entries);
      expect(light.commitIndex).toBe(last + round);
      leader.act((raw) => raw.advanceApplyTo(last + 1n));
      expect(leader.node.hasReady()).toBe(false);
      last += round;
    }
  });

  test("are returned at least one at a time, and the rest when the limit is raised", () => {
    const node = new TestNode(1n, { voters: [1n, 2n, 3n], autoApply: false });
    node.step(appendOf(1n, START, entriesOf(1n, 1n, 8n), 8n));
    const ready = node.node.ready();
    expect(ready.committedEntries).toEqual([]);
    store(node.storage, ready);
    node.act((raw) => raw.setMaxCommittedSizePerReady(0));
    expect(range(node.act((raw) => raw.advanceAppend(ready)).committedEntries)).toBe("1..1");
    expect(node.node.hasReady()).toBe(false);

    node.act((raw) => raw.setMaxCommittedSizePerReady(NO_LIMIT));
    expect(node.node.hasReady()).toBe(true);
    expect(range(node.node.ready().committedEntries)).toBe("2..8");
    expect(node.node.hasReady()).toBe(false);
  });

  test("share one budget across Readys until they are applied", () => {
    const node = followerOf(4 * ONE_ENTRY);
    expect(takeCommitted(node)).toBe("1..4");
    expect(node.node.hasReady()).toBe(false);
    node.act((raw) => raw.advanceApplyTo(1n));
    // The first four count together until all of them are applied.
    expect(node.node.hasReady()).toBe(false);
    node.act((raw) => raw.advanceApplyTo(4n));
    expect(takeCommitted(node)).toBe("5..8");
    node.act((raw) => raw.advanceApply());
    expect(takeCommitted(node)).toBe("9..10");
    node.act((raw) => raw.advanceApply());
    expect(node.node.hasReady()).toBe(false);
  });

  test("fill only the remaining budget while others are being applied", () => {
    const node = followerOf(4 * ONE_ENTRY, 3n);
    expect(takeCommitted(node)).toBe("1..3");
    node.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 1n, commit: 10n }));
    expect(takeCommitted(node)).toBe("4..4");
    expect(node.node.hasReady()).toBe(false);
  });

  test("are all returned after a restart on a storage that ignores the size limit", () => {
    class Generous extends MemoryStorage {
      override entries(
        low: bigint,
        high: bigint,
        _max: number,
        context: GetEntriesContext,
      ): readonly Entry[] {
        return super.entries(low, high, NO_LIMIT, context);
      }
    }
    const storage = new Generous();
    storage.setConfState(newConfState({ voters: [1n, 2n, 3n] }));
    storage.append(entriesOf(1n, 1n, 11n));
    storage.setHardState(newHardState(1n, 0n, 10n));
    const limit = entriesSize(entriesOf(1n, 1n, 10n)) - 1;
    const config = { ...PLAIN, id: 1n, randomInt: (min: number) => min, maxCommittedSizePerReady: limit };
    const node = new CheckedNode(config, storage);
    const returned: bigint[] = [];
    for (let round = 0; round < 4; round += 1) {
      const ready = node.ready();
      const light = node.advance(ready);
      returned.push(...[...ready.committedEntries, ...light.committedEntries].map(({ index }) => index));
      node.advanceApply();
      node.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 1n, commit: 11n }));
    }
    expect(returned).toEqual([1n, 2n, 3n, 4n, 5n, 6n, 7n, 8n, 9n, 10n, 11n]);
  });
});

describe("the applied index", () => {
  test("never moves back or past the commit index", () => {
    const node = followerOf(NO_LIMIT);
    takeCommitted(node);
    node.act((raw) => raw.advanceApplyTo(5n));
    expect(() => node.node.advanceApplyTo(4n)).toThrow(InvariantViolation);
    expect(() => node.node.advanceApplyTo(11n)).toThrow(InvariantViolation);
    expect(node.node.status().applied).toBe(5n);
  });

  test("after advance() excludes the entries of the returned LightReady", () => {
    const node = new TestNode(1n, { voters: [1n, 2n], autoApply: false });
    node.step(appendOf(1n, START, entriesOf(1n, 1n, 3n), 3n));
    const ready = node.node.ready();
    store(node.storage, ready);
    const light = node.act((raw) => raw.advance(ready));
    expect(range(light.committedEntries)).toBe("1..3");
    expect(node.raft.log.applied).toBe(0n);
    node.act((raw) => raw.advance(raw.ready()));
    expect(node.raft.log.applied, "returned when the first Ready is advanced").toBe(3n);
  });
});

describe("applying unpersisted entries", () => {
  /** A leader whose entries 2 to 11 are committed by the others and not on its disk. */
  function leaderAheadOfItsDisk(
    limit: number,
    setting: "configured" | "set before" | "set while leading",
  ): TestNode {
    const config = setting === "configured" ? { maxApplyUnpersistedLogLimit: limit } : {};
    const leader = new TestNode(1n, { voters: [1n, 2n, 3n], autoApply: false, config });
    if (setting === "set before") leader.act((raw) => raw.setMaxApplyUnpersistedLogLimit(limit));
    leader.forceLeader();
    leader.settle();
    if (setting === "set while leading") leader.act((raw) => raw.setMaxApplyUnpersistedLogLimit(limit));
    for (let count = 0; count < 10; count += 1) leader.propose("x");
    const ready = leader.node.ready();
    store(leader.storage, ready);
    leader.act((raw) => raw.advanceAppendAsync(ready));
    for (const from of [2n, 3n]) {
      leader.step(newMessage(MessageType.MsgAppendResponse, 1n, { from, term: 1n, index: 11n }));
    }
    expect(leader.raft.log).toMatchObject({ committed: 11n, persisted: 1n });
    return leader;
  }

  test.each([
    { limit: 0, expected: "1..1" },
    { limit: 3, expected: "1..4" },
    { limit: 100, expected: "1..11" },
    { limit: NO_LIMIT, expected: "1..11" },
  ])("a limit of $limit returns $expected", ({ limit, expected }) => {
    const leader = leaderAheadOfItsDisk(limit, "set while leading");
    expect(range(leader.node.ready().committedEntries)).toBe(expected);
  });

  test("never happens on a follower", () => {
    const storage = new MemoryStorage();
    storage.setConfState(newConfState({ voters: [1n, 2n, 3n] }));
    const follower = new TestNode(1n, { storage, autoApply: false });
    follower.act((raw) => raw.setMaxApplyUnpersistedLogLimit(100));
    follower.step(appendOf(1n, START, entriesOf(1n, 1n, 3n), 3n));
    expect(follower.raft.log.committed).toBe(3n);
    const ready = follower.node.ready();
    store(storage, ready);
    follower.act((raw) => raw.advanceAppendAsync(ready));
    expect(ready.committedEntries).toEqual([]);
    expect(follower.node.hasReady(), "before they are persisted").toBe(false);
  });

  test("a limit set on a follower applies once it leads", () => {
    const leader = leaderAheadOfItsDisk(3, "set before");
    expect(range(leader.node.ready().committedEntries)).toBe("1..4");
  });
});

describe("a leader on a MemoryStorage that has unreported entries whenever a follower needs a snapshot", () => {
  /** Each round reports the previous Ready, and applies `share` of the next one. Returns the snapshots as [index, state]. */
  function snapshotsSent(share: number, reportsAll: boolean): bigint[][] {
    const storage = MemoryStorage.withConfState({ voters: [1n], learners: [2n] });
    const node = new RawNode({ id: 1n, applied: 1n, randomInt: (min) => min }, storage);
    const backlog: Entry[] = [];
    const sent: bigint[][] = [];
    let applied = 1n;
    const apply = (count: number): void => {
      applied = backlog.splice(0, count).at(-1)?.index ?? applied;
      storage.setSnapshotData(Uint8Array.of(Number(applied)));
    };
    node.campaign();
    for (let round = 0; round < 20; round += 1) {
      if (reportsAll) apply(backlog.length);
      node.advanceApplyTo(applied);
      for (let count = 0; count < 4; count += 1) node.propose(new Uint8Array(), Uint8Array.of(1));
      const ready = node.ready();
      store(storage, ready);
      node.advanceAppendAsync(ready);
      node.onPersistReady(ready.number);
      backlog.push(...ready.committedEntries);
      apply(Math.floor(share * backlog.length));
      for (const { snapshot } of ready.messages)
        if (snapshot) sent.push([snapshot.metadata?.index ?? 0n, BigInt(snapshot.data[0] ?? 0)]);
      if (round === 10) storage.compact(5n);
      if (round >= 10) node.step(newMessage(MessageType.MsgHeartbeatResponse, 1n, { from: 2n, term: 2n }));
    }
    return sent;
  }

  test.each([0, 0.5, 1])(
    "sends the state that it last reported, if it has applied %d of the rest",
    (share) => {
      expect(snapshotsSent(share, true)).toEqual([[34n, 34n]]);
    },
  );

  test("sends none if it has never caught up since the compacted entries", () => {
    expect(snapshotsSent(0.5, false)).toEqual([]);
  });
});
