// `tick()` returns whether there is probably work to do, so an embedder with a thousand groups need not poll each for a Ready.

import { describe, expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { newMessage } from "../../../../src/raft/core/messages.js";
import { TestNode, type TestNodeOptions } from "../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];

const ticked = (node: TestNode): boolean => node.act((raw) => raw.tick());

function leaderOf(config: TestNodeOptions["config"]): TestNode {
  const leader = new TestNode(1n, { voters: VOTERS, config: { electionTick: 10, ...config } }).forceLeader();
  leader.takeMessages();
  return leader;
}

describe("tick()", () => {
  test("returns true on a leader only when heartbeats are due", () => {
    const leader = leaderOf({ heartbeatTick: 3 });
    for (let round = 0; round < 5; round += 1) {
      const withWork = [1, 2, 3].filter(() => ticked(leader));
      expect(withWork, `the ticks of round ${round} that produce work`).toEqual([3]);
      expect(leader.takeMessages()).toHaveLength(2);
    }
  });

  test("returns true when a quorum check fails", () => {
    const leader = leaderOf({ heartbeatTick: 9, checkQuorum: true });
    const brought = Array.from({ length: 10 }, () => ticked(leader));
    expect(leader.role).toBe("follower");
    const due = brought.flatMap((work, position) => (work ? [position + 1] : []));
    expect(due).toEqual([9, 10]);
  });

  test("returns true when a quorum check succeeds", () => {
    const leader = leaderOf({ heartbeatTick: 9, checkQuorum: true });
    const due: number[] = [];
    for (let tick = 1; tick <= 20; tick += 1) {
      for (const id of [2, 3]) leader.progress(id).recentActive = true;
      if (ticked(leader)) due.push(tick);
    }
    expect(leader.role).toBe("leader");
    expect(due).toEqual([9, 10, 18, 20]);
  });

  test("returns true on a voter's election timeout, but never on a leaderless learner", () => {
    const voter = new TestNode(1n, { voters: VOTERS });
    expect(Array.from({ length: 10 }, () => ticked(voter))).toEqual([...new Array(9).fill(false), true]);
    const learner = new TestNode(1n, { voters: [2n, 3n], learners: [1n] });
    expect(Array.from({ length: 40 }, () => ticked(learner))).not.toContain(true);
  });

  test("returns true once when a learner's leader times out", () => {
    const learner = new TestNode(1n, { voters: [2n, 3n], learners: [1n] });
    for (const _silence of ["first", "second"]) {
      learner.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 1n }));
      expect(learner.leader).toBe(2n);
      expect(Array.from({ length: 40 }, () => ticked(learner)).filter((work) => work)).toHaveLength(1);
      expect(learner.leader).toBe(0n);
    }
  });
});
