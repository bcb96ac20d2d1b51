// Tests which replicas count as stuck, and what follows for their streams and readiness. Uses real nodes on simulated time.

import { expect, test } from "vitest";
import { VIEW_PROGRESS_MS } from "../../../../src/database/protocol/views/view-stream.js";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { Readiness } from "../../../../src/server/services/monitoring/readiness.js";
import type { Cancel } from "../../../../src/util/clock.js";
import { ELECTION_MS, Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdDisk, holdMachine, settledGroup } from "../support.js";

type Scene = Awaited<ReturnType<typeof settledGroup>>;

const ignore = (): void => {};

/** Probes every node on each tick. Returns the causes of those that were stuck although they knew a leader. */
async function probeFor(
  group: Group,
  durationMs: number,
  onTick: (tick: number) => void = ignore,
): Promise<string[]> {
  const found = new Set<string>();
  for (let tick = 0; tick < durationMs / TICK_MS; tick += 1) {
    onTick(tick);
    for (const { node } of group.stations) node.internals.probeProgress();
    await group.clock.advance(TICK_MS);
    for (const { id, node } of group.stations)
      if (node.internals.stuck !== undefined && node.leaderId !== undefined)
        found.add(`${id} ${node.internals.stuck.cause}`);
  }
  return [...found];
}

function write({ node }: Station): void {
  node.propose(bytesOf("x")).catch(ignore);
}

function mute(group: Group, { id }: Station): Cancel {
  group.network.filter = ({ from }) => from !== id;
  return () => group.network.heal();
}

async function failedChecks({ node }: Station): Promise<string[]> {
  const observed = { status: () => node.status(), internals: node.internals };
  const { checks } = await new Readiness({ node: observed, probeDisk: async () => {} }).check();
  return checks.filter(({ ok }) => !ok).map(({ name }) => name);
}

const SLOW: Record<string, (scene: Scene) => Promise<string[]>> = {
  "more reads than a node accepts": ({ group, follower }) => {
    group.network.latencyMs = () => TICK_MS;
    return probeFor(group, 4 * ELECTION_MS, () => {
      for (let n = 0; n < 4; n += 1) follower.node.readIndex({ deadlineMs: 50 }).catch(ignore);
    });
  },
  "a backlog that grows": async ({ group, leader, follower }) => {
    let release = holdMachine(follower);
    const found = await probeFor(group, 6 * ELECTION_MS, (tick) => {
      if (tick % 5 === 0) write(leader);
      if (tick % 15 > 0) return;
      release();
      release = holdMachine(follower);
    });
    release();
    return found;
  },
  "a round trip above the election timeout": ({ group }) =>
    probeFor(group, 8 * ELECTION_MS, (tick) => {
      group.network.latencyMs = () => Math.min(20 * tick, 0.6 * ELECTION_MS);
    }),
  "a command that is slow on every node": async ({ group, leader }) => {
    const releases = group.stations.map(holdMachine);
    write(leader);
    const found = await probeFor(group, 4 * ELECTION_MS);
    for (const release of releases) release();
    return found;
  },
  "a long command that reports progress": async ({ group, leader, follower }) => {
    const release = holdMachine(follower);
    write(leader);
    const found = await probeFor(group, 4 * ELECTION_MS, (applyProgress) =>
      Object.assign(follower.machine, { applyProgress }),
    );
    release();
    return found;
  },
  "an election": ({ group, leader }) => {
    group.network.isolate(leader.id);
    return probeFor(group, 4 * ELECTION_MS);
  },
  "a long election on a slow link": async ({ group }) => {
    group.network.filter = () => false;
    await probeFor(group, 6 * ELECTION_MS);
    group.network.heal();
    group.network.latencyMs = () => TICK_MS;
    return probeFor(group, 4 * ELECTION_MS);
  },
  "a pause of the process": async ({ group }) => {
    group.network.latencyMs = () => 3 * TICK_MS;
    await probeFor(group, TICK_MS);
    await group.clock.stall(10 * ELECTION_MS);
    return probeFor(group, ELECTION_MS);
  },
};

test.each(Object.entries(SLOW))("no node is stuck because of %s", async (_, run) => {
  const scene = await settledGroup({ limits: { maxPendingReads: 2, maxApplyBatchEntries: 1 } });
  expect(await run(scene)).toEqual([]);
  scene.group.network.latencyMs = () => 0;
  await scene.group.clock.advance(ELECTION_MS);
  await scene.group.stop();
});

