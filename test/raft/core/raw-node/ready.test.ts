// Checks a Ready field by field. The storage is in memory and is written only by the test.

import { describe, expect, test } from "vitest";
import {
  MemoryStorage,
  MessageType,
  newConfState,
  newHardState,
  newMessage,
  newSnapshot,
  type Ready,
} from "../../../../src/raft/core/index.js";
import { changeV1 } from "../../../support/conf-changes.js";
import { snapshotOf, TestNode } from "../../../support/test-node.js";
import { appendOf, entriesOf, range, store, typesOf } from "./support.js";

/** The Ready of a node that has nothing to do. */
const NOTHING = {
  softState: undefined,
  hardState: undefined,
  readStates: [],
  entries: [],
  snapshot: undefined,
  committedEntries: [],
  messages: [],
  persistedMessages: [],
  mustSync: false,
} satisfies Omit<Ready, "number">;

const QUIET_LIGHT = { commitIndex: undefined, committedEntries: [], messages: [] };

/** Stores and advances a Ready, and returns the resulting LightReady. */
function storeAndAdvance(node: TestNode, ready: Ready) {
  store(node.storage, ready);
  return node.act((raw) => raw.advance(ready));
}

function singleton(): TestNode {
  return new TestNode(1n, { storage: MemoryStorage.withConfState({ voters: [1n] }) });
}

describe("a single voter", () => {
  test("produces the expected Readys from startup to its first committed command", () => {
    const node = singleton();
    expect(node.node.hasReady()).toBe(false);
    const first = node.node.ready();
    expect(first).toEqual({ ...NOTHING, number: 1 });
    expect(storeAndAdvance(node, first)).toEqual(QUIET_LIGHT);

    // Upstream's single voter leads at once. Here its own vote counts only once it is durable.
    node.act((raw) => raw.campaign());
    const vote = node.node.ready();
    expect(vote).toEqual({
      ...NOTHING,
      number: 2,
      softState: { leaderId: 0n, raftState: "candidate" },
      hardState: newHardState(2n, 1n, 1n),
      mustSync: true,
    });
    expect(storeAndAdvance(node, vote)).toEqual(QUIET_LIGHT);

    const [election] = entriesOf(2n, 2n, 2n).map((entry) => ({ ...entry, data: new Uint8Array() }));
    const elected = node.node.ready();
    expect(elected).toEqual({
      ...NOTHING,
      number: 3,
      softState: { leaderId: 1n, raftState: "leader" },
      entries: [election],
      mustSync: true,
    });
    expect(storeAndAdvance(node, elected)).toEqual({
      ...QUIET_LIGHT,
      commitIndex: 2n,
      committedEntries: [election],
    });
    expect(node.node.hasReady()).toBe(false);

    node.propose("3");
    const command = entriesOf(2n, 3n, 3n);
    const proposed = node.node.ready();
    expect(proposed).toEqual({
      ...NOTHING,
      number: 4,
      // This is the commit index that the previous LightReady reported.
      hardState: newHardState(2n, 1n, 2n),
      entries: command,
      mustSync: true,
    });
    expect(storeAndAdvance(node, proposed)).toEqual({
      ...QUIET_LIGHT,
      commitIndex: 3n,
      committedEntries: command,
    });
    expect(node.node.hasReady()).toBe(false);
  });
});

