// A follower requests a snapshot from its leader (raft-rs: request_snapshot) because its state machine is damaged, not its log.
// Nodes 1 to 3 hold five entries, all committed and applied. Node 1 leads and node 2 makes the request.

import { describe, expect, test } from "vitest";
import { type Message, MessageType, newMessage, newNormalEntry } from "../../../../../src/raft/core/index.js";
import { Network } from "../../../../support/network.js";
import { snapshotOf, type TestNode } from "../../../../support/test-node.js";

interface Group {
  readonly network: Network;
  readonly leader: TestNode;
  readonly asker: TestNode;
}

function groupOfThree(): Group {
  const network = Network.ofSize(3);
  network.campaign(1);
  for (const data of ["2", "3", "4", "5"]) network.propose(1, data);
  return { network, leader: network.node(1), asker: network.node(2) };
}

function ask(asker: TestNode): Message {
  expect(asker.act((raw) => raw.requestSnapshot())).toEqual({ accepted: true });
  const [request, ...more] = asker.takeMessages();
  if (request === undefined || more.length > 0) throw new Error("expected one request");
  return request;
}

function snapshotsTo(messages: readonly Message[], to: bigint): Message[] {
  return messages.filter((message) => message.to === to && message.msgType === MessageType.MsgSnapshot);
}

describe("a snapshot request", () => {
  test("names the follower's last entry, and is served with a snapshot that covers it", () => {
    const { leader, asker } = groupOfThree();
    const request = ask(asker);
    expect(request).toMatchObject({
      msgType: MessageType.MsgAppendResponse,
      reject: true,
      requestSnapshot: 5n,
      rejectHint: 5n,
      logTerm: 1n,
    });
    leader.step(request);
    expect(snapshotsTo(leader.takeMessages(), 2n)).toMatchObject([{ snapshot: { metadata: { index: 5n } } }]);
    expect(leader.progress(2).state).toBe("Snapshot");
  });

  test("stops replication to the follower until the snapshot has arrived", () => {
    const { network, leader, asker } = groupOfThree();
    leader.step(ask(asker));
    const snapshots = snapshotsTo(leader.takeMessages(), 2n);
    network.propose(1, "6");
    expect(leader.raft.log.committed).toBe(6n);
    expect(asker.raft.log.committed).toBe(5n);

    network.send(...snapshots);
    leader.act((raw) => raw.reportSnapshot(2n, "finish"));
    network.tick();
    network.propose(1, "7");
    expect(asker.raft.log.committed).toBe(7n);
    expect(asker.raft.log.firstIndex()).toBe(6n);
    expect(leader.progress(2).state).toBe("Replicate");
  });

  test("is repeated on every append and heartbeat until it is served", () => {
    const { asker } = groupOfThree();
    const request = ask(asker);
    asker.step(newMessage(MessageType.MsgHeartbeat, 2n, { from: 1n, term: 1n }));
    asker.step(newMessage(MessageType.MsgAppend, 2n, { from: 1n, term: 1n, index: 5n, logTerm: 1n }));
    expect(asker.takeMessages()).toEqual([request, request]);
  });

  test("keeps the peer in Probe until a retry finds a snapshot available", () => {
    const { leader, asker } = groupOfThree();
    const request = ask(asker);
    for (let attempt = 0; attempt < 2; attempt += 1) {
      leader.storage.triggerSnapshotUnavailable();
      leader.step(request);
      expect(leader.progress(2).state).toBe("Probe");
    }
    leader.step(request);
    expect(leader.progress(2).state).toBe("Snapshot");
  });

  // A follower of another implementation asks before it knows what is committed.
  test("is ignored when stale, and served when repeated with a current index", () => {
    const { network, leader } = groupOfThree();
    network.filter(({ to, commit }) => to !== 2n || commit < 6n);
    network.propose(1, "6");
    network.heal();
    expect(leader.progress(2).matched).toBe(6n);
    const request = (committed: bigint): Message =>
      newMessage(MessageType.MsgAppendResponse, 1n, {
        from: 2n,
        term: 1n,
        index: committed,
        commit: committed,
        reject: true,
        rejectHint: 6n,
        logTerm: 1n,
        requestSnapshot: 6n,
      });
    leader.step(request(5n));
    expect(leader.progress(2).state).toBe("Replicate");
    leader.step(request(6n));
    expect(leader.progress(2).state).toBe("Snapshot");
  });

  test("is accepted while the peer is in Probe", () => {
    const { leader, asker } = groupOfThree();
    leader.act((raw) => raw.reportUnreachable(2n));
    expect(leader.progress(2).state).toBe("Probe");
    leader.storage.triggerSnapshotUnavailable();
    leader.step(ask(asker));
    expect(leader.progress(2).pendingRequestSnapshot).toBe(5n);
  });
});