test.each<{ fault: string; cause: string; says: string; begin: (scene: Scene) => Cancel }>([
  {
    fault: "messages are lost",
    cause: "unconfirmed",
    says: "confirms none of its reads",
    begin: ({ group, follower }: Scene) => mute(group, follower),
  },
  {
    fault: "disk hangs",
    cause: "notApplying",
    says: "a write to its log",
    begin: ({ follower }: Scene) => holdDisk(follower),
  },
  {
    fault: "state machine hangs",
    cause: "notApplying",
    says: "does not apply",
    begin: ({ follower }: Scene) => holdMachine(follower),
  },
  {
    fault: "entries are lost",
    cause: "notApplying",
    says: "do not reach",
    begin: ({ group, follower }: Scene) => {
      group.network.filter = ({ to, msgType }) => to !== follower.id || msgType !== MessageType.MsgAppend;
      return () => group.network.heal();
    },
  },
])(
  "a follower whose $fault is stuck after two election timeouts, until that ends",
  async ({ begin, cause, says }) => {
    const scene = await settledGroup();
    const { group, leader, follower } = scene;
    const release = begin(scene);
    await group.propose(leader.id, "x");
    expect(await probeFor(group, 2 * ELECTION_MS - TICK_MS)).toEqual([]);
    expect(await probeFor(group, 5 * TICK_MS)).toEqual([`${follower.id} ${cause}`]);
    expect(follower.node.status().stuck?.message).toContain(says);
    release();
    await group.clock.advance(2 * ELECTION_MS);
    expect(follower.node.internals.stuck).toBeUndefined();
    await group.stop();
  },
);

test("a follower whose disk has hung for two election timeouts is stuck at its first read", async () => {
  const { group, leader, follower } = await settledGroup();
  const release = holdDisk(follower);
  await group.propose(leader.id, "x");
  await group.clock.advance(2.5 * ELECTION_MS);
  expect(follower.node.internals.stuck).toBeUndefined();
  expect(await probeFor(group, 2 * TICK_MS)).toEqual([`${follower.id} notApplying`]);
  release();
  await group.stop();
});

test("a node is unready five seconds after a probe whose read was never confirmed", async () => {
  const { group, follower } = await settledGroup();
  mute(group, follower);
  expect(await failedChecks(follower)).toEqual([]);
  await group.clock.advance(4_900);
  expect(await failedChecks(follower)).toEqual([]);
  await group.clock.advance(300);
  expect(await failedChecks(follower)).toEqual(["leader"]);
  await group.stop();
});

test("streams learn without any probe that their node is stuck, unless it knows no leader", async () => {
  const { group, follower } = await settledGroup();
  const causes: string[] = [];
  follower.node.internals.watchProgress(({ cause }) => causes.push(cause));
  group.network.isolate(follower.id);
  await group.clock.advance(4 * ELECTION_MS);
  expect([follower.node.internals.stuck?.cause, causes]).toEqual(["unconfirmed", []]);
  group.network.heal();
  mute(group, follower);
  await group.clock.advance(ELECTION_MS);
  expect(causes).toEqual(["unconfirmed"]);
  await group.stop();
});

test("streams stay on a follower that hears its leader again a round trip before a confirmation", async () => {
  const { group, follower } = await settledGroup();
  const causes: string[] = [];
  follower.node.internals.watchProgress(({ cause }) => causes.push(cause));
  group.network.latencyMs = () => TICK_MS;
  for (let outage = 0; outage < 4; outage += 1) {
    group.network.isolate(follower.id);
    await probeFor(group, 4 * ELECTION_MS);
    group.network.heal();
    await group.clock.advance(ELECTION_MS);
  }
  expect(causes).toEqual([]);
  group.network.latencyMs = () => 0;
  await group.clock.advance(ELECTION_MS);
  await group.stop();
});

