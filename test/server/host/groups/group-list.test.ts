// Merging pages of groups from several processes. Each group appears once with all its reports, wherever each process's pages
// end.

import { create } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { GroupReportSchema, GroupState } from "../../../../src/gen/raftnode/host_pb.js";
import {
  type GroupPage,
  mergePages,
  pageOfGroups,
  pageSize,
} from "../../../../src/server/host/groups/group-list.js";
import type { GroupView } from "../../../../src/server/host/groups/group-view.js";
import { countGroups } from "../../../../src/server/host/monitoring/host-metrics.js";
import { propertyRuns } from "../../../support/property.js";

/** The groups that each process hosts. */
const HELD: readonly (readonly bigint[])[] = [[1n, 2n, 3n, 7n, 8n], [2n, 5n, 6n, 7n], [], [9n]];

function pageOf(process: number, fromId: bigint, size: number): GroupPage {
  const ids = (HELD[process] ?? []).filter((id) => id >= fromId);
  const processId = BigInt(process + 1);
  const groups = ids.slice(0, size).map((id) => create(GroupReportSchema, { id, processId }));
  return { groups, nextId: ids[size] ?? 0n };
}

test.each([1, 2, 3, 100])("merged pages of at most %i groups cover every report", (size) => {
  const seen: string[] = [];
  let fromId = 0n;
  do {
    const pages = HELD.map((_, process) => pageOf(process, fromId, size));
    const { groups, nextId } = mergePages(pages, size);
    expect(new Set(groups.map(({ id }) => id)).size).toBeLessThanOrEqual(size);
    expect(nextId === 0n || nextId > fromId).toBe(true);
    seen.push(...groups.map(({ id, processId }) => `${id} on ${processId}`));
    fromId = nextId;
  } while (fromId !== 0n);
  expect(seen).toEqual([
    "1 on 1",
    "2 on 1",
    "2 on 2",
    "3 on 1",
    "5 on 2",
    "6 on 2",
    "7 on 1",
    "7 on 2",
    "8 on 1",
    "9 on 4",
  ]);
});

const STATES = { opening: 0, running: 0, failed: 0, removed: 0 } as const;
const view = fc.record({
  id: fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }),
  state: fc.constantFrom<GroupView["state"]>("opening", "running", "failed", "removed"),
  leaderId: fc.option(fc.constantFrom(1n, 2n), { nil: undefined }),
  isAsleep: fc.boolean(),
  term: fc.bigInt({ min: 0n, max: 9n }),
  commit: fc.bigInt({ min: 0n, max: 9n }),
  applied: fc.bigInt({ min: 0n, max: 9n }),
  snapshotReceivers: fc.subarray([2n, 3n]),
});
const views = fc.uniqueArray(view, { selector: ({ id }) => id, maxLength: 20 }).map((given) =>
  given
    .sort((a, b) => (a.id < b.id ? -1 : 1))
    .map(
      (each): GroupView => ({
        ...each,
        addresses: new Map([[3n, "three:1"]]),
        bootstrapId: undefined,
        mismatchedPeers: [],
        isLeader: each.leaderId === 1n,
        voters: [1n, 2n],
        learners: [3n],
        error: each.state === "failed" ? new Error(`why ${each.id}`) : undefined,
      }),
    ),
);

test("paging returns every group, or every unhealthy group, exactly once", async () => {
  const property = fc.property(
    views,
    fc.integer({ min: 0, max: 5 }),
    fc.boolean(),
    (groups, limit, unhealthy) => {
      // The data of group 0 stays on a process that has left that group.
      const isUnhealthy = ({ id, state, leaderId }: GroupView) =>
        state === "failed" ||
        (state === "removed" && id !== 0n) ||
        (state === "running" && leaderId === undefined);
      const expected = unhealthy ? groups.filter(isUnhealthy) : groups;
      const seen: GroupPage["groups"][number][] = [];
      let fromId = 0n;
      do {
        const page = pageOfGroups(7n, groups, { fromId, limit, unhealthy });
        if (limit > 0) expect(page.groups.length).toBeLessThanOrEqual(limit);
        seen.push(...page.groups);
        fromId = page.nextId;
      } while (fromId !== 0n);
      expect(seen).toEqual(
        expected.map(({ id, state, leaderId, isAsleep, error, ...same }) =>
          create(GroupReportSchema, {
            id,
            processId: 7n,
            leaderId: leaderId ?? 0n,
            asleep: isAsleep,
            problem: error?.message ?? "",
            state: GroupState[state.toUpperCase() as Uppercase<GroupView["state"]>],
            voters: [1n, 2n],
            learners: [3n],
            term: same.term,
            commit: same.commit,
            applied: same.applied,
            members:
              leaderId === 1n || leaderId === undefined
                ? [{ id: 1n }, { id: 2n }, { id: 3n, address: "three:1", learner: true }]
                : [],
            snapshotReceivers: [...same.snapshotReceivers],
          }),
        ),
      );
    },
  );
  await fc.assert(property, propertyRuns(200));
});

test("a page has at most 1,000 groups, regardless of the limit", () => {
  const groups = Array.from({ length: 1_500 }, (_, at): GroupView => {
    const view = {
      state: "running",
      error: undefined,
      isLeader: false,
      leaderId: 2n,
      isAsleep: true,
      addresses: new Map(),
      bootstrapId: undefined,
      mismatchedPeers: [],
    } as const;
    const positions = { term: 1n, commit: 1n, applied: 1n };
    return { id: BigInt(at), ...view, ...positions, voters: [], learners: [], snapshotReceivers: [] };
  });
  for (const [limit, expected] of [[0, 1_000] as const, [999, 999] as const, [4_000, 1_000] as const]) {
    const page = pageOfGroups(1n, groups, { fromId: 0n, limit, unhealthy: false });
    expect([page.groups.length, page.nextId]).toEqual([expected, BigInt(expected)]);
    expect(pageSize({ limit })).toBe(expected);
  }
});

test("countGroups counts each group by state and by every other property", async () => {
  const property = fc.property(views, (groups) => {
    const counts: Record<string, number> = {
      ...STATES,
      led: 0,
      withoutLeader: 0,
      asleep: 0,
      impaired: 0,
      diverged: 0,
    };
    const count = (name: string) => {
      counts[name] = (counts[name] ?? 0) + 1;
    };
    for (const { state, leaderId, isAsleep } of groups) {
      count(state);
      if (leaderId === 1n) count("led");
      if (leaderId === undefined && state === "running") count("withoutLeader");
      if (isAsleep) count("asleep");
    }
    expect(countGroups(groups)).toEqual(counts);
  });
  await fc.assert(property, propertyRuns(100));
});
