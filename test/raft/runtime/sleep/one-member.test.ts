// Tests the sleep rules of a single member, with a real core and simulated peers.

import { describe, expect, test, vi } from "vitest";
import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type { ConfigInput } from "../../../../src/raft/core/index.js";
import { newMessage, newNormalEntry } from "../../../../src/raft/core/messages.js";
import { Calls } from "../../../../src/raft/runtime/calls/calls.js";
import { LeaderLossDetector } from "../../../../src/raft/runtime/leadership/leader-loss.js";
import { NodeMetrics } from "../../../../src/raft/runtime/metrics.js";
import {
  encodeAsleep,
  encodeSleepRequest,
  READY,
  readSleepRequest,
  WAKE_UP,
} from "../../../../src/raft/runtime/signals.js";
import { Sleep } from "../../../../src/raft/runtime/sleep/sleep.js";
import { GroupQueue } from "../../../../src/raft/shared/group-queue.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { ELECTION_MS } from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { ack, fromPeer, heartbeatResponse, ofType } from "../../../support/peer-messages.js";
import { bytes, snapshotOf, TestNode } from "../../../support/test-node.js";

const { MsgAppend, MsgHeartbeat, MsgHeartbeatResponse, MsgRequestPreVote, MsgSnapshot } = MessageType;
const VOTERS = [1n, 2n, 3n, 4n, 5n];
const ELECTION_TICKS = 10;
const NOTHING = new Uint8Array();

class Member {
  readonly clock = new ManualClock();
  readonly liveness = new TestLiveness();
  readonly calls = new Calls(this.clock, 5_000, new NodeMetrics());
  /** The calls made to the ticker and to the peers' activity tracking. */
  readonly steps: string[] = [];
  /** The messages that were sent without going through the core. */
  readonly sent: Message[] = [];
  readonly leaderLoss: LeaderLossDetector;
  readonly sleep: Sleep;
  isRemoved = false;

  constructor(readonly core: TestNode) {
    const { calls, clock, liveness } = this;
    const note = (step: string) => () => void this.steps.push(step);
    const { id, node } = core;
    const leaderLoss = new LeaderLossDetector({
      id,
      node,
      clock,
      liveness,
      isDown: () => false,
      graceMs: () => 0,
      electionTimeoutMs: ELECTION_MS,
      leaseMs: 0,
    });
    this.leaderLoss = leaderLoss;
    this.sleep = new Sleep(
      { calls, clock, wake: () => {} },
      {
        id,
        node,
        liveness,
        leaderLoss,
        ticker: { start: note("start"), stop: note("stop") },
        queue: new GroupQueue(clock, ELECTION_MS),
        electionTimeoutMs: ELECTION_MS,
        isFitToLead: () => true,
        rested: () => {},
        peers: { isActive: () => true, pause: note("pause"), resume: note("resume") },
        isBusy: () => false,
        isRemoved: () => this.isRemoved,
        randomInt: (min) => min,
        send: (messages) => this.sent.push(...messages),
      },
    );
  }

  hear(message: Message): void {
    this.core.node.step(message);
    this.leaderLoss.received(message);
    this.sleep.received(message);
    this.core.settle();
  }

  /** Runs a turn without input. */
  runTurn(): void {
    this.sleep.around(() => {});
  }

  tick(times = 1): void {
    for (let tick = 0; tick < times; tick += 1) {
      this.core.tick();
      this.sleep.ticked();
    }
  }

  /** Returns the context that an outgoing heartbeat or heartbeat response would carry now. */
  says(msgType: MessageType): Uint8Array {
    const message = newMessage(msgType, 9n);
    this.sleep.mark([message]);
    return message.context;
  }

  openCall(): void {
    this.calls.open("wait", undefined, { outcome: () => "" });
  }

  /** Returns how many campaigns it has started since the last call. */
  campaigns(): number {
    return ofType(this.core.takeMessages(), MsgRequestPreVote).length / (VOTERS.length - 1);
  }
}

