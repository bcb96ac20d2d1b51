// A commit notice is an append that only carries a newer commit index. It is deferred for one turn, and dropped if another append
// carries that index. Tests the rule alone and with real nodes on in-memory ports.

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { newMessage, newNormalEntry } from "../../../../src/raft/core/messages.js";
import { maxOf, minOf } from "../../../../src/raft/core/types.js";
import { COMMIT_NOTICE_DELAY_MS, CommitNotices } from "../../../../src/raft/runtime/loop/commit-notices.js";
import { markDeferrable } from "../../../../src/raft/runtime/signals.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { Group, TICK_MS } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { propertyRuns } from "../../../support/property.js";
import { settledGroup } from "../support.js";

const append = (to: bigint, index: bigint, commit: bigint, entries = 0, term = 2n): Message =>
  newMessage(MessageType.MsgAppend, to, {
    term,
    index,
    commit,
    entries: Array.from({ length: entries }, (_, n) => newNormalEntry(term, index + BigInt(n) + 1n)),
  });

/** `woken` counts how often the node was woken. */
function noticesOf(isUrgent = () => false) {
  const clock = new ManualClock();
  const woken = { times: 0 };
  const wake = () => {
    woken.times += 1;
  };
  return { notices: new CommitNotices({ clock, wake, isUrgent }), clock, woken };
}

const shown = (messages: readonly Message[]) =>
  messages.map(({ to, index, commit }) => `${to}:${index}/${commit}`).join(" ");

describe("commit notices", () => {
  /** Each turn is a list of Readys; the result lists what was sent at once and at the turn's end. */
  function sent(...turns: Message[][][]): string[] {
    const { notices } = noticesOf();
    return turns.map((readys) => {
      notices.beginCycle();
      const now = readys.flatMap((messages) => notices.deferNotices(messages));
      return [now, notices.endCycle()].map(shown).join(" | ");
    });
  }

  test("a notice is sent at the end of the next turn if nothing else is", () => {
    expect(sent([[append(2n, 5n, 5n), append(3n, 5n, 5n)]], [], [])).toEqual([
      " | ",
      " | 2:5/5 3:5/5",
      " | ",
    ]);
  });

  test("a notice is dropped if an append to its peer starts at the same or a later index", () => {
    const turns = sent([[append(2n, 5n, 5n), append(3n, 5n, 5n)]], [[append(2n, 5n, 5n, 2)]], []);
    expect(turns).toEqual([" | ", "2:5/5 | 3:5/5", " | "]);
    expect(sent([[append(2n, 5n, 5n)], [append(2n, 7n, 6n, 1)]], [])).toEqual(["2:7/6 | ", " | "]);
  });

  test("a notice is kept if the append has a lower index, commit index or term", () => {
    for (const other of [append(2n, 4n, 9n, 1), append(2n, 5n, 4n, 1), append(2n, 9n, 9n, 1, 1n)]) {
      expect(sent([[append(2n, 5n, 5n)]], [[other]])[1]).toContain("| 2:5/5");
    }
  });

  test("a notice is deferred only once, even if every turn has a newer one", () => {
    const turns = [6n, 7n, 8n, 9n].map((commit) => [[append(2n, 5n, commit)]]);
    expect(sent(...turns, [])).toEqual([" | ", " | 2:5/7", " | ", " | 2:5/9", " | "]);
  });

  test("a deferred notice wakes the node, and other messages are not deferred", () => {
    const { notices, woken } = noticesOf();
    const beat = newMessage(MessageType.MsgHeartbeat, 2n);
    expect(notices.deferNotices([beat])).toEqual([beat]);
    expect(woken.times).toBe(0);
    expect(notices.deferNotices([append(2n, 5n, 5n)])).toEqual([]);
    expect(woken.times).toBe(1);
  });
});