describe("a node that restarts", () => {
  test("gets its unapplied committed entries, and nothing to store", () => {
    const storage = new MemoryStorage();
    storage.setConfState(newConfState({ voters: [1n, 2n] }));
    storage.append(entriesOf(1n, 1n, 2n));
    storage.setHardState(newHardState(1n, 0n, 1n));
    const node = new TestNode(1n, { storage });
    const ready = node.node.ready();
    expect(ready).toEqual({ ...NOTHING, number: 1, committedEntries: entriesOf(1n, 1n, 1n) });
    expect(storeAndAdvance(node, ready)).toEqual(QUIET_LIGHT);
    expect(node.node.hasReady()).toBe(false);
  });

  test("resumes after the snapshot at the start of its log", () => {
    const storage = new MemoryStorage();
    storage.applySnapshot(snapshotOf(2n, 1n, [1n, 2n]));
    storage.append(entriesOf(1n, 3n, 3n));
    storage.setHardState(newHardState(1n, 0n, 3n));
    const node = new TestNode(1n, { storage });
    const ready = node.node.ready();
    expect(ready).toEqual({ ...NOTHING, number: 1, committedEntries: entriesOf(1n, 3n, 3n) });
    storeAndAdvance(node, ready);
    expect(node.node.hasReady()).toBe(false);
  });

  test("gets no entries up to config.applied", () => {
    const storage = new MemoryStorage();
    storage.setConfState(newConfState({ voters: [1n, 2n] }));
    storage.append(entriesOf(1n, 1n, 5n));
    storage.setHardState(newHardState(1n, 0n, 4n));
    const node = new TestNode(1n, { storage, config: { applied: 3n } });
    expect(range(node.node.ready().committedEntries)).toBe("4..4");
  });

  test("with its state machine ahead of its log stores missing entries without reapplying", () => {
    const storage = new MemoryStorage();
    storage.setConfState(newConfState({ voters: [1n, 2n, 3n] }));
    storage.append(entriesOf(1n, 1n, 8n));
    storage.setHardState(newHardState(1n, 0n, 8n));
    const node = new TestNode(1n, { storage, autoApply: false, config: { applied: 10n } });
    node.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 2n, commit: 8n }));
    expect(storeAndAdvance(node, node.node.ready())).toEqual(QUIET_LIGHT);

    node.step(appendOf(2n, { index: 8n, term: 1n }, entriesOf(1n, 9n, 12n), 12n));
    const ready = node.node.ready();
    expect(range(ready.entries)).toBe("9..12");
    expect(range(storeAndAdvance(node, ready).committedEntries)).toBe("11..12");
    node.act((raw) => raw.advanceApply());
    expect(node.node.status().applied).toBe(12n);
  });

  test("with its state machine ahead of its log reapplies entries after an older snapshot", () => {
    const storage = new MemoryStorage();
    storage.setConfState(newConfState({ voters: [1n, 2n, 3n] }));
    storage.append(entriesOf(1n, 1n, 5n));
    storage.setHardState(newHardState(1n, 0n, 5n));
    const node = new TestNode(1n, { storage, autoApply: false, config: { applied: 10n } });
    const snapshot = newSnapshot(8n, 1n, newConfState({ voters: [1n, 2n, 3n] }));
    node.step(newMessage(MessageType.MsgSnapshot, 1n, { from: 2n, term: 2n, snapshot }));
    node.step(appendOf(2n, { index: 8n, term: 1n }, entriesOf(1n, 9n, 10n), 10n));
    const ready = node.node.ready();
    expect(ready).toMatchObject({ snapshot, committedEntries: [] });
    // No later entry is returned until the snapshot is applied.
    store(node.storage, ready);
    expect(node.act((raw) => raw.advanceAppend(ready)).committedEntries).toEqual([]);
    node.act((raw) => raw.advanceApplyTo(8n));
    expect(range(node.node.ready().committedEntries)).toBe("9..10");
  });
});

test("storing a second membership change also stores the commit of the first", () => {
  // The membership and the state machine are rebuilt from the log, and no LightReady's commit index is stored.
  const storage = MemoryStorage.withConfState({ voters: [1n] });
  const node = new TestNode(1n, { storage });
  const work = () => {
    while (node.node.hasReady()) storeAndAdvance(node, node.node.ready());
  };
  node.act((raw) => raw.campaign());
  work();
  node.proposeConfChange(changeV1("v2"));
  expect(storeAndAdvance(node, node.node.ready())).toMatchObject({ commitIndex: 3n });
  node.act((raw) => raw.applyConfChange(changeV1("v2")));
  node.act((raw) => raw.advanceApply());
  work();
  expect(storage.initialState().hardState.commit, "it needs no write of its own").toBeLessThan(3n);

  node.proposeConfChange(changeV1("v3"));
  storeAndAdvance(node, node.node.ready());
  expect(storage.initialState().hardState.commit).toBe(3n);
  const restarted = new TestNode(1n, { storage });
  // The node would win alone, while 2 and 3 may have elected another leader.
  expect(restarted.act((raw) => raw.campaign())).toEqual({ accepted: false, reason: "pendingConfChange" });
});

