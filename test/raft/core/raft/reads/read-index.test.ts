// Linearizable reads that bypass the log (thesis §6.4). `network.delivered` shows which messages a read needed.

import { describe, expect, test } from "vitest";
import {
  ConfigInvalid,
  type Entry,
  MessageType,
  newMessage,
  newNormalEntry,
} from "../../../../../src/raft/core/index.js";
import { Network } from "../../../../support/network.js";
import { fromPeer, heartbeatResponse, ofType } from "../../../../support/peer-messages.js";
import { bytes, TestNode, type TestNodeOptions, text } from "../../../../support/test-node.js";

/** A group that node 1 leads. */
function ledByOne(size: number, options: TestNodeOptions = {}): Network {
  const network = Network.ofSize(size, options);
  network.campaign(1);
  expect(network.node(1).role).toBe("leader");
  return network;
}

/** Requests reads at a node and runs the network until it is idle. */
function read(network: Network, at: number, ...contexts: readonly string[]): void {
  for (const context of contexts) network.node(at).act((raw) => raw.readIndex(bytes(context)));
  network.settle();
}

/** Returns the reads completed at a node since the last call. */
function readStatesAt(network: Network, id: number): { context: string; index: bigint }[] {
  return network
    .node(id)
    .readStates.splice(0)
    .map(({ requestCtx, index }) => ({ context: text(requestCtx), index }));
}

function proposeTen(network: Network): void {
  for (let count = 0; count < 10; count += 1) network.propose(1, "x");
}

/** Wraps a read context in an entry, as on the wire. */
const asked = (context: string): Entry => newNormalEntry(0n, 0n, bytes(context));

/** Returns the number of pending reads at a leader. */
function waitingAt({ raft }: TestNode): number | undefined {
  return raft.role.kind === "leader" ? raft.role.reads.size : undefined;
}

describe("a read", () => {
  test.each([1, 2, 3])("at node %d completes there once, with the current commit index", (at) => {
    const network = ledByOne(3);
    for (const index of [11n, 21n]) {
      proposeTen(network);
      // Contexts are opaque: the same one twice makes two reads.
      read(network, at, "a", "a", "b");
      expect(readStatesAt(network, at)).toEqual([
        { context: "a", index },
        { context: "a", index },
        { context: "b", index },
      ]);
    }
    expect(waitingAt(network.node(1))).toBe(0);
  });

  test.each([1, 2, 3])("at node %d whose round is lost is released by the next round", (at) => {
    const network = ledByOne(3);
    proposeTen(network);
    network.ignore(MessageType.MsgHeartbeatResponse);
    read(network, at, "a", "a", "b");
    expect(readStatesAt(network, at)).toEqual([]);
    expect(waitingAt(network.node(1))).toBe(3);

    network.heal();
    network.propose(1, "later");
    read(network, at, "b");
    // Each read has the commit index from when it was requested. A follower cannot tell that the first "b" is still wanted.
    expect(readStatesAt(network, at)).toEqual([
      { context: "a", index: 11n },
      { context: "a", index: 11n },
      { context: "b", index: at === 1 ? 11n : 12n },
      { context: "b", index: 12n },
    ]);
    expect(waitingAt(network.node(1))).toBe(0);
  });

  test("leaves no state at the leader once it completes", () => {
    const leader = ledByOne(2).node(1);
    leader.step(fromPeer(leader, 2, MessageType.MsgReadIndex, { term: 0n, entries: [asked("ctx")] }));
    const [heartbeat] = leader.takeMessages();
    expect(heartbeat?.msgType).toBe(MessageType.MsgHeartbeat);
    expect(waitingAt(leader)).toBe(1);
    const context = heartbeat?.context ?? bytes("");
    // The heartbeat carries the leader's own token, never the caller's context.
    expect(text(context)).not.toContain("ctx");
    leader.step(heartbeatResponse(leader, 2, { context }));
    expect(waitingAt(leader)).toBe(0);
    expect(leader.takeMessages()).toMatchObject([
      { msgType: MessageType.MsgReadIndexResp, to: 2n, index: 1n, entries: [{ data: bytes("ctx") }] },
    ]);
  });

  test("needs no heartbeat round in a group of one voter", () => {
    const members = { voters: [1n], learners: [2n] };
    const network = Network.of([new TestNode(1n, members), new TestNode(2n, members)]);
    network.campaign(1);
    const asked = network.delivered.length;
    for (const [at, context, index] of [
      [1, "a", 11n],
      [2, "b", 21n],
      [1, "c", 31n],
      [2, "d", 41n],
    ] as const) {
      proposeTen(network);
      read(network, at, context);
      expect(readStatesAt(network, at)).toEqual([{ context, index }]);
    }
    expect(ofType(network.delivered.slice(asked), MessageType.MsgHeartbeat)).toEqual([]);
  });
});

