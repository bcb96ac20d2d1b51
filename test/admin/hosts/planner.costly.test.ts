// The moves that the planner chooses to drain processes, and to spread replicas over processes and zones.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import {
  type PlannedGroup,
  type PlannedProcess,
  planReplicas,
  type ReplicaMove,
} from "../../../src/admin/hosts/planner.js";
import { propertyRuns } from "../../support/property.js";

const ids = (count: number): bigint[] => Array.from({ length: count }, (_, at) => BigInt(at + 1));
const active = (count: number, zoneOf = (_: bigint): string => ""): PlannedProcess[] =>
  ids(count).map((id) => ({ id, zone: zoneOf(id), state: "active" }));
const onFirstThree = (count: number): PlannedGroup[] =>
  ids(count).map((id) => ({ id, voters: [1n, 2n, 3n] }));

/** @throws if a move does not fit its group */
function applied(groups: readonly PlannedGroup[], moves: readonly ReplicaMove[]): PlannedGroup[] {
  const after = new Map(groups.map((group) => [group.id, group]));
  for (const { group, from, to, learner } of moves) {
    const { voters = [], learners = [] } = after.get(group) ?? {};
    const members = [...(learner ? learners : voters)];
    if ([...voters, ...learners].includes(to) || (from !== 0n && !members.includes(from)))
      throw new Error(`group ${group} cannot move from ${from} to ${to}`);
    if (from !== 0n) members.splice(members.indexOf(from), 1);
    if (to !== 0n) members.push(to);
    after.set(
      group,
      learner ? { id: group, voters, learners: members } : { id: group, voters: members, learners },
    );
  }
  return [...after.values()];
}

function loads(processes: readonly PlannedProcess[], groups: readonly PlannedGroup[]): number[] {
  const counts = new Map<bigint, number>();
  for (const { voters, learners = [] } of groups)
    for (const id of voters.concat(learners)) counts.set(id, (counts.get(id) ?? 0) + 1);
  return processes.map(({ id }) => counts.get(id) ?? 0);
}

test("new processes get exactly their share, with the fewest moves", () => {
  const groups = onFirstThree(1_000);
  const moves = planReplicas(active(5), groups, { rebalance: true });
  expect(moves).toHaveLength(1_200);
  expect(loads(active(5), applied(groups, moves))).toEqual([600, 600, 600, 600, 600]);
  expect(planReplicas(active(5), groups)).toEqual([]);
});

test("a replica with no target is dropped, and under-replicated groups gain voters", () => {
  const leaving: PlannedProcess[] = [...active(2), { id: 3n, state: "leaving" }];
  expect(planReplicas(leaving, onFirstThree(1))).toEqual([{ group: 1n, from: 3n, to: 0n, learner: false }]);
  const single = ids(4).map((id) => ({ id, voters: [1n] }));
  expect(loads(active(5), applied(single, planReplicas(active(5), single, { replicas: 3 })))).toEqual([
    4, 2, 2, 2, 2,
  ]);
});

test("zones take precedence over an even load, and a pinned group stays", () => {
  const processes = active(5, (id) => (id <= 3n ? "a" : `${id}`));
  const groups = [...onFirstThree(30), { id: 31n, voters: [1n, 2n, 3n], pinned: true }];
  const moves = planReplicas(processes, groups, { rebalance: true });
  expect(loads(processes, applied(groups, moves))).toEqual([11, 11, 11, 30, 30]);
  expect(moves).toHaveLength(60);
});

const clusters = fc.integer({ min: 3, max: 8 }).chain((count) =>
  fc.tuple(
    fc.array(
      fc.tuple(
        fc.constantFrom("", "a", "b", "c"),
        fc.constantFrom("active", "active", "active", "leaving", "frozen"),
      ),
      {
        minLength: count,
        maxLength: count,
      },
    ),
    fc.array(fc.shuffledSubarray(ids(count), { minLength: 1, maxLength: Math.min(count, 4) }), {
      maxLength: 40,
    }),
  ),
);

test("a plan drains leaving processes, skips frozen ones and keeps replicas if it can", async () => {
  await fc.assert(
    fc.property(clusters, fc.boolean(), ([labels, members], rebalance) => {
      const processes = labels.map(([zone, state], at) => ({ id: BigInt(at + 1), zone, state }));
      const stateOf = (id: bigint): string | undefined => processes[Number(id) - 1]?.state;
      const groups = members.map((some, at) => ({
        id: BigInt(at),
        voters: some.slice(0, 3),
        learners: some.slice(3),
      }));
      const moves = planReplicas(processes, groups, { rebalance });
      const after = applied(groups, moves);
      const leaving = processes.filter(({ state }) => state === "leaving");
      expect(loads(leaving, after)).toEqual(leaving.map(() => 0));
      for (const { group, from, to } of moves) {
        expect(rebalance ? ["leaving", "active"] : ["leaving"]).toContain(stateOf(from));
        if (to !== 0n) expect(stateOf(to)).toBe("active");
        else {
          const had = members[Number(group)] ?? [];
          const free = processes.filter(({ id, state }) => state === "active" && !had.includes(id));
          expect(free.length).toBeLessThan(had.filter((id) => stateOf(id) === "leaving").length);
        }
      }
    }),
    propertyRuns(200),
  );
});

test("rebalancing spreads voters over zones or else evenly, and is idempotent", async () => {
  await fc.assert(
    fc.property(clusters, fc.boolean(), ([labels, members], hasZones) => {
      const processes = active(labels.length, (id) => (hasZones ? (labels[Number(id) - 1]?.[0] ?? "") : ""));
      const zonesOf = (some: readonly bigint[]): number =>
        new Set(some.map((id) => processes[Number(id) - 1]?.zone || id)).size;
      const groups = members.map((voters, at) => ({ id: BigInt(at), voters: voters.slice(0, 3) }));
      const after = applied(groups, planReplicas(processes, groups, { rebalance: true }));
      for (const { voters } of after)
        expect(zonesOf(voters)).toBe(Math.min(voters.length, zonesOf(ids(labels.length))));
      const counts = loads(processes, after);
      if (!hasZones) expect(Math.max(...counts) - Math.min(...counts)).toBeLessThanOrEqual(1);
      expect(planReplicas(processes, after, { rebalance: true })).toEqual([]);
    }),
    propertyRuns(200),
  );
});

test("100,000 groups spread from 80 processes to 100 in four zones", () => {
  const processes = active(100, (id) => `${id % 4n}`);
  const groups = ids(100_000).map((id) => ({
    id,
    voters: [0n, 1n, 2n].map((next) => 1n + ((id + next) % 80n)),
  }));
  const moves = planReplicas(processes, groups, { rebalance: true });
  const after = applied(groups, moves);
  expect(new Set(loads(processes, after))).toEqual(new Set([3_000]));
  expect(moves).toHaveLength(60_000);
  expect(after.filter(({ voters }) => new Set(voters.map((id) => id % 4n)).size < 3)).toEqual([]);
});
