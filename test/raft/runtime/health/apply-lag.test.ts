// A node that has the log, but is far from having applied it, lets others lead. Uses real nodes on in-memory ports.

import { describe, expect, test } from "vitest";
import { ApplyLag } from "../../../../src/raft/runtime/health/apply-lag.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { ELECTION_MS, type Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { holdMachine, resultOf, settledGroup } from "../support.js";

/** A state machine that is held for this long is slow, but does not hang. */
const OPTIONS = { limits: { hangTimeoutMs: 1_000 * ELECTION_MS } };

async function write(group: Group, leader: Station): Promise<void> {
  await group.propose(leader.id, "x");
  await group.clock.advance(ELECTION_MS);
}

const DEPARTURES = Object.entries<(group: Group, leader: Station) => unknown>({
  "transfers leadership": (group, { node }) => resultOf(group, node.transferLeadership()),
  "hands over before a stop": (group, { node }) => resultOf(group, node.internals.handOver()),
  crashes: (group, { id }) => group.crash(id),
});

describe.each(["follower", "other"] as const)("while the %s lags", (which) => {
  async function laggingGroup() {
    const { group, leader, followers, [which]: lagging } = await settledGroup(OPTIONS);
    const release = holdMachine(lagging);
    await write(group, leader);
    return {
      group,
      leader,
      lagging,
      current: followers.find((each) => each !== lagging) ?? lagging,
      release,
    };
  }

  test.each(DEPARTURES)("the node that is up to date follows a leader that %s", async (_, depart) => {
    const { group, leader, current, release } = await laggingGroup();
    await depart(group, leader);
    expect((await group.elect()).id).toBe(current.id);
    release();
    await group.stop();
  });

  test("a node that lags less is preferred", async () => {
    const { group, leader, current, release } = await laggingGroup();
    const releaseCurrent = holdMachine(current);
    await write(group, leader);
    expect(await resultOf(group, leader.node.transferLeadership())).toBe(current.id);
    release();
    releaseCurrent();
    await group.stop();
  });

  test("it is elected if no other node is better", async () => {
    const { group, leader, current, release } = await laggingGroup();
    const releaseCurrent = holdMachine(current);
    await write(group, leader);
    group.crash(leader.id);
    const { node } = await group.elect();
    expect(node.applied).toBeLessThan(node.commit);
    release();
    releaseCurrent();
    await group.stop();
  });

  test("it reports the lag, and accepts leadership again once it has caught up", async () => {
    const { group, leader, lagging, release } = await laggingGroup();
    const { node, id } = lagging;
    const seen = () => [
      node.status().applyLagMs,
      leader.node.internals.acceptsLeadership(id),
      leader.node.internals.hasFreeSpace(id),
    ];
    expect(seen()).toEqual([expect.any(Number), false, true]);
    release();
    await group.clock.advance(2 * TICK_MS);
    expect(seen()).toEqual([undefined, true, true]);
    await group.stop();
  });
});

test.each(["leader", "follower"] as const)(
  "a command that is slow everywhere makes no node lag, until the %s has applied it",
  async (which) => {
    const { group, leader, [which]: first } = await settledGroup(OPTIONS);
    const { stations } = group;
    const releases = stations.map(holdMachine);
    const lagging = () =>
      stations.filter(({ node }) => node.status().applyLagMs !== undefined).map(({ id }) => id);
    const written = leader.node.propose(Buffer.from("x"), { deadlineMs: 100 * ELECTION_MS });
    await group.clock.advance(5 * ELECTION_MS);
    expect(lagging()).toEqual([]);
    releases[stations.indexOf(first)]?.();
    await group.clock.advance(ELECTION_MS);
    expect(lagging()).toEqual(stations.map(({ id }) => id).filter((id) => id !== first.id));
    for (const release of releases) release();
    await resultOf(group, written);
    await group.stop();
  },
);

test("a follower also lags behind a write that its group has served asleep", async () => {
  const { group, leader, follower } = await settledGroup({ ...OPTIONS, liveness: new TestLiveness() });
  await group.clock.advance(5 * ELECTION_MS);
  expect(leader.node.status().asleep).toBe(true);
  const release = holdMachine(follower);
  await write(group, leader);
  await group.clock.advance(2 * ELECTION_MS);
  expect(follower.node.status().applyLagMs).toBeDefined();
  expect(leader.node.internals.acceptsLeadership(follower.id)).toBe(false);
  release();
  await group.stop();
});

test.each([
  { behindTicks: 3, lags: false },
  { behindTicks: 20, lags: true },
])("under steady writes, a node lags always or never: %o", ({ behindTicks, lags }) => {
  const clock = new ManualClock();
  const log = { applied: 0n, committed: BigInt(behindTicks) };
  const settings = { clock, electionTimeoutMs: ELECTION_MS };
  const lag = new ApplyLag({ settings, peers: { applied: 1_000n }, isLeader: false }, log);
  const verdicts = Array.from({ length: 100 }, () => {
    clock.jump(TICK_MS);
    log.applied += 1n;
    log.committed += 1n;
    return lag.lags();
  });
  expect(new Set(verdicts.slice(10))).toEqual(new Set([lags]));
});