describe("a read that cannot be served yet", () => {
  // Node 1 does not know yet that 2 is committed, but its log is as long as the others'.
  function ledByALaggard(): Network {
    const group = { voters: [1n, 2n, 3n], logTerms: [1n, 1n] };
    const network = Network.of([
      new TestNode(1n, { ...group, commit: 1n }),
      new TestNode(2n, { ...group, commit: 2n }),
      new TestNode(3n, { ...group, commit: 2n }),
    ]);
    network.ignore(MessageType.MsgAppend);
    network.campaign(1);
    // Its heartbeats get through, so the others know their leader.
    network.tick();
    expect(network.node(2).leader).toBe(1n);
    return network;
  }

  test("waits for a new leader's first commit, where raft-rs drops it", () => {
    const network = ledByALaggard();
    read(network, 1, "own");
    read(network, 2, "other");
    expect(network.node(1).raft.log.committed).toBe(1n);
    expect(waitingAt(network.node(1))).toBe(2);
    expect(readStatesAt(network, 1)).toEqual([]);

    network.heal();
    network.tick();
    expect(network.node(1).raft.log.committed).toBe(3n);
    expect(readStatesAt(network, 1)).toEqual([{ context: "own", index: 3n }]);
    expect(readStatesAt(network, 2)).toEqual([{ context: "other", index: 3n }]);

    network.propose(1, "x");
    read(network, 1, "again");
    expect(readStatesAt(network, 1)).toEqual([{ context: "again", index: 4n }]);
  });

  test("is served locally if the forwarding node has become leader", () => {
    const network = ledByOne(3);
    const returned = newMessage(MessageType.MsgReadIndex, 1n, { from: 1n, entries: [asked("a")] });
    network.send(returned);
    expect(readStatesAt(network, 1)).toEqual([{ context: "a", index: 1n }]);
  });

  test("is rejected without a leader, and dropped when the leader is deposed", () => {
    const follower = new TestNode(1n, { voters: [1n, 2n] });
    expect(follower.act((raw) => raw.readIndex(bytes("a")))).toEqual({ accepted: false, reason: "noLeader" });

    const network = ledByOne(3);
    network.ignore(MessageType.MsgHeartbeatResponse);
    read(network, 1, "a");
    network.heal();
    network.campaign(2);
    network.campaign(1);
    expect(network.node(1).role).toBe("leader");
    expect(waitingAt(network.node(1))).toBe(0);
    expect(readStatesAt(network, 1)).toEqual([]);
  });
});

