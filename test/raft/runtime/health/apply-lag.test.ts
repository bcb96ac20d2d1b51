// A node that has the log, but is far from having applied it, lets others lead. Uses real nodes on in-memory ports.

import { describe, expect, test } from "vitest";
import { ApplyLag } from "../../../../src/raft/runtime/health/apply-lag.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { ELECTION_MS, type Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import { holdMachine, resultOf, settledGroup } from "../support.js";

/** A state machine that is held for this long is slow, but does not hang. */
const OPTIONS = { limits: { hangTimeoutMs: 1_000 * ELECTION_MS } };

async function write(group: Group, leader: Station): Promise<void> {
  await group.propose(leader.id, "x");
  await group.clock.advance(ELECTION_MS);
}

const DEPARTURES = Object.entries<(group: Group, leader: Station) => unknown>({
  "transfers leadership": (group, { node }) => resultOf(group, node.transferLeadership()),
  "hands over before a stop": (group, { node }) => resultOf(group, node.handOver()),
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
    await group.elect();
    release();
    releaseCurrent();
    await group.stop();
  });

  test("it reports the lag, and accepts leadership again once it has caught up", async () => {
    const { group, leader, lagging, release } = await laggingGroup();
    const seen = () => [lagging.node.status().applyLagMs, leader.node.hasFreeSpace(lagging.id)];
    expect(seen()).toEqual([expect.any(Number), false]);
    release();
    await group.clock.advance(2 * TICK_MS);
    expect(seen()).toEqual([undefined, true]);
    await group.stop();
  });
});

test.each([
  { behindTicks: 3, lags: false },
  { behindTicks: 20, lags: true },
])("under steady writes, a node lags always or never: %o", ({ behindTicks, lags }) => {
  const clock = new ManualClock();
  const log = { applied: 0n, committed: BigInt(behindTicks) };
  const lag = new ApplyLag({ clock, electionTimeoutMs: ELECTION_MS }, log);
  const verdicts = Array.from({ length: 100 }, () => {
    clock.jump(TICK_MS);
    log.applied += 1n;
    log.committed += 1n;
    return lag.lags();
  });
  expect(new Set(verdicts.slice(10))).toEqual(new Set([lags]));
});