describe("commit notices to a peer without waiting callers", () => {
  const response = newMessage(MessageType.MsgAppendResponse, 1n, { from: 2n });
  const deferrable = { ...response };
  markDeferrable([deferrable]);

  /** Returns what is sent in the next two turns, because a notice waits for at least one. */
  function nextTurns(notices: CommitNotices): string {
    return [0, 1]
      .flatMap(() => {
        notices.beginCycle();
        return notices.endCycle();
      })
      .map(({ to, index, commit }) => `${to}:${index}/${commit}`)
      .join(" ");
  }

  test("a notice waits for the next append, up to the delay", async () => {
    const { notices, clock, woken } = noticesOf();
    notices.onReceived(deferrable);
    expect(notices.deferNotices([append(2n, 5n, 5n), append(3n, 5n, 5n)])).toEqual([]);
    expect(nextTurns(notices)).toBe("3:5/5");
    expect(shown(notices.deferNotices([append(2n, 5n, 5n, 1)]))).toBe("2:5/5");
    notices.deferNotices([append(2n, 6n, 6n)]);
    await clock.advance(COMMIT_NOTICE_DELAY_MS - 1);
    notices.deferNotices([append(2n, 7n, 7n)]);
    expect(nextTurns(notices)).toBe("");
    const before = woken.times;
    await clock.advance(1);
    expect(woken.times).toBe(before + 1);
    expect(nextTurns(notices)).toBe("2:7/7");
    await clock.advance(2 * COMMIT_NOTICE_DELAY_MS);
    expect(clock.timerCount).toBe(0);
  });

  test("each peer has its own delay", async () => {
    const { notices, clock } = noticesOf();
    for (const from of [2n, 3n]) notices.onReceived({ ...deferrable, from });
    notices.deferNotices([append(2n, 5n, 5n)]);
    await clock.advance(100);
    notices.deferNotices([append(3n, 5n, 5n)]);
    await clock.advance(COMMIT_NOTICE_DELAY_MS - 100);
    expect(nextTurns(notices)).toBe("2:5/5");
    await clock.advance(99);
    expect(nextTurns(notices)).toBe("");
    await clock.advance(1);
    expect(nextTurns(notices)).toBe("3:5/5");
  });

  test.each([
    ["reports a waiting caller", response],
    ["requests a read index", newMessage(MessageType.MsgReadIndex, 1n, { from: 2n })],
  ])("a notice is sent at once when the peer %s", (_, message) => {
    const { notices, woken } = noticesOf();
    notices.onReceived(deferrable);
    notices.deferNotices([append(2n, 5n, 5n)]);
    expect([woken.times, nextTurns(notices)]).toEqual([0, ""]);
    notices.onReceived(message);
    expect([woken.times, nextTurns(notices)]).toEqual([1, "2:5/5"]);
    notices.deferNotices([append(2n, 6n, 6n)]);
    expect(nextTurns(notices)).toBe("2:6/6");
  });

  test("a heartbeat replaces a notice, unless the peer has entries to acknowledge", async () => {
    const { notices, clock } = noticesOf();
    notices.onReceived(deferrable);
    const beat = (commit: bigint) => newMessage(MessageType.MsgHeartbeat, 2n, { commit });
    notices.deferNotices([append(2n, 7n, 5n)]);
    for (const short of [beat(4n), beat(6n)]) expect(notices.deferNotices([short])).toEqual([short]);
    await clock.advance(COMMIT_NOTICE_DELAY_MS);
    expect(nextTurns(notices)).toBe("2:7/5");
    notices.deferNotices([append(2n, 7n, 7n)]);
    expect(notices.deferNotices([beat(7n)])).toEqual([beat(7n)]);
    await clock.advance(2 * COMMIT_NOTICE_DELAY_MS);
    expect(nextTurns(notices)).toBe("");
  });

  test("an urgent notice replaces a deferred one", async () => {
    let isUrgent = false;
    const { notices, clock } = noticesOf(() => isUrgent);
    notices.onReceived(deferrable);
    notices.deferNotices([append(2n, 5n, 5n)]);
    isUrgent = true;
    notices.deferNotices([append(2n, 6n, 6n)]);
    expect(nextTurns(notices)).toBe("2:6/6");
    await clock.advance(COMMIT_NOTICE_DELAY_MS);
    expect(nextTurns(notices)).toBe("");
  });

  test("a notice is kept if an append or heartbeat has a lower commit index", async () => {
    const { notices, clock } = noticesOf();
    notices.onReceived(deferrable);
    notices.deferNotices([append(2n, 5n, 7n)]);
    notices.deferNotices([append(2n, 5n, 6n, 1), newMessage(MessageType.MsgHeartbeat, 2n, { commit: 6n })]);
    await clock.advance(COMMIT_NOTICE_DELAY_MS);
    expect(nextTurns(notices)).toBe("2:5/7");
  });

  test.each([[2], [1, 1]])(
    "a notice is not delayed if the peer's response has the unknown context %j",
    (...context) => {
      const { notices } = noticesOf();
      notices.onReceived({ ...response, context: Uint8Array.from(context) });
      notices.deferNotices([append(2n, 5n, 5n)]);
      expect(nextTurns(notices)).toBe("2:5/5");
    },
  );

  test("halt() cancels the timer", () => {
    const { notices, clock } = noticesOf();
    notices.onReceived(deferrable);
    notices.deferNotices([append(2n, 5n, 5n)]);
    expect(clock.timerCount).toBe(1);
    notices.halt();
    expect(clock.timerCount).toBe(0);
  });
});

