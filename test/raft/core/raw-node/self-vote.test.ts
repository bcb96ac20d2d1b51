// A candidate's own vote and a leader's own acknowledgement count only once they are durable. Otherwise a crash could undo the
// basis of an election or a commit.

import { describe, expect, test } from "vitest";
import { MessageType, newMessage } from "../../../../src/raft/core/index.js";
import { TestNode } from "../../../support/test-node.js";
import { store } from "./support.js";

const VOTERS = [1n, 2n, 3n];

function respond(node: TestNode, from: bigint, reject: boolean, term = node.raft.term): void {
  node.step(newMessage(MessageType.MsgRequestVoteResponse, 1n, { from, term, reject }));
}

describe("a candidate's vote for itself", () => {
  test("counts when a later Ready is reported as durable", () => {
    const node = new TestNode(1n, { voters: VOTERS });
    node.act((raw) => raw.campaign());
    const first = node.node.ready();
    store(node.storage, first);
    node.act((raw) => raw.advanceAppendAsync(first));
    node.step(newMessage(MessageType.MsgRequestVote, 1n, { from: 3n, term: node.raft.term }));
    const second = node.node.ready();
    expect(second.hardState).toBeUndefined();
    node.act((raw) => raw.advanceAppendAsync(second));
    respond(node, 2n, false);
    expect(node.role).toBe("candidate");
    node.act((raw) => raw.onPersistReady(second.number));
    expect(node.role).toBe("leader");
  });

  test.each([{ preVote: false }, { preVote: true }])(
    "does not revive a lost election when it becomes durable (pre-vote: $preVote)",
    ({ preVote }) => {
      const node = new TestNode(1n, { voters: VOTERS, config: { preVote } });
      node.act((raw) => raw.campaign());
      if (preVote) {
        node.step(newMessage(MessageType.MsgRequestPreVoteResponse, 1n, { from: 2n, term: 1n }));
        expect(node.role).toBe("candidate");
      }
      const ready = node.node.ready();
      store(node.storage, ready);
      node.act((raw) => raw.advanceAppendAsync(ready));
      for (const from of [2n, 3n]) respond(node, from, true);
      expect(node.role).toBe("follower");
      node.act((raw) => raw.onPersistReady(ready.number));
      respond(node, 2n, false);
      expect(node.role).toBe("follower");
    },
  );

  test("from an earlier campaign does not count in the next", () => {
    const node = new TestNode(1n, { voters: VOTERS });
    node.act((raw) => raw.campaign());
    const first = node.node.ready();
    store(node.storage, first);
    node.act((raw) => raw.advanceAppendAsync(first));
    node.act((raw) => raw.campaign());
    const second = node.node.ready();
    store(node.storage, second);
    node.act((raw) => raw.advanceAppendAsync(second));
    respond(node, 2n, false);
    node.act((raw) => raw.onPersistReady(first.number));
    expect(node.role).toBe("candidate");
    node.act((raw) => raw.onPersistReady(second.number));
    expect(node.role).toBe("leader");
  });

  test("counts at once in a pre-vote, which promises nothing", () => {
    const node = new TestNode(1n, { voters: VOTERS, config: { preVote: true } });
    node.act((raw) => raw.campaign());
    node.step(newMessage(MessageType.MsgRequestPreVoteResponse, 1n, { from: 2n, term: 1n }));
    expect(node.role).toBe("candidate");
    // A pre-vote response is not a vote, so only the node itself has voted.
    node.settle();
    expect(node.role).toBe("candidate");
  });
});

describe("a leader", () => {
  test("that is the only voter commits only durable entries", () => {
    const leader = new TestNode(1n, { voters: [1n] }).forceLeader();
    leader.settle();
    leader.propose("x");
    const ready = leader.node.ready();
    expect(ready).toMatchObject({ hardState: { commit: 1n }, committedEntries: [] });
    store(leader.storage, ready);
    leader.act((raw) => raw.advanceAppendAsync(ready));
    expect(leader.raft.log.committed).toBe(1n);
    expect(leader.node.hasReady()).toBe(false);
    leader.act((raw) => raw.onPersistReady(ready.number));
    expect(leader.raft.log.committed).toBe(2n);
  });
});
