// However a call ends, it leaves no listener on the caller's signal and holds no slot. Uses real nodes on in-memory ports.

import { getEventListeners } from "node:events";
import { create, toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { ConfChangeType, ConfChangeV2Schema } from "../../../../src/gen/eraftpb_pb.js";
import type { CallOptions } from "../../../../src/raft/runtime/calls/calls.js";
import type { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { NodeInternals } from "../../../../src/raft/runtime/node-internals.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { SILENT_LEARNER_TIMEOUTS } from "../../../../src/raft/runtime/sleep/agreement.js";
import type { CallEnding } from "../../../../src/util/call-ending.js";
import type { Cancel } from "../../../../src/util/clock.js";
import { delay } from "../../../../src/util/delay.js";
import { kept } from "../../../support/garbage.js";
import { gate } from "../../../support/gate.js";
import {
  addressOf,
  codeOf,
  ELECTION_MS,
  errorOf,
  Group,
  type Station,
} from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdDisk, resultOf } from "../support.js";

const VOTERS = [1n, 2n, 3n];
/** Members that do not run, so that there are nodes to add, promote and remove. */
const LEARNERS = [10n, 11n, 12n, 13n, 14n, 15n];
const NEW_NODES = 20n;
const COMMAND = bytesOf("four");

interface Scene {
  readonly group: Group;
  readonly leader: Station;
  readonly follower: Station;
  readonly blank: Station;
  /** The index of the entry that `noWrite` holds back. */
  next: bigint;
}

async function sceneOf(): Promise<Scene> {
  const liveness = new TestLiveness();
  for (let id = 10n; id < 30n; id += 1n) liveness.lose(id);
  const limits = { maxPendingProposals: 1, maxPendingProposalBytes: COMMAND.length, maxPendingReads: 1 };
  const group = await Group.led(VOTERS, { liveness, limits, contents: () => ({ records: [] }) });
  const leader = await group.elect();
  const follower = group.stations.find((station) => station !== leader);
  if (follower === undefined) throw new Error("the group has no leader or too few followers");
  const learners = LEARNERS.map((id) => ({ type: "addLearner", id, address: addressOf(id) }) as const);
  await group.settled(leader.node.changeMembership(learners));
  await group.propose(leader.id, "kept");
  return { group, leader, follower, blank: await group.add(30n), next: leader.node.applied + 1n };
}

/** Keeps a call waiting. Resolves with a function that removes the obstacle. */
type Obstacle = (scene: Scene) => Promise<Cancel>;

const noNetwork: Obstacle = async ({ group }) => {
  group.network.filter = () => false;
  return () => group.network.heal();
};

const noLeader: Obstacle = async ({ group, follower }) => {
  group.network.isolate(follower.id);
  await group.clock.advance(3 * ELECTION_MS);
  return () => group.network.heal();
};

const noState: Obstacle = async ({ leader: { machine } }) => {
  const snapshot = machine.snapshot.bind(machine);
  const { open, opened } = gate();
  machine.snapshot = () => opened.then(snapshot);
  return () => open();
};

const noWrite: Obstacle = async (scene) => {
  const { leader } = scene;
  scene.next = leader.node.applied + 1n;
  return () => void leader.node.propose(COMMAND).catch(() => {});
};

function noDisk(of: "leader" | "blank"): Obstacle {
  return async (scene) => holdDisk(scene[of]);
}

interface Kind {
  readonly at: "leader" | "follower" | "blank";
  readonly obstacle: Obstacle;
  /** `attempt` counts from 0. Attempts differ because a cancelled call may still have taken effect. */
  begin(node: RaftNode, options: CallOptions, attempt: number, scene: Scene): Promise<unknown>;
}

type Methods = RaftNode & NodeInternals;
type Asynchronous<K extends keyof Methods> = Methods[K] extends (...args: never[]) => Promise<unknown>
  ? K
  : never;
/** The methods that take `CallOptions`. The excluded ones do not wait, or they stop the node. */
type CallName = Exclude<
  { [K in keyof Methods]: Asynchronous<K> }[keyof Methods],
  "extendApply" | "handOver" | "requestSnapshot" | "stop" | "close" | typeof Symbol.asyncDispose
>;

const change = (begin: Kind["begin"]): Kind => ({ at: "leader", obstacle: noNetwork, begin });
const learnerAt = (attempt: number) => LEARNERS[attempt] ?? 0n;
const newNodeAt = (attempt: number) => NEW_NODES + BigInt(attempt);

/** Ordered so that all of them can be pending at once. */
const KINDS: Readonly<Record<CallName, Kind>> = {
  leaderKnown: { at: "follower", obstacle: noLeader, begin: (node, options) => node.leaderKnown(options) },
  propose: {
    at: "leader",
    obstacle: noNetwork,
    begin: (node, options) => node.propose(COMMAND, options),
  },
  readIndex: { at: "leader", obstacle: noNetwork, begin: (node, options) => node.readIndex(options) },
  confirmMajority: {
    at: "leader",
    obstacle: noNetwork,
    begin: (node, options) => node.internals.confirmMajority(options),
  },
  whenApplied: {
    at: "leader",
    obstacle: noWrite,
    begin: async (node, options, _, { next }) => node.internals.whenApplied(next, options),
  },
  initialize: {
    at: "blank",
    obstacle: noDisk("blank"),
    begin: (node, options) => node.initialize([{ id: node.id, address: addressOf(node.id) }], options),
  },
  changeMembership: change((node, options, attempt) => {
    const id = newNodeAt(attempt);
    return node.changeMembership([{ type: "addLearner", id, address: addressOf(id) }], options);
  }),
  changeMembershipTo: change((node, options, attempt) => {
    const members = VOTERS.map((id) => ({ id, address: `${attempt}:1${id}` }));
    return node.internals.changeMembershipTo(members, options);
  }),
  addLearner: change((node, options, attempt) =>
    node.addLearner(newNodeAt(attempt), addressOf(newNodeAt(attempt)), options),
  ),
  promote: change((node, options, attempt) => node.promote(learnerAt(attempt), { ...options, force: true })),
  removeNode: change((node, options, attempt) => node.removeNode(learnerAt(attempt), options)),
  updateAddress: change((node, options, attempt) => node.updateAddress(2n, `elsewhere:${attempt}`, options)),
  proposeConfChange: change((node, options, attempt) => {
    const changes = [{ type: ConfChangeType.AddLearnerNode, nodeId: newNodeAt(attempt) }];
    return node.proposeConfChange(
      toBinary(ConfChangeV2Schema, create(ConfChangeV2Schema, { changes })),
      options,
    );
  }),
  takeSnapshot: { at: "leader", obstacle: noState, begin: (node, options) => node.takeSnapshot(options) },
  openSnapshot: {
    at: "leader",
    obstacle: noState,
    begin: async (node, options) => {
      const { body } = await node.internals.openSnapshot({ ...options, take: true });
      await body.close();
    },
  },
  compact: { at: "leader", obstacle: noDisk("leader"), begin: (node, options) => node.compact(options) },
  compareStates: { at: "leader", obstacle: noNetwork, begin: (node, options) => node.compareStates(options) },
  rebuildState: { at: "leader", obstacle: noNetwork, begin: (node, options) => node.rebuildState(options) },
  transferLeadership: {
    at: "leader",
    obstacle: noNetwork,
    // Alternates the target: a cancelled transfer must not block one to another node.
    begin: (node, options, attempt, { leader }) => {
      const others = VOTERS.filter((id) => id !== leader.id);
      return node.transferLeadership(others[attempt % others.length], options);
    },
  },
};

/** The alternative to a signal that servers use. */
class CountedEnding implements CallEnding {
  readonly listeners = new Set<() => void>();
  hasEnded = false;

  onEnd(listener: () => void): Cancel {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }

  end(): void {
    this.hasEnded = true;
    for (const listener of [...this.listeners]) listener();
  }
}

test.each(Object.entries(KINDS))(
  "%s leaks nothing when it is rejected, times out or is cancelled",
  async (name, { at, obstacle, begin }) => {
    const scene = await sceneOf();
    const { group } = scene;
    const { node } = scene[at];
    // Without an obstacle, a rejected call could still take effect. leaderKnown needs one, because it always returns a known
    // leader.
    let release = name === "leaderKnown" ? await obstacle(scene) : undefined;
    let attempt = 0;
    const submit = (options: CallOptions) => begin(node, options, attempt++, scene);

    const before = node.status();
    const fired = new CountedEnding();
    fired.end();
    expect(await codeOf(submit({ signal: AbortSignal.abort() }))).toBe("aborted");
    expect(await codeOf(submit({ ending: fired }))).toBe("aborted");
    const { signal } = new AbortController();
    for (const deadlineMs of [0, -1, Number.NaN])
      expect(await codeOf(submit({ signal, deadlineMs }))).toBe("invalidArgument");
    await group.clock.settle();
    expect(node.status(), "nothing was done").toEqual(before);

    release ??= await obstacle(scene);
    attempt = 0;
    const late = codeOf(submit({ signal, deadlineMs: 50 }));
    await group.clock.advance(60);
    expect(await late).toMatch(/^(deadlineExceeded|noLeader)$/);
    expect(getEventListeners(signal, "abort")).toEqual([]);

    const caller = new AbortController();
    const aborted = codeOf(submit({ signal: caller.signal }));
    await group.clock.settle();
    expect(getEventListeners(caller.signal, "abort")).toHaveLength(1);
    caller.abort();
    expect(await aborted).toBe("aborted");

    const ending = new CountedEnding();
    const ended = codeOf(submit({ ending }));
    await group.clock.settle();
    ending.end();
    expect(await ended).toBe("aborted");
    expect(ending.listeners.size).toBe(0);

    release();
    await group.clock.advance(ELECTION_MS / 2);
    await resultOf(group, submit({ signal }));
    expect(getEventListeners(signal, "abort")).toEqual([]);
    // A group sleeps only when no call is pending and its leader has stopped waiting for the dead learners.
    await group.clock.advance((SILENT_LEARNER_TIMEOUTS + 10) * ELECTION_MS);
    expect(group.stations.map((station) => station.node.isAsleep)).toEqual(group.stations.map(() => true));
    expect(group.clock.timerCount).toBe(0);
    for (const station of group.stations)
      expect(station.node.status()).toMatchObject({ pendingProposals: 0, pendingReads: 0 });
    await group.stop();
  },
);

test.each(["fails", "stops"])(
  "all pending calls are rejected and release their signals when a node %s",
  async (how) => {
    const scene = await sceneOf();
    const { group, leader, follower, blank } = scene;
    const releases: Cancel[] = [];
    const waiting: (readonly [string, AbortSignal, Promise<RaftNodeError>])[] = [];
    for (const [name, { at, obstacle, begin }] of Object.entries(KINDS)) {
      releases.push(await obstacle(scene));
      const { signal } = new AbortController();
      const call = begin(scene[at].node, { signal, deadlineMs: 60_000 }, 0, scene);
      waiting.push([name, signal, errorOf(call)]);
      await group.clock.settle();
      expect(getEventListeners(signal, "abort"), name).toHaveLength(1);
    }
    const stopped = [leader, follower, blank].map(({ node }) => {
      if (how === "fails") node.fail(new Error("its disk is gone"));
      return node.stop({ handOverMs: 0 });
    });
    for (const release of releases) release();
    await group.settled(Promise.all(stopped));
    for (const [name, signal, ended] of waiting) {
      const { code, mayBeApplied } = await ended;
      expect(code, name).toMatch(how === "fails" ? /^(outcomeUnknown|readDropped)$/ : /^nodeStopped$/);
      expect(mayBeApplied, name).toBe(code !== "readDropped");
      expect(getEventListeners(signal, "abort"), name).toEqual([]);
    }
    await group.stop();
    expect(group.clock.timerCount).toBe(0);
  },
);

test("a call is garbage-collected after it resolves or times out", async () => {
  const scene = await sceneOf();
  const { clock } = scene.group;
  const { changeMembershipTo, transferLeadership, ...others } = KINDS;
  // These come last: the first removes the nodes that the others change, and the second changes the leader.
  const kinds = Object.entries({ ...others, changeMembershipTo, transferLeadership });
  const callers = new Map<string, WeakRef<object>>();
  const submit = (
    { at, begin }: Kind,
    attempt: number,
    how: string,
    deadlineMs?: number,
  ): Promise<unknown> => {
    const ending = new CountedEnding();
    callers.set(how, new WeakRef(ending));
    return begin(scene[at].node, { ending, deadlineMs }, attempt % LEARNERS.length, scene);
  };
  for (const [nth, [name, kind]] of kinds.entries()) {
    const release = await kind.obstacle(scene);
    const late = codeOf(submit(kind, nth + LEARNERS.length / 2, `${name}, timed out`, 50));
    await clock.advance(60);
    expect(await late, name).toMatch(/^(deadlineExceeded|noLeader)$/);
    release();
    await clock.advance(ELECTION_MS / 2);
    const resolved = submit(kind, nth, `${name}, resolved`);
    await scene.group.settled(resolved);
    await resolved;
  }
  expect(await kept(callers)).toEqual([]);
  await scene.group.stop();
});

test("a shared signal gets a single listener and aborts every call", async () => {
  const group = await Group.led(VOTERS);
  const { node } = await group.elect();
  const controller = new AbortController();
  const { signal } = controller;
  group.network.filter = () => false;
  const calls = Array.from({ length: 20 }, () => codeOf(node.readIndex({ signal })));
  const events = Array.from({ length: 20 }, () => node.events("stall", { signal }).next());
  const waits = Array.from({ length: 20 }, () => delay(group.clock, 60_000, signal));
  // Node.js warns of a leak from the eleventh listener on.
  expect(getEventListeners(signal, "abort")).toHaveLength(1);
  controller.abort();
  expect(new Set(await Promise.all(calls))).toEqual(new Set(["aborted"]));
  expect((await Promise.all(events)).every(({ done }) => done)).toBe(true);
  await Promise.all(waits);
  group.network.heal();
  await group.stop();
  expect(group.clock.timerCount).toBe(0);
});

/** The ways in which a node stops accepting calls. */
const ENDS: Readonly<Record<string, (scene: Scene, node: RaftNode) => Promise<unknown>>> = {
  "has failed": async (_, node) => node.fail(new Error("its disk is gone")),
  "is stopping": async ({ group }, node) => {
    group.network.filter = () => false;
    node.stop().catch(() => {});
  },
  "has stopped": async ({ group }, node) => group.settled(node.stop()),
  "was removed": async ({ group, leader }, node) => group.settled(leader.node.removeNode(node.id)),
};

test.each(Object.entries(ENDS))(
  "a node that %s rejects every call with mayBeApplied false",
  async (how, end) => {
    const scene = await sceneOf();
    const { group, leader, follower, blank } = scene;
    const isRemoved = how === "was removed";
    for (const { node } of isRemoved ? [follower] : [blank, follower, leader]) {
      await end(scene, node);
      const calls = Object.entries(KINDS).map(
        ([name, { begin }]) => [name, begin(node, { deadlineMs: 60_000 }, 0, scene)] as const,
      );
      for (const [name, call] of [...calls, ["requestSnapshot", node.requestSnapshot()] as const]) {
        const { code, mayBeApplied } = await errorOf(call);
        expect([code, mayBeApplied], name).toEqual([isRemoved ? "notMember" : "nodeStopped", false]);
      }
    }
    group.network.heal();
    await group.stop();
  },
);