/** Creates a follower that has the whole log of node 1, which leads term 2. */
function follower(id = 2n, config: Partial<ConfigInput> = {}): Member {
  const given = { voters: VOTERS, logTerms: [1n, 2n], commit: 2n, config: { preVote: true, ...config } };
  const member = new Member(new TestNode(id, given));
  member.hear(fromPeer(member.core, 1, MsgHeartbeat));
  return member;
}

const toSleep = ({ core }: Member, round = 7, successor = 3n) =>
  fromPeer(core, 1, MsgHeartbeat, { context: encodeSleepRequest({ round, successor }) });

function asleep(member: Member, successor?: bigint): Member {
  member.hear(toSleep(member, 7, successor));
  expect(member.sleep.isAsleep).toBe(true);
  return member;
}

describe("a follower", () => {
  test("offers to sleep, falls asleep once, and acknowledges each round", () => {
    const member = follower();
    expect(member.says(MsgHeartbeatResponse)).toEqual(READY);
    for (const round of [7, 8]) {
      member.hear(toSleep(member, round));
      expect(member.says(MsgHeartbeatResponse)).toEqual(encodeAsleep(round));
    }
    expect(member.steps).toEqual(["stop", "pause"]);
  });

  const entry = { index: 2n, logTerm: 2n, entries: [newNormalEntry(2n, 3n)] };
  test.each<[string, (member: Member) => void]>([
    ["does not know that its leader's process is alive", ({ liveness }) => liveness.lose(1n)],
    [
      "has an entry that is not committed",
      (member) => member.hear(fromPeer(member.core, 1, MsgAppend, entry)),
    ],
    ["has requested a snapshot", ({ core }) => core.node.requestSnapshot()],
    ["has a pending call", (member) => member.openCall()],
  ])("neither offers to sleep nor sleeps if it %s", (_, obstruct) => {
    const member = follower();
    obstruct(member);
    member.hear(toSleep(member));
    expect(member.sleep.isAsleep).toBe(false);
    expect(member.says(MsgHeartbeatResponse)).toEqual(NOTHING);
  });

  test.each<[string, Partial<Message>]>([
    ["from an earlier term", { term: 1n }],
    ["that is not a heartbeat", { msgType: MsgAppend, index: 2n, logTerm: 2n }],
  ])("does not sleep for a request %s", (_, fields) => {
    const member = follower();
    member.hear({ ...toSleep(member), ...fields });
    expect(member.sleep.isAsleep).toBe(false);
  });

  test.each<[string, bigint, MessageType, Partial<Message>, boolean]>([
    ["a heartbeat from its leader", 1n, MsgHeartbeat, {}, false],
    ["a snapshot from its leader", 1n, MsgSnapshot, { snapshot: snapshotOf(9n, 2n, VOTERS) }, false],
    ["another member's wake-up signal", 3n, MsgHeartbeatResponse, { context: WAKE_UP }, false],
    ["a candidate", 3n, MsgRequestPreVote, { term: 3n }, true],
    ["a heartbeat from an earlier term", 1n, MsgHeartbeat, { term: 1n }, true],
  ])("when woken by %s, wakes the others only if needed", (_, from, type, fields, wakesOthers) => {
    const member = asleep(follower());
    member.clock.jump(ELECTION_MS);
    member.hear({ ...fromPeer(member.core, from, type), ...fields });
    expect(member.steps).toEqual(["stop", "pause", "start", "resume"]);
    expect(member.sent.map(({ to }) => to)).toEqual(wakesOthers ? [1n, 3n, 4n, 5n] : []);
  });

  test("sends its commit index to the others when a call wakes it", () => {
    const member = asleep(follower());
    member.sleep.interrupt();
    member.runTurn();
    const fields = { from: 2n, term: 2n, commit: 2n, context: WAKE_UP };
    expect(member.sent).toEqual([1n, 3n, 4n, 5n].map((to) => newMessage(MsgHeartbeatResponse, to, fields)));
  });

  test("wakes when it starts an election, which needs ticks", () => {
    const member = asleep(follower());
    member.sleep.around(() => member.core.node.campaign());
    expect([member.sleep.isAsleep, member.steps]).toEqual([false, ["stop", "pause", "start", "resume"]]);
  });

  test("stays asleep when another follower's process is lost or a process returns", () => {
    const member = asleep(follower());
    member.liveness.lose(3n);
    for (const id of [3n, 1n]) member.liveness.revive(id);
    member.runTurn();
    expect(member.sleep.isAsleep).toBe(true);
  });

  test.each([
    { heartbeatTick: 1, at: [10] },
    { heartbeatTick: 7, at: [14] },
  ])("wakes the others when heartbeats are overdue: %o", (given) => {
    const member = follower(2n, { electionTick: 20, heartbeatTick: given.heartbeatTick });
    const ticks = Array.from({ length: 19 }, (_, at) => at + 1).filter(() => {
      member.tick();
      return member.sent.splice(0).length > 0;
    });
    expect(ticks).toEqual(given.at);
  });

  test("wakes no other member when it stops", () => {
    const member = asleep(follower());
    member.sleep.halt(false);
    expect(member.sent).toEqual([]);
  });

  test("sleeps after its removal, and takes part in no round", () => {
    const member = asleep(follower());
    member.hear(fromPeer(member.core, 1, MsgHeartbeat));
    member.isRemoved = true;
    member.tick();
    expect(member.sleep.isAsleep).toBe(true);
    expect(member.says(MsgHeartbeatResponse)).toEqual(NOTHING);
  });
});

