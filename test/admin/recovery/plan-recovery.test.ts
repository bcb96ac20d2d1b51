// The plan for groups after processes are lost, as a function of the survivors' reports.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { planRecovery } from "../../../src/admin/recovery/plan-recovery.js";
import { requireAllNodes } from "../../../src/admin/recovery/survivor-report.js";
import { SurvivorReportSchema } from "../../../src/gen/records/recovery_pb.js";

/** The replica of group 7 in one surviving process. Members are written as digits. */
type Survivor =
  | "missing"
  | "damaged"
  | "deleted"
  | {
      readonly voters: string;
      readonly outgoing?: string;
      readonly learners?: string;
      /** The index of the membership. */
      readonly index?: bigint;
      /** The term and index of the last entry. */
      readonly last?: readonly [bigint, bigint];
      readonly bootstrapId?: bigint;
      readonly recovered?: boolean;
    };

const ids = (digits = ""): bigint[] => [...digits].map(BigInt);

function reportOf(nodeId: bigint, survivor: Survivor) {
  if (typeof survivor === "string") {
    const [damagedGroups, deletedGroups] = [
      survivor === "damaged" ? [7n] : [],
      survivor === "deleted" ? [7n] : [],
    ];
    return create(SurvivorReportSchema, { nodeId, damagedGroups, deletedGroups });
  }
  const {
    voters,
    outgoing,
    learners,
    index = 1n,
    last: [lastTerm, lastIndex] = [2n, 9n],
    ...rest
  } = survivor;
  const confState = { voters: ids(voters), votersOutgoing: ids(outgoing), learners: ids(learners) };
  const membership = { confState, index, bootstrapId: rest.bootstrapId, recovered: rest.recovered };
  return create(SurvivorReportSchema, {
    nodeId,
    replicas: [{ groupId: 7n, lastTerm, lastIndex, membership }],
  });
}

function outcome(survivors: readonly Survivor[], order: "ascending" | "descending"): string {
  const reports = survivors.map((survivor, at) => reportOf(BigInt(at + 1), survivor));
  const { groups, unrecoverable } = planRecovery(order === "ascending" ? reports : reports.toReversed());
  const group = groups.get(7n);
  if (group === undefined) return unrecoverable.includes(7n) ? "unrecoverable" : "unchanged";
  const { confState, index } = group.membership;
  return [
    `voters ${confState?.voters.join("")}`,
    ...(confState?.learners.length ? [`learners ${confState.learners.join("")}`] : []),
    ...(group.withoutReplica.length > 0 ? [`tombstones ${group.withoutReplica.join("")}`] : []),
    `as of ${index}`,
  ].join(", ");
}

const FIVE = { voters: "12789" };
const SEVEN = { voters: "1236789" };

// The survivors are the nodes 1, 2 and so on. The nodes 6 to 9 are lost.
test.each<[string, readonly Survivor[], string]>([
  ["a group with a majority is unchanged", [{ voters: "129" }, { voters: "129" }], "unchanged"],
  ["a voter that has not opened the group counts", [{ voters: "129" }, "missing"], "unchanged"],
  ["a damaged voter does not count", [{ voters: "129" }, "damaged"], "voters 1, as of 9"],
  ["a deleted voter does not count", [{ voters: "129" }, "deleted"], "voters 1, as of 9"],
  ["half of the voters are not a majority", [{ voters: "1289" }, { voters: "1289" }], "voters 12, as of 9"],
  [
    "an outdated membership does not fork a group that has a majority",
    [{ voters: "189" }, { voters: "239", index: 5n }, { voters: "239", index: 5n }],
    "unchanged",
  ],
  [
    "an outdated membership does not hide a lost majority",
    [{ voters: "129" }, { voters: "289", index: 5n, last: [2n, 12n] }],
    "voters 2, as of 12",
  ],
  [
    "a joint configuration needs both majorities",
    [
      { voters: "129", outgoing: "189" },
      { voters: "129", outgoing: "189" },
    ],
    "voters 12, as of 9",
  ],
  [
    "a higher term beats a longer log",
    [
      { ...FIVE, last: [2n, 50n] },
      { ...FIVE, last: [3n, 20n] },
    ],
    "voters 12, as of 20",
  ],
  [
    "no majority can form without the newest log",
    [SEVEN, { ...SEVEN, last: [2n, 8n] }, { ...SEVEN, last: [2n, 11n] }],
    "voters 13, learners 2, as of 11",
  ],
  [
    "a learner stays a learner",
    [
      { voters: "289", learners: "1" },
      { voters: "289", learners: "1" },
    ],
    "voters 2, learners 1, as of 9",
  ],
  ["a learner continues if no voter survives", [{ voters: "789", learners: "1" }], "voters 1, as of 9"],
  [
    "a replica with a different bootstrap id gets no vote",
    [
      { ...FIVE, last: [1n, 1n], bootstrapId: 4n },
      { ...FIVE, last: [1n, 1n], bootstrapId: 7n },
    ],
    "voters 2, learners 1, as of 1",
  ],
  ["a member without a replica gets a tombstone", [FIVE, "missing"], "voters 1, tombstones 2, as of 9"],
  [
    "a survivor follows one that is already recovered",
    [
      { ...FIVE, index: 9n },
      { voters: "12", index: 9n, recovered: true },
    ],
    "voters 12, as of 9",
  ],
  [
    "a recovered group can be recovered again",
    [{ voters: "19", index: 20n, recovered: true }],
    "voters 1, as of 9",
  ],
  ["damaged replicas alone cannot be recovered", ["damaged", "missing"], "unrecoverable"],
])("%s", (_, survivors, expected) => {
  expect(outcome(survivors, "ascending")).toBe(expected);
  expect(outcome(survivors, "descending")).toBe(expected);
});

test("only the nodes of the newest membership must be reported or lost", () => {
  const reports = [reportOf(1n, { voters: "19", index: 8n }), reportOf(2n, { voters: "178", index: 5n })];
  expect(() => requireAllNodes(reports, [9n])).not.toThrow();
  expect(() => requireAllNodes(reports, [7n, 8n])).toThrow("nothing is known about node 9");
});