describe("requestSnapshot()", () => {
  const REFUSED = { accepted: false, reason: "requestSnapshotDropped" };

  test("is refused while another request is pending", () => {
    const { asker } = groupOfThree();
    ask(asker);
    expect(asker.act((raw) => raw.requestSnapshot())).toEqual(REFUSED);
    expect(asker.takeMessages()).toEqual([]);
  });

  test("is refused while a snapshot waits to be installed", () => {
    const { asker } = groupOfThree();
    const snapshot = snapshotOf(7n, 1n, [1n, 2n, 3n]);
    asker.step(newMessage(MessageType.MsgSnapshot, 2n, { from: 1n, term: 1n, snapshot }));
    expect(asker.raft.log.unstable.snapshot).toBeDefined();
    expect(asker.act((raw) => raw.requestSnapshot())).toEqual(REFUSED);
    asker.takeMessages();
    expect(asker.act((raw) => raw.requestSnapshot())).toEqual({ accepted: true });
  });
});

describe("a pending snapshot request", () => {
  // Upstream keeps the request in a term that the log does not reach, and accepts no appends meanwhile. A new leader that needs
  // this node to commit anything could never serve it.
  test("is deferred when the term changes, and served by the next leader", () => {
    const { network, asker } = groupOfThree();
    network.isolate(2);
    network.propose(1, "6");
    ask(asker);
    network.campaign(3);
    expect(network.leader?.id).toBe(3n);

    network.heal();
    network.tick();
    expect(asker.trace).toContainEqual(expect.objectContaining({ type: "snapshotRestored" }));
    expect(asker.raft.pendingRequestSnapshot).toBe(0n);
    network.node(3).act((raw) => raw.reportSnapshot(2n, "finish"));
    network.tick(2);
    expect(asker.raft.log.committed).toBe(network.node(3).raft.log.committed);
  });

  test.each(["candidate", "leader"])("is dropped when the node becomes a %s", (role) => {
    const { asker } = groupOfThree();
    ask(asker);
    if (role === "leader") asker.forceLeader();
    else asker.forceCandidate();
    asker.takeMessages();
    expect(asker.raft.pendingRequestSnapshot).toBe(0n);
    asker.step(newMessage(MessageType.MsgHeartbeat, 2n, { from: 3n, term: 9n }));
    expect(asker.takeMessages().map(({ msgType }) => msgType)).toEqual([MessageType.MsgHeartbeatResponse]);
  });

  /** Node 2 made its request to leader 1 in term 1 and now follows node 3 in term 5. */
  function wishing(): TestNode {
    const { asker } = groupOfThree();
    ask(asker);
    asker.step(newMessage(MessageType.MsgHeartbeat, 2n, { from: 3n, term: 5n }));
    asker.takeMessages();
    expect(asker.raft.pendingRequestSnapshot).toBe(0n);
    return asker;
  }

  /** Appends an entry of the leader's term after `index`, which lets the node request a snapshot. */
  const appendBehind = (index: bigint, logTerm: bigint, term = 5n): Message =>
    newMessage(MessageType.MsgAppend, 2n, {
      from: 3n,
      term,
      index,
      logTerm,
      entries: [newNormalEntry(term, index + 1n)],
    });

  test("that was deferred is cleared by an unsolicited snapshot", () => {
    const asker = wishing();
    const snapshot = snapshotOf(9n, 4n, [1n, 2n, 3n]);
    asker.step(newMessage(MessageType.MsgSnapshot, 2n, { from: 3n, term: 5n, snapshot }));
    asker.takeMessages();
    asker.step(appendBehind(9n, 4n));
    expect(asker.takeMessages()).toMatchObject([{ reject: false, index: 10n }]);
    expect(asker.raft.pendingRequestSnapshot).toBe(0n);
  });

  test("that was deferred is cleared when the node campaigns", () => {
    const asker = wishing();
    asker.forceCandidate();
    asker.step(appendBehind(5n, 1n, asker.raft.term));
    expect(asker.takeMessages()).toMatchObject([{ reject: false, index: 6n }]);
    expect(asker.raft.pendingRequestSnapshot).toBe(0n);
  });

  test("survives forgetLeader(), because the term is unchanged", () => {
    const { asker } = groupOfThree();
    const request = ask(asker);
    asker.act((raw) => raw.forgetLeader());
    expect(asker.raft.pendingRequestSnapshot).toBe(5n);
    asker.step(newMessage(MessageType.MsgAppend, 2n, { from: 1n, term: 1n, index: 5n, logTerm: 1n }));
    expect(asker.takeMessages()).toEqual([request]);
  });

  test("is kept by a pre-candidate", () => {
    const { asker } = groupOfThree();
    ask(asker);
    asker.raft.settings.preVote = true;
    asker.act((raw) => raw.campaign());
    expect(asker.role).toBe("preCandidate");
    expect(asker.raft.pendingRequestSnapshot).toBe(5n);
  });
});