test.each([
  { part: "a sole member's disk", ids: [1n], hold: holdDisk },
  { part: "a sole member's state machine", ids: [1n], hold: holdMachine },
  { part: "every member's state machine", ids: [1n, 2n, 3n], hold: holdMachine },
])("streams stay while $part hangs", async ({ ids, hold }) => {
  const group = await Group.led(ids);
  await group.clock.advance(3 * TICK_MS);
  const causes: string[] = [];
  for (const { node } of group.stations) node.internals.watchProgress(({ cause }) => causes.push(cause));
  const releases = group.stations.map((station) => hold(station));
  for (const station of group.stations) write(station);
  expect(await probeFor(group, 7 * ELECTION_MS)).toContain("1 impaired");
  for (const release of releases) release();
  await group.clock.advance(ELECTION_MS);
  expect(causes).toEqual([]);
  await group.stop();
});

test("probes share one round per election timeout, and do not count as reads", async () => {
  const { group, follower } = await settledGroup();
  await probeFor(group, 3 * ELECTION_MS);
  expect(follower.node.metrics.counters).toMatchObject({ readRounds: 3, readsServed: 0 });
  await group.stop();
});

test("streams add no round to those that their views cause", async () => {
  const { group, follower } = await settledGroup();
  follower.node.internals.watchProgress(ignore);
  for (let read = 0; read < 3; read += 1) {
    await group.settled(follower.node.readIndex());
    await group.clock.advance(VIEW_PROGRESS_MS);
  }
  expect(follower.node.metrics.counters.readRounds).toBe(3);
  await group.stop();
});

test("a group falls asleep and stays silent despite probes and streams", async () => {
  const { group } = await settledGroup({ liveness: new TestLiveness() });
  const sent = (): number[] => group.stations.map(({ node }) => node.metrics.counters.messagesSent);
  for (const { node } of group.stations) node.internals.watchProgress(ignore);
  await probeFor(group, 2 * ELECTION_MS);
  const before = sent();
  await probeFor(group, 6 * ELECTION_MS);
  expect([sent(), group.clock.timerCount]).toEqual([before, 0]);
  await group.stop();
});

test("a stream on a sleeping replica learns that its disk hangs", async () => {
  const { group, leader, follower } = await settledGroup({ liveness: new TestLiveness() });
  const causes: string[] = [];
  follower.node.internals.watchProgress(({ cause }) => causes.push(cause));
  await group.clock.advance(2 * ELECTION_MS);
  const release = holdDisk(follower);
  await group.propose(leader.id, "x");
  await group.clock.advance(3 * ELECTION_MS);
  expect(causes).toEqual(["notApplying"]);
  release();
  await group.stop();
});

test("a distant follower always counts as following, and one that only asks for votes never does", async () => {
  const { group, leader, follower, other } = await settledGroup();
  group.network.filter = ({ to }) => to !== other.id;
  group.network.latencyMs = () => 70;
  await group.clock.advance(2 * ELECTION_MS);
  const seen = new Set<string>();
  await probeFor(group, 3 * ELECTION_MS, () =>
    seen.add([follower.id, other.id].filter((id) => leader.node.internals.isFollowing(id)).join()),
  );
  expect([...seen]).toEqual([`${follower.id}`]);
  group.network.latencyMs = () => 0;
  await group.clock.advance(ELECTION_MS);
  await group.stop();
});

test("a replica that cannot send stays stuck and ends its streams while its leader sleeps and wakes", async () => {
  const [ofOthers, ofMuted] = [new TestLiveness(), new TestLiveness()];
  const { group, leader, follower, other } = await settledGroup({ liveness: ofOthers });
  const muted = await group.restart(group.crash(follower.id), { liveness: ofMuted });
  await group.clock.advance(3 * ELECTION_MS);
  expect(muted.node.isAsleep).toBe(true);
  mute(group, muted);
  ofOthers.lose(muted.id);
  for (const { id } of [leader, other]) ofMuted.lose(id);
  const causes = new Set<string>();
  muted.node.internals.watchProgress(({ cause }) => causes.add(cause));
  const verdicts = new Set<string | undefined>();
  await probeFor(group, 8 * ELECTION_MS, (tick) => {
    if (tick % 18 === 0) write(leader);
    muted.node.readIndex().catch(ignore);
    if (tick * TICK_MS >= 3 * ELECTION_MS) verdicts.add(muted.node.internals.stuck?.cause);
  });
  expect([...causes]).toEqual(["unconfirmed"]);
  expect([...verdicts]).toEqual(["unconfirmed"]);
  await group.stop();
});
