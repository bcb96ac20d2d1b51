// Balancing leaders across processes. All processes prefer the same leader, and none is given a group before it is ready.

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { GroupQueue } from "../../../../src/raft/shared/group-queue.js";
import { electionTicks, preferredLeader } from "../../../../src/server/group/preferred-leader.js";
import { type BalancedGroup, LeaderBalance } from "../../../../src/server/host/groups/leader-balance.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { seenBy, TestLiveness } from "../../../support/node-liveness.js";
import { propertyRuns } from "../../../support/property.js";

/** Long enough for one round. */
const LONG_MS = 5_000;
const VOTERS = [1n, 2n, 3n];
const IDS = Array.from({ length: 1_000 }, (_, at) => BigInt(at));

function leadersOf(ids: readonly bigint[], mayLead: (id: bigint) => boolean = () => true) {
  return ids.map((id) => preferredLeader(id, VOTERS, mayLead));
}

function countsOf(leaders: readonly (bigint | undefined)[]): number[] {
  return VOTERS.map((voter) => leaders.filter((leader) => leader === voter).length);
}

describe("preferredLeader", () => {
  test.each([1n, 2n, 3n, 8n, 100n])("spreads leaders evenly over group ids that are %s apart", (distance) => {
    for (const count of countsOf(leadersOf(IDS.map((id) => id * distance)))) {
      expect(Math.abs(count - IDS.length / VOTERS.length)).toBeLessThan(10);
    }
  });

  test("moves only an unavailable node's groups, evenly to the other nodes", () => {
    const before = leadersOf(IDS);
    const after = leadersOf(IDS, (id) => id !== 2n);
    const moved = after.filter((leader, at) => leader !== before[at]);
    expect(moved).toHaveLength(before.filter((leader) => leader === 2n).length);
    const [first = 0, , third = 0] = countsOf(moved);
    expect(Math.abs(first - third)).toBeLessThan(20);
  });

  test("returns undefined if no node may lead", () => {
    expect(preferredLeader(7n, VOTERS, () => false)).toBeUndefined();
  });
});

test("the preferred leader times out first, unless election ticks are configured", () => {
  const first = electionTicks({ electionTick: 20 }, true);
  const others = electionTicks({ electionTick: 20 }, false);
  expect(first).toMatchObject({ electionTick: 20, minElectionTick: 20 });
  expect(others.minElectionTick).toBeGreaterThanOrEqual(first.maxElectionTick ?? Number.NaN);
  expect(electionTicks({ maxElectionTick: 30 }, false)).toEqual({ maxElectionTick: 30 });
});

/** Conditions that may prevent a transfer. */
const OBSTACLES = [
  "none",
  "behind",
  "probed",
  "restoring",
  "full",
  "transferring",
  "joint",
  "moved",
  "refused",
  "elsewhere",
] as const;

/** A group of three that this process leads, and that transfers leadership on request. */
class LedGroup implements BalancedGroup {
  leaderId: bigint;
  matched: bigint;
  attempts = 0;
  readonly membership: BalancedGroup["node"]["membership"];

  constructor(
    readonly id: bigint,
    readonly obstacle: (typeof OBSTACLES)[number] = "none",
  ) {
    this.leaderId = obstacle === "elsewhere" ? 2n : 1n;
    this.matched = obstacle === "behind" ? 4n : 5n;
    this.membership = {
      voters: VOTERS,
      votersOutgoing: obstacle === "joint" ? [1n] : [],
      addresses: obstacle === "moved" ? new Map(VOTERS.map((id) => [id, "old:1"])) : new Map(),
    };
  }

  readonly node = this;

  get isLeader(): boolean {
    return this.leaderId === 1n;
  }

  status() {
    const state = this.obstacle === "probed" ? ("Probe" as const) : ("Replicate" as const);
    const committedIndex = this.obstacle === "restoring" ? 1n : 4n;
    const progress = VOTERS.map((id) => ({ id, state, matched: this.matched, committedIndex }));
    const transferringTo = this.obstacle === "transferring" ? 2n : undefined;
    return { commit: 5n, firstIndex: 3n, transferringTo, progress };
  }