const noticeSteps = fc.array(
  fc.record({
    kind: fc.constantFrom("append", "commit", "commit", "heartbeat", "acknowledge", "acknowledge", "wait"),
    peer: fc.constantFrom(2n, 3n),
    allowsDelay: fc.boolean(),
  }),
  { maxLength: 40 },
);

test("every peer learns every commit index, and at once unless it allows a delay", async () => {
  const property = fc.property(noticeSteps, async (steps) => {
    const { notices, clock, woken } = noticesOf();
    let [last, commit] = [0n, 0n];
    const peers = [2n, 3n].map((id) => ({ id, log: 0n, acknowledged: 0n, commit: 0n, allowsDelay: false }));
    /** Delivers every message. */
    const receive = (messages: readonly Message[]) => {
      for (const { to, msgType, index, entries, commit: sentCommit } of messages) {
        const peer = peers.find(({ id }) => id === to);
        if (peer === undefined) throw new Error(`there is no peer ${to}`);
        const reaches = index + BigInt(entries.length);
        if (msgType === MessageType.MsgAppend) peer.log = maxOf(peer.log, reaches);
        peer.commit = maxOf(
          peer.commit,
          msgType === MessageType.MsgAppend ? minOf(sentCommit, reaches) : sentCommit,
        );
      }
    };
    const turn = (messages: readonly Message[] = []) => {
      notices.beginCycle();
      receive(notices.deferNotices(messages));
      receive(notices.endCycle());
    };
    const runUntilIdle = () => {
      for (let before = -1; before !== woken.times; turn()) before = woken.times;
    };
    for (const { kind, peer: chosen, allowsDelay } of steps) {
      if (kind === "append") {
        last += 1n;
        turn(peers.map(({ id }) => append(id, last - 1n, commit, 1)));
      } else if (kind === "commit" && commit < last) {
        commit += 1n;
        turn(peers.map(({ id }) => append(id, last, commit)));
      } else if (kind === "heartbeat") {
        for (const { id, acknowledged } of peers)
          turn([newMessage(MessageType.MsgHeartbeat, id, { commit: minOf(acknowledged, commit) })]);
      } else if (kind === "acknowledge") {
        const response = newMessage(MessageType.MsgAppendResponse, 1n, { from: chosen });
        if (allowsDelay) markDeferrable([response]);
        notices.onReceived(response);
        for (const peer of peers)
          if (peer.id === chosen) Object.assign(peer, { acknowledged: peer.log, allowsDelay });
      } else if (kind === "wait") await clock.advance(COMMIT_NOTICE_DELAY_MS / 3);
      runUntilIdle();
      for (const peer of peers) if (!peer.allowsDelay) expect(peer.commit).toBe(commit);
    }
    await clock.advance(COMMIT_NOTICE_DELAY_MS);
    runUntilIdle();
    expect(peers.map((peer) => peer.commit)).toEqual([commit, commit]);
    await clock.advance(COMMIT_NOTICE_DELAY_MS);
    expect(clock.timerCount).toBe(0);
  });
  await fc.assert(property, propertyRuns(200));
});