describe("a lease read", () => {
  const LEASE = { checkQuorum: true, readOnlyOption: "leaseBased" } as const;

  const heartbeatsSince = (network: Network, mark: number): number =>
    ofType(network.delivered.slice(mark), MessageType.MsgHeartbeat).length;

  test.each([1, 2, 3])("at node %d needs no round while a quorum has responded recently", (at) => {
    const network = ledByOne(3, { config: LEASE });
    network.tick();
    for (const [context, index] of [
      ["a", 11n],
      ["b", 21n],
    ] as const) {
      proposeTen(network);
      const mark = network.delivered.length;
      read(network, at, context);
      expect(readStatesAt(network, at)).toEqual([{ context, index }]);
      expect(heartbeatsSince(network, mark)).toBe(0);
    }
  });

  test("falls back to a heartbeat round without a valid lease, unlike in raft-rs", () => {
    const network = ledByOne(3, { config: LEASE });
    let mark = network.delivered.length;
    read(network, 1, "none yet");
    expect(readStatesAt(network, 1)).toHaveLength(1);
    expect(heartbeatsSince(network, mark)).toBe(2);

    network.tick();
    network.ignore(MessageType.MsgHeartbeatResponse);
    const leader = network.node(1);
    // Two ticks short of an election timeout, for the rounding of both clocks.
    leader.tick(7);
    read(network, 1, "just in time");
    expect(readStatesAt(network, 1)).toHaveLength(1);
    leader.tick();
    read(network, 1, "over");
    expect(readStatesAt(network, 1)).toEqual([]);

    network.heal();
    mark = network.delivered.length;
    leader.tick();
    network.settle();
    expect(readStatesAt(network, 1)).toEqual([{ context: "over", index: 1n }]);
    expect(heartbeatsSince(network, mark)).toBe(2);
  });

  test("requires check-quorum", () => {
    const config = { ...LEASE, checkQuorum: false };
    expect(() => new TestNode(1n, { voters: [1n, 2n, 3n], config })).toThrow(ConfigInvalid);

    // Disabling check-quorum at runtime ends the lease, so reads need a round.
    const network = ledByOne(3, { config: LEASE });
    network.tick();
    for (const node of network.nodes) node.act((raw) => raw.setCheckQuorum(false));
    const mark = network.delivered.length;
    read(network, 2, "a");
    expect(readStatesAt(network, 2)).toEqual([{ context: "a", index: 1n }]);
    expect(heartbeatsSince(network, mark)).toBe(2);
  });
});

describe("the response to a follower's read", () => {
  test("advances its commit index if it has the entry", () => {
    const network = ledByOne(5);
    for (const id of [3, 4, 5]) network.cut(1, id);
    network.propose(1, "a");
    network.propose(1, "b");
    network.heal();
    network.cut(1, 2);
    // The others respond to a heartbeat round and get the missing entries, which commits them.
    read(network, 3, "c");
    expect(network.node(1).raft.log.committed).toBe(3n);
    expect(network.node(2).raft.log.committed).toBe(1n);

    network.heal();
    network.filter(
      ({ msgType, to }) =>
        to !== 2n || (msgType !== MessageType.MsgHeartbeat && msgType !== MessageType.MsgAppend),
    );
    read(network, 2, "d");
    expect(readStatesAt(network, 2)).toEqual([{ context: "d", index: 3n }]);
    expect(network.node(2).raft.log.committed).toBe(3n);
    expect(network.node(2).trace).toContainEqual({ type: "committed", index: 3n });
    expect(network.node(2).committedData()).toEqual(["a", "b"]);
  });

  test("does not advance its commit index if it lacks the entry", () => {
    const follower = new TestNode(2n, { voters: [1n, 2n], logTerms: [1n] });
    const fields = { index: 3n, entries: [asked("a")] };
    follower.step(fromPeer(follower, 1, MessageType.MsgReadIndexResp, fields));
    follower.settle();
    expect(follower.raft.log.committed).toBe(0n);
    expect(follower.readStates).toMatchObject([{ index: 3n }]);
  });

  test.each([{ entries: [] }, { entries: [asked("a"), asked("b")] }])(
    "is ignored if it carries $entries.length contexts instead of one",
    ({ entries }) => {
      const follower = new TestNode(2n, { voters: [1n, 2n], logTerms: [1n], term: 1n });
      const fields = { index: 1n, entries };
      follower.step(fromPeer(follower, 1, MessageType.MsgReadIndexResp, fields));
      follower.settle();
      expect(follower.readStates).toEqual([]);
      expect(follower.raft.log.committed).toBe(0n);
      expect(follower.trace.at(-1)).toMatchObject({ type: "messageIgnored", reason: "malformed" });
    },
  );
});