test("a node without a group stays awake while a call is pending", () => {
  const member = new Member(new TestNode(1n));
  member.openCall();
  member.tick();
  expect(member.sleep.isAsleep).toBe(false);
});

describe("loss of the leader's process", () => {
  function loseLeader({ clock, liveness, sleep, leaderLoss }: Member): void {
    clock.jump(ELECTION_MS);
    liveness.lose(1n);
    sleep.around(() => leaderLoss.check());
  }

  test.each([
    { named: 3n, lost: [], next: 3n },
    { named: 3n, lost: [3n], next: 4n },
    { named: 5n, lost: [5n], next: 2n },
    { named: 4n, lost: [4n, 5n], next: 2n },
    { named: 9n, lost: [], next: 2n },
  ])("the first live voter from the named successor on campaigns: %o", (given) => {
    const members = [2n, 3n, 4n, 5n]
      .filter((id) => !given.lost.some((lost) => lost === id))
      .map((id) => asleep(follower(id), given.named));
    for (const member of members) {
      for (const id of given.lost) member.liveness.lose(id);
      loseLeader(member);
      expect(member.core.leader).toBe(0n);
    }
    expect(members.filter((member) => member.campaigns() > 0).map(({ core }) => core.id)).toEqual([
      given.next,
    ]);
  });

  test.each(["asleep", "awake"])("a follower that is %s tells a returning leader the new term", (state) => {
    const member = asleep(follower());
    const hearSuccessor = (context: Uint8Array) =>
      member.hear(fromPeer(member.core, 3, MsgHeartbeat, { term: 3n, context }));
    const request = encodeSleepRequest({ round: 1, successor: 4n });
    const termsTold = () => {
      member.runTurn();
      return member.sent.splice(0).flatMap(({ to, term }) => (to === 1n ? term : []));
    };
    loseLeader(member);
    hearSuccessor(state === "asleep" ? request : NOTHING);
    expect(termsTold()).toEqual([]);
    member.liveness.revive(1n);
    expect(termsTold()).toEqual([3n]);
    hearSuccessor(request);
    member.liveness.lose(1n);
    member.liveness.revive(1n);
    expect([termsTold(), member.sleep.isAsleep], "only once").toEqual([[], true]);
  });

  test("only the leader's own wake-up signal counts as its resignation", () => {
    const member = asleep(follower(), 2n);
    const campaignsAfter = (from: bigint, fields: Partial<Message>) => {
      member.hear({ ...heartbeatResponse(member.core, from), ...fields });
      return member.campaigns();
    };
    expect(campaignsAfter(3n, { context: WAKE_UP }), "another member wakes it").toBe(0);
    expect(campaignsAfter(1n, { context: READY }), "the leader sends another signal").toBe(0);
    expect(campaignsAfter(1n, { context: WAKE_UP, term: 1n }), "in an earlier term").toBe(0);
    expect(campaignsAfter(1n, { context: WAKE_UP })).toBe(1);
  });
});