describe("mustSync", () => {
  const VOTERS = [1n, 2n, 3n];
  const fromLeader = (fields: object) =>
    newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 2n, ...fields });

  test.each([
    { what: "a later term", message: fromLeader({ term: 3n }), mustSync: true },
    {
      what: "a vote",
      message: newMessage(MessageType.MsgRequestVote, 1n, { from: 3n, term: 2n, index: 9n, logTerm: 9n }),
      mustSync: true,
    },
    {
      what: "entries",
      message: appendOf(2n, { index: 2n, term: 2n }, entriesOf(2n, 3n, 3n), 0n),
      mustSync: true,
    },
    {
      what: "a snapshot",
      message: newMessage(MessageType.MsgSnapshot, 1n, {
        from: 2n,
        term: 2n,
        snapshot: snapshotOf(9n, 2n, VOTERS),
      }),
      mustSync: true,
    },
    { what: "only a commit index", message: fromLeader({ commit: 1n }), mustSync: false },
    { what: "only a response", message: fromLeader({}), mustSync: false },
  ])("is $mustSync for a Ready with $what", ({ message, mustSync }) => {
    const node = new TestNode(1n, { voters: VOTERS, logTerms: [1n, 2n], term: 2n });
    node.step(message);
    expect(node.node.ready().mustSync).toBe(mustSync);
  });
});

describe("a follower's Ready", () => {
  /** Node 1 of two, bootstrapped at (1, 1). */
  function follower(): TestNode {
    return new TestNode(1n, { storage: MemoryStorage.withConfState({ voters: [1n, 2n] }), autoApply: false });
  }

  test("withholds committed entries until its snapshot is applied", () => {
    const node = follower();
    const early = entriesOf(2n, 2n, 19n);
    node.step(appendOf(2n, { index: 1n, term: 1n }, early, 5n));
    const first = node.node.ready();
    expect(first).toEqual({
      ...NOTHING,
      number: 1,
      softState: { leaderId: 2n, raftState: "follower" },
      hardState: newHardState(2n, 0n, 5n),
      entries: early,
      persistedMessages: first.persistedMessages,
      mustSync: true,
    });
    expect(typesOf(first.persistedMessages)).toEqual(["MsgAppendResponse"]);
    expect(storeAndAdvance(node, first)).toEqual({ ...QUIET_LIGHT, committedEntries: early.slice(0, 4) });
    node.act((raw) => raw.advanceApply());

    const snapshot = newSnapshot(10n, 3n, newConfState({ voters: [1n, 2n] }));
    const late = entriesOf(3n, 11n, 13n);
    node.step(newMessage(MessageType.MsgSnapshot, 1n, { from: 2n, term: 3n, snapshot }));
    node.step(appendOf(3n, { index: 10n, term: 3n }, late, 12n));
    const second = node.node.ready();
    expect(second).toEqual({
      ...NOTHING,
      number: 2,
      hardState: newHardState(3n, 0n, 12n),
      snapshot,
      entries: late,
      persistedMessages: second.persistedMessages,
      mustSync: true,
    });
    expect(typesOf(second.persistedMessages)).toEqual(["MsgAppendResponse", "MsgAppendResponse"]);
    store(node.storage, second);
    // Upstream returns committed entries here, while the snapshot is still being applied.
    expect(node.act((raw) => raw.advanceAppend(second))).toEqual(QUIET_LIGHT);
    expect(node.node.hasReady()).toBe(false);
    node.act((raw) => raw.advanceApplyTo(10n));
    expect(node.node.ready().committedEntries).toEqual(late.slice(0, 2));
  });

  test("repeats a snapshot until the Ready is advanced", () => {
    const node = follower();
    const snapshot = newSnapshot(10n, 3n, newConfState({ voters: [1n, 2n] }));
    node.step(newMessage(MessageType.MsgSnapshot, 1n, { from: 2n, term: 3n, snapshot }));
    expect(node.node.ready().snapshot).toEqual(snapshot);
    expect(node.node.hasReady()).toBe(true);
    const again = node.node.ready();
    expect(again.snapshot).toEqual(snapshot);
    expect(storeAndAdvance(node, again)).toEqual(QUIET_LIGHT);
    expect(node.node.hasReady()).toBe(false);
  });

  test("lists as committed only the durable entries of an overwritten log", () => {
    const storage = MemoryStorage.withConfState({ voters: [1n, 2n, 3n] });
    const node = new TestNode(1n, { storage, autoApply: false });
    const old = entriesOf(2n, 2n, 4n);
    node.step(appendOf(2n, { index: 1n, term: 1n }, old, 1n));
    expect(storeAndAdvance(node, node.node.ready())).toEqual(QUIET_LIGHT);

    const overwriting = entriesOf(3n, 4n, 6n);
    node.step(appendOf(3n, { index: 3n, term: 2n }, overwriting, 5n));
    const ready = node.node.ready();
    expect(ready).toMatchObject({ hardState: newHardState(3n, 0n, 5n), entries: overwriting });
    expect(ready.committedEntries).toEqual(old.slice(0, 2));
    expect(storeAndAdvance(node, ready)).toEqual({
      ...QUIET_LIGHT,
      committedEntries: overwriting.slice(0, 2),
    });
  });
});