  readonly internals = { acceptsLeadership: () => this.obstacle !== "full" };

  async transferLeadership(to: bigint): Promise<bigint> {
    this.attempts += 1;
    if (this.obstacle === "refused") throw new Error("it is not ready after all");
    this.leaderId = to;
    return to;
  }
}

function balanceOf(groups: readonly LedGroup[], liveness: TestLiveness, clock: ManualClock): LeaderBalance {
  const others = seenBy(1n, liveness);
  return new LeaderBalance({
    self: 1n,
    groups: () => groups,
    addresses: () => new Map(),
    liveness: others,
    queue: new GroupQueue(clock, 1_000),
    clock,
    logger: SILENT,
  });
}

function balanced() {
  const clock = new ManualClock();
  const liveness = new TestLiveness();
  const groups = IDS.slice(0, 30).map((id) => new LedGroup(id));
  const balance = balanceOf(groups, liveness, clock);
  const leaders = () => groups.map(({ leaderId }) => leaderId);
  return { clock, liveness, groups, balance, leaders };
}

describe("a process that leads all groups", () => {
  test("balances automatically, but not right after it or the target has started", async () => {
    const { clock, liveness, groups, balance, leaders } = balanced();
    liveness.lose(3n);
    balance.start();
    liveness.revive(2n);
    await clock.advance(9_000);
    expect(new Set(leaders())).toEqual(new Set([1n]));
    await clock.advance(7_000);
    expect(leaders()).toContain(2n);
    expect(leaders()).not.toContain(3n);
    liveness.revive(3n);
    await clock.advance(16_000);
    expect(leaders()).toContain(3n);
    // The process flaps.
    for (const group of groups) group.leaderId = 1n;
    liveness.lose(3n);
    liveness.revive(3n);
    await clock.advance(9_000);
    expect(leaders()).toContain(2n);
    expect(leaders()).not.toContain(3n);
    balance.stop();
    expect(clock.timerCount).toBe(0);
  });
});

test("a round transfers every eligible group and counts the rest as waiting", async () => {
  const group = fc.record({ id: fc.bigInt({ min: 0n, max: 50n }), obstacle: fc.constantFrom(...OBSTACLES) });
  const groupsOf = fc.uniqueArray(group, { selector: ({ id }) => id, maxLength: 30 });
  const property = fc.property(groupsOf, fc.subarray([2n, 3n]), async (given, lost) => {
    const clock = new ManualClock();
    const liveness = new TestLiveness();
    for (const id of lost) liveness.lose(id);
    const groups = given.map(({ id, obstacle }) => new LedGroup(id, obstacle));
    const balance = balanceOf(groups, liveness, clock);
    for (let round = 0; round < 2; round += 1) {
      const expected = { moved: 0, waiting: 0 };
      const leaders = groups.map(({ id, leaderId, obstacle }) => {
        const preferred = preferredLeader(id, VOTERS, (voter) => !lost.includes(voter)) ?? 1n;
        if (leaderId !== 1n || preferred === 1n) return leaderId;
        expected[obstacle === "none" ? "moved" : "waiting"] += 1;
        return obstacle === "none" ? preferred : leaderId;
      });
      const attempts = groups.map((each) => each.attempts);
      const rounds = Promise.all([balance.run(), balance.run()]);
      await clock.advance(LONG_MS);
      expect(await rounds).toEqual([expected, expected]);
      expect(groups.map(({ leaderId }) => leaderId)).toEqual(leaders);
      // A concurrent call joins the running round.
      for (const [at, each] of groups.entries()) expect(each.attempts - (attempts[at] ?? 0)).toBeLessThan(2);
    }
    balance.stop();
    expect(clock.timerCount).toBe(0);
  });
  await fc.assert(property, propertyRuns(50));
});

test("a stopped balancer transfers nothing", async () => {
  const { clock, balance, leaders } = balanced();
  balance.start();
  const round = balance.run();
  balance.stop();
  const before = leaders();
  await clock.advance(60_000);
  await round;
  expect(leaders()).toEqual(before);
  // Simulates a process that is closed during startup.
  balance.start();
  expect(clock.timerCount).toBe(0);
});