describe("a leader", () => {
  const PEERS = VOTERS.slice(1);

  function respond(member: Member, context: Uint8Array, peers = PEERS): void {
    const { core } = member;
    for (const id of peers)
      member.hear(heartbeatResponse(core, id, { context, commit: core.raft.log.committed }));
  }

  /** Creates a leader whose followers all have its log and are ready to sleep. */
  function leader(): Member {
    const member = new Member(new TestNode(1n, { voters: VOTERS }).forceLeader());
    for (const id of PEERS) member.hear(ack(member.core, id, 1n));
    respond(member, READY);
    return member;
  }

  /** Returns the round in which its heartbeats ask the others to sleep, or undefined if they do not. */
  const roundOf = (member: Member) =>
    readSleepRequest(newMessage(MsgHeartbeat, 2n, { context: member.says(MsgHeartbeat) }))?.round;

  test("asks its members to sleep after a quiet tick, and sleeps last", () => {
    const member = leader();
    expect(roundOf(member)).toBeUndefined();
    member.tick();
    respond(member, encodeAsleep(1), [2n, 3n, 4n]);
    member.tick(2 * ELECTION_TICKS);
    expect([roundOf(member), member.steps]).toEqual([1, []]);
    respond(member, encodeAsleep(1), [5n]);
    expect(member.steps).toEqual(["stop", "pause"]);
    respond(member, encodeAsleep(1), [5n]);
    expect(member.steps, "after a duplicate response").toEqual(["stop", "pause"]);
  });

  test("frees its inflight buffers when it falls asleep", () => {
    const member = leader();
    const free = vi.spyOn(member.core.node, "maybeFreeInflightBuffers");
    member.tick(ELECTION_TICKS);
    respond(member, encodeAsleep(1));
    expect(free).toHaveBeenCalledOnce();
  });

  const OBSTACLES = Object.entries<(member: Member) => unknown>({
    "transfers leadership": ({ core }) => core.node.transferLeader(2n),
    "has a read to confirm": ({ core }) => core.node.readIndex(bytes("read")),
    "has a pending call": (member) => member.openCall(),
    "has an entry that is not committed": ({ core }) => core.propose("x"),
    "probes a member": ({ core }) => core.node.reportUnreachable(2n),
    "learns that a member is no longer ready to sleep": (member) => respond(member, NOTHING, [2n]),
    "has no live majority": ({ liveness }) => {
      for (const id of [2n, 3n, 4n]) liveness.lose(id);
    },
  });

  test.each(OBSTACLES)("does not request sleep if it %s", (_, obstruct) => {
    const member = leader();
    obstruct(member);
    // Only the sleep logic ticks, because the core's ticks would end a transfer.
    for (let tick = 0; tick < 2 * ELECTION_TICKS; tick += 1) member.sleep.ticked();
    expect(roundOf(member)).toBeUndefined();
  });

  test.each(OBSTACLES)("stays awake if it %s at the last response", (_, obstruct) => {
    const member = leader();
    member.tick(ELECTION_TICKS);
    respond(member, encodeAsleep(1), [2n, 3n, 4n]);
    obstruct(member);
    respond(member, encodeAsleep(1), [5n]);
    expect(member.sleep.isAsleep).toBe(false);
  });

  test.each([
    { lag: "lacks the last entry", acknowledged: 1n, commit: 2n },
    { lag: "does not know of the last commit", acknowledged: 2n, commit: 1n },
  ])("does not request sleep while a member $lag", ({ acknowledged, commit }) => {
    const member = leader();
    const { core } = member;
    core.propose("x");
    core.settle();
    for (const id of PEERS) member.hear(ack(core, id, id === 5n ? acknowledged : 2n));
    respond(member, READY, [2n, 3n, 4n]);
    member.hear(heartbeatResponse(core, 5, { context: READY, commit }));
    member.tick(2 * ELECTION_TICKS);
    expect(roundOf(member)).toBeUndefined();
  });
});