test("back-to-back commands take one append each, and the last commit is sent at once", async () => {
  const group = await Group.led([1n, 2n, 3n]);
  await group.clock.advance(300);
  const leader = await group.elect();
  const count = () => leader.events.filter((event) => event.startsWith("send MsgAppend to")).length;
  const before = count();
  // Each command is proposed when the previous one resolves. No time passes.
  let chain = Promise.resolve();
  for (let n = 0; n < 20; n += 1) {
    chain = chain.then(async () => {
      await leader.node.propose(bytesOf(`c${n}`));
    });
  }
  await group.clock.settle();
  await chain;
  expect(count() - before).toBe(2 * (20 + 1));
  for (const { machine } of group.stations) expect(machine.commands).toHaveLength(20);
  await group.stop();
});

test("spaced commands take one append each when no follower awaits them", async () => {
  const group = await Group.led([1n, 2n, 3n], { isAwaited: () => false });
  await group.clock.advance(300);
  const leader = await group.elect();
  const count = () => leader.events.filter((event) => event.startsWith("send MsgAppend to")).length;
  const before = count();
  for (let n = 0; n < 20; n += 1) {
    const written = leader.node.propose(bytesOf(`c${n}`));
    await group.clock.advance(TICK_MS / 4);
    await written;
  }
  // The next heartbeat carries the last commit index.
  await group.clock.advance(TICK_MS);
  for (const { machine } of group.stations) expect(machine.commands).toHaveLength(20);
  expect(count() - before).toBe(2 * 20);
  await group.stop();
});

test.each([
  { lost: 0, sent: 1 },
  { lost: 1, sent: 2 },
])("a follower sends $sent acknowledgements of a command if $lost are lost", async ({ lost, sent }) => {
  const { group, leader, follower } = await settledGroup();
  let count = 0;
  group.network.filter = ({ msgType, from }) =>
    msgType !== MessageType.MsgAppendResponse || from !== follower.id || ++count > lost;
  await group.propose(leader.id, "command");
  await group.clock.advance(3 * TICK_MS);
  const { progress, commit } = leader.node.status();
  expect(progress.find(({ id }) => id === follower.id)).toMatchObject({
    matched: commit,
    committedIndex: commit,
  });
  expect(count).toBe(sent);
  await group.stop();
});

test("a follower on which a read waits for an index learns of the commit at once", async () => {
  const { group, leader, follower } = await settledGroup({ isAwaited: () => false });
  const woken = follower.node.internals.whenApplied(follower.node.applied + 1n, {});
  await group.settled(Promise.all([leader.node.propose(bytesOf("x")), woken]), 0);
  expect(follower.machine.commands).toEqual(["x"]);
  await group.stop();
});

test("a member without waiting callers learns of its removal at once", async () => {
  const { group, leader, follower } = await settledGroup({ isAwaited: () => false });
  await group.settled(leader.node.removeNode(follower.id), 0);
  expect(follower.node.isMember).toBe(false);
  await group.stop();
});

test("a member without waiting callers is probed without delay", async () => {
  const { group, leader, follower } = await settledGroup({ isAwaited: () => false });
  group.network.inboxOf(leader.id).reportUnreachable(follower.id);
  await group.clock.advance(TICK_MS);
  expect(leader.node.status().progress.filter(({ state }) => state !== "Replicate")).toEqual([]);
  await group.stop();
});