describe("a Ready", () => {
  test("contains each update once", () => {
    const node = new TestNode(1n, { voters: [1n, 2n], logTerms: [1n], term: 1n });
    node.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 2n, commit: 1n }));
    expect(node.node.ready()).toMatchObject({ hardState: newHardState(2n, 0n, 1n), messages: [{ to: 2n }] });
    expect(node.node.hasReady()).toBe(false);
    expect(node.node.ready()).toEqual({ ...NOTHING, number: 2 });
  });

  test("can be advanced twice without effect", () => {
    const node = new TestNode(1n, { voters: [1n] });
    node.act((raw) => raw.campaign());
    const ready = node.node.ready();
    store(node.storage, ready);
    node.act((raw) => raw.advanceAppend(ready));
    const { entries } = node.raft.log.unstable;
    expect(node.act((raw) => raw.advanceAppend(ready))).toEqual(QUIET_LIGHT);
    expect(node.raft.log.unstable.entries).toEqual(entries);
  });

  test("does not lose a message created between ready() and advanceAppend()", () => {
    const node = new TestNode(1n, { voters: [1n, 2n] });
    node.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 2n }));
    const ready = node.node.ready();
    node.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 2n, context: new Uint8Array([7]) }));
    store(node.storage, ready);
    const light = node.node.advanceAppend(ready);
    expect([...light.messages, ...node.node.ready().messages]).toMatchObject([
      { context: new Uint8Array([7]) },
    ]);
  });

  test("is empty exactly when hasReady() is false", () => {
    const node = new TestNode(1n, { voters: [1n, 2n] });
    for (let round = 0; round < 200; round += 1) {
      node.tick();
      const announced = node.node.hasReady();
      const { number: _, ...ready } = node.node.ready();
      expect(JSON.stringify(ready, plain) === JSON.stringify(NOTHING, plain), `round ${round}`).toBe(
        !announced,
      );
    }
  });
});

function plain(_key: string, value: unknown): unknown {
  return typeof value === "bigint" ? `${value}` : value;
}
