// `raft-node doctor` and `status` on multi-group nodes: the findings derived from their reports, and how much is shown.

import { create } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import { checkGroups } from "../../../src/admin/diagnosis/check-groups.js";
import { checkPlacement } from "../../../src/admin/diagnosis/check-placement.js";
import type { HostFacts } from "../../../src/admin/diagnosis/group-view.js";
import { hostJson, hostTable } from "../../../src/cli/groups/show-host.js";
import {
  GroupState,
  ProcessDirectorySchema,
  ProcessReportSchema,
  ProcessState,
} from "../../../src/gen/raftnode/host_pb.js";
import { MetricsResponseSchema, StateAgreementSchema } from "../../../src/gen/raftnode/metrics_pb.js";
import { complaintsOf, expectKnownCommands } from "../advice.js";
import { type Facts, facts, NODES, type Said } from "./host-facts.js";

/** `passing` marks a transient warning that `doctor --wait-ms` waits for. */
function complaints(given: HostFacts): string[] {
  return complaintsOf(checkGroups(given));
}

const opening = { state: GroupState.OPENING, leaderId: 0n, voters: [] };
const failed = (problem: string) => ({ state: GroupState.FAILED, problem, leaderId: 0n });

describe("doctor with many groups", () => {
  test("advises member replace for a new node at the address of one that is gone", () => {
    const { processes, groups } = facts({ groups: 0, silent: [3n] });
    const metrics = { id: 4n, clusterId: "broker", version: "1.0.0" };
    const newcomer = create(ProcessReportSchema, { id: 4n, address: "h:3", metrics });
    const directory = create(ProcessDirectorySchema, {
      entries: NODES.map((id) => ({ id, address: `h:${id}` })),
    });
    const given = { processes: [...processes, newcomer], groups, directory };
    expect(checkPlacement(given)).toMatchObject([
      { advice: expect.stringContaining("member replace 3 --with 4=h:3") },
    ]);
    expect(complaints(given)).toContain("problem reachable node 3: no response: connect ECONNREFUSED");
  });

  test.each([
    ["ignores a removed node that only an outdated replica names", ProcessState.REMOVED, 1n, false],
    ["reports a removed node that a leader still names", ProcessState.REMOVED, 2n, true],
    ["reports a node without groups that was not removed", ProcessState.ACTIVE, 1n, true],
  ])("%s", (_, state, naming, isReported) => {
    // Node 2 leads the group.
    const member = (_: bigint, node: bigint) => (node === naming ? { voters: [...NODES, 4n] } : {});
    const { processes, groups } = facts({ groups: 1, member });
    const gone = create(ProcessReportSchema, { id: 4n, address: "h:4", problem: "connect ECONNREFUSED" });
    const directory = create(ProcessDirectorySchema, { entries: [{ id: 4n, address: "h:4", state }] });
    const found = complaints({ processes: [...processes, gone], groups, directory });
    expect(found.some((each) => each.startsWith("problem reachable node 4"))).toBe(isReported);
  });

  test.each<[string, Facts, readonly string[]]>([
    ["reports nothing when all groups are healthy", {}, []],
    [
      "names a stuck node once for all its groups",
      { member: (_, node) => (node === 2n ? { stuck: "why" } : {}) },
      [
        "problem stuck groups 1, 2, 3 and 27 more: node 2 is stuck: why",
        "warning quorum groups 1, 2, 3 and 27 more: 2 of 3 voters are ready, 2 are needed: the next failure stops all writes",
      ],
    ],
    [
      "merges a thousand failures with the same cause, ignoring folder names",
      {
        groups: 1_000,
        member: (id, node) =>
          node === 2n ? failed(`groups/${id}/state: damaged`) : { leaderId: id % 2n === 0n ? 1n : 3n },
      },
      [
        "problem failed groups 1, 2, 3 and 997 more: failed on node 2: groups/1/state: damaged",
        "warning quorum groups 1, 2, 3 and 997 more: 2 of 3 voters run, 2 are needed: the next failure stops all writes",
      ],
    ],
    [
      "reports each cause separately",
      { member: (id, node) => (node === 2n && id < 3n ? failed(id === 1n ? "poisoned" : "torn") : {}) },
      [
        "problem failed group 1: failed on node 2: poisoned",
        "problem failed group 2: failed on node 2: torn",
        "warning quorum groups 1, 2: 2 of 3 voters run, 2 are needed: the next failure stops all writes",
      ],
    ],
    [
      "ignores removed members that followers still list",
      { groups: 1, member: (_, node) => (node === 2n ? {} : { voters: [...NODES, 4n, 5n] }) },
      [],
    ],
    [
      "reports an unreachable node and its effect on the groups",
      { silent: [3n], member: () => ({ leaderId: 1n }), groups: 1 },
      [
        "problem reachable node 3: no response: connect ECONNREFUSED; 1 group lacks a voter",
        "warning quorum group 1: 2 of 3 voters run, 2 are needed: the next failure stops all writes",
      ],
    ],
    [
      "reports a missing leader only in groups with a quorum",
      { member: (id, node) => (id > 2n ? {} : id === 2n && node > 1n ? failed("torn") : { leaderId: 0n }) },
      [
        "problem failed group 2: failed on nodes 2, 3: torn",
        "problem quorum group 2: 1 of 3 voters run, 2 are needed",
        "problem leader group 1: there is no leader",
      ],
    ],
    [
      "reports a node that knows no leader",
      { member: (id, node) => (id < 5n && node === 3n && id !== 2n ? { leaderId: 0n } : {}) },
      [
        "warning quorum groups 1, 3, 4: 2 of 3 voters are ready, 2 are needed: the next failure stops all writes",
        "passing leader groups 1, 3, 4: node 3 knows no leader",
      ],
    ],
    [
      "a missing leader is transient if the node votes in any affected group",
      {
        member: (id, node) => ({
          ...(id === 1n && { voters: [1n, 2n], learners: [3n] }),
          leaderId: id < 3n && node === 3n ? 0n : 2n,
        }),
      },
      [
        "warning quorum group 1: 2 of 2 voters run, 2 are needed: the next failure stops all writes",
        "warning quorum group 2: 2 of 3 voters are ready, 2 are needed: the next failure stops all writes",
        "passing leader groups 1, 2: node 3 knows no leader",
        "warning balance node 2: it leads 30 of 30 groups, its share is 10",
      ],
    ],
    [
      "reports a node that follows a stale leader",
      {
        member: (id, node) =>
          id < 3n && node === 1n
            ? { leaderId: 1n, term: id }
            : { leaderId: id % 2n === 0n ? 3n : 2n, term: 4n },
      },
      ["passing leader groups 1, 2: node 1 considers node 1 the leader"],
    ],
    [
      "takes the membership from the newest leader or its followers",
      {
        silent: [2n],
        member: (id, node) =>
          id > 1n ? {} : node === 1n ? { leaderId: 1n, term: 3n } : { term: 4n, voters: [2n, 3n] },
      },
      [
        "problem reachable node 2: no response: connect ECONNREFUSED; 30 groups lack a voter",
        "problem quorum group 1: 1 of 2 voters run, 2 are needed",
        "warning quorum groups 2, 3, 4 and 26 more: 2 of 3 voters run, 2 are needed: the next failure stops all writes",
      ],
    ],
    [
      "reports no second leader without a term",
      { member: (id, node) => (id === 1n && node === 1n ? { leaderId: 1n } : {}) },
      [],
    ],
    [
      "reports lagging voters, but not lagging learners",
      {
        member: (id, node) => ({
          term: 4n,
          commit: node === 3n ? 100n : 5_000n,
          applied: 4_000n,
          ...(id < 3n && node === 3n && { applied: 10n * id }),
          ...(id === 3n && { voters: [1n, 2n], learners: [3n], applied: node === 3n ? 10n : 5_000n }),
        }),
      },
      [
        "warning quorum group 3: 2 of 2 voters run, 2 are needed: the next failure stops all writes",
        "passing lag groups 1, 2: node 3 has applied 30 of 10000 entries",
      ],
    ],
    [
      "reports the voters that the newest leader sends a snapshot to",
      {
        member: (id, node) => {
          if (id > 4n) return {};
          if (id === 4n && node === 1n) return { leaderId: 1n, term: 3n, snapshotReceivers: [2n] };
          return { leaderId: 2n, term: 4n, snapshotReceivers: node === 2n && id !== 3n ? [3n, 9n] : [] };
        },
      },
      [
        "warning quorum groups 1, 2, 4: 2 of 3 voters are ready, 2 are needed: the next failure stops all writes",
        "passing leader group 4: node 1 considers node 1 the leader",
        "passing peer groups 1, 2, 4: node 3 is catching up from a snapshot",
      ],
    ],
    [
      "gives a lasting warning for a node that is waiting to be added",
      {
        member: (id, node) =>
          id > 1n ? {} : node === 3n ? { leaderId: 0n, voters: [] } : { leaderId: 2n, voters: [1n, 2n] },
      },
      [
        "warning quorum group 1: 2 of 2 voters run, 2 are needed: the next failure stops all writes",
        "warning leader group 1: node 3 knows no leader",
      ],
    ],
    [
      "ignores a non-voter that has not opened its group yet",
      {
        member: (id, node) => (id > 1n ? {} : node === 3n ? opening : { leaderId: 2n, voters: [1n, 2n] }),
      },
      ["warning quorum group 1: 2 of 2 voters run, 2 are needed: the next failure stops all writes"],
    ],
    [
      "reports the groups that a starting node has not opened yet",
      { member: (id, node) => (id < 3n && node === 3n ? opening : { leaderId: id % 2n === 0n ? 1n : 2n }) },
      [
        "passing opening groups 1, 2: node 3 has not opened them yet",
        "warning quorum groups 1, 2: 2 of 3 voters run, 2 are needed: the next failure stops all writes",
      ],
    ],
    [
      "tells a majority that is opening from one that is lost",
      { groups: 2, member: (id, node) => (node === 1n ? { leaderId: 0n } : id === 1n ? opening : null) },
      [
        "problem members group 2: node 2 is a member, and does not have it",
        "problem members group 2: node 3 is a member, and does not have it",
        "passing opening group 1: node 2 has not opened it yet",
        "passing opening group 1: node 3 has not opened it yet",
        "problem quorum group 1: writes wait for voters that are still opening",
        "problem quorum group 2: 1 of 3 voters run, 2 are needed",
      ],
    ],
    [
      "does not speak of the next failure if too few voters are ready already",
      { groups: 1, member: (_, node) => (node === 2n ? {} : { leaderId: 0n }) },
      [
        "warning quorum group 1: 1 of 3 voters are ready, 2 are needed: writes may have to wait for voters that are not ready",
        "passing leader group 1: node 1 knows no leader",
        "passing leader group 1: node 3 knows no leader",
      ],
    ],
    [
      "reports unopened groups when all nodes are starting and no members are known",
      { groups: 1, member: () => opening },
      [
        ...NODES.map((node) => `passing opening group 1: node ${node} has not opened it yet`),
        "problem quorum group 1: writes wait for voters that are still opening",
      ],
    ],
    [
      "reports a member that lacks its group",
      { member: (id, node) => (id === 7n && node === 3n ? null : {}) },
      [
        "problem members group 7: node 3 is a member, and does not have it",
        "warning quorum group 7: 2 of 3 voters run, 2 are needed: the next failure stops all writes",
      ],
    ],
    [
      "reports the leftover data of a removed member",
      {
        member: (id, node) =>
          id > 1n ? {} : node === 3n ? { state: GroupState.REMOVED } : { leaderId: 2n, voters: [1n, 2n] },
      },
      [
        "warning failed group 1: removed from node 3, where the data still is",
        "warning quorum group 1: 2 of 2 voters run, 2 are needed: the next failure stops all writes",
      ],
    ],
    [
      "reports unbalanced leaders",
      { member: () => ({ leaderId: 1n }) },
      ["warning balance node 1: it leads 30 of 30 groups, its share is 10"],
    ],
    [
      "tolerates a slight leader imbalance",
      { groups: 60, member: (id) => ({ leaderId: id <= 35n ? 1n : (id % 2n) + 2n }) },
      [],
    ],
    [
      "reports a node that leads just more groups than is tolerated",
      { groups: 60, member: (id) => ({ leaderId: id <= 36n ? 1n : (id % 2n) + 2n }) },
      ["warning balance node 1: it leads 36 of 60 groups, its share is 20"],
    ],
    [
      "tolerates a voter that is slightly behind",
      {
        member: (_, node) => ({
          term: 4n,
          commit: 5_000n,
          applied: node === 3n ? 4_000n : 5_000n,
        }),
      },
      [],
    ],
    [
      "reports differing versions and clocks",
      {
        process: (node) =>
          node === 2n ? { version: "1.1.0" } : { clockAheadMs: node === 3n ? 60_000n : 0n },
      },
      [
        "warning version cluster: node 1 runs 1.0.0; node 2 runs 1.1.0; node 3 runs 1.0.0",
        "warning clock cluster: the clock of node 3 is about 60 s ahead of that of node 1",
      ],
    ],
    [
      "reports the leftover data of removed members per node",
      {
        member: (id, node) =>
          id > 2n
            ? {}
            : node === 1n
              ? { leaderId: 1n, voters: [1n] }
              : { state: GroupState.REMOVED, leaderId: 0n },
      },
      [
        "warning failed groups 1, 2: removed from node 2, where the data still is",
        "warning failed groups 1, 2: removed from node 3, where the data still is",
        "warning quorum groups 1, 2: the only voter runs: the next failure stops all writes",
      ],
    ],
    [
      "only warns of a full log on a node that leads no group",
      { groups: 1, outOfSpace: [1n] },
      ["warning space node 1: as the leader it would refuse every write: its log or its disk is full"],
    ],
    [
      "reports a full log",
      { outOfSpace: [1n] },
      [
        "problem space node 1: its disk or log is full: it refuses every write to the 10 groups that it leads",
      ],
    ],
  ])("%s", (_, given, expected) => {
    expect(complaints(facts(given))).toEqual(expected);
  });
});

test("doctor suggests restarting voters that are down, or else adding replicas", () => {
  const adviceOf = (given: Facts) =>
    checkGroups(facts(given)).flatMap(({ check, advice = "" }) => (check === "quorum" ? [advice] : []));
  const member = () => ({ leaderId: 1n });
  expect(adviceOf({ groups: 1, silent: [3n], member })).toEqual([expect.stringMatching(/^start node 3 /)]);
  const alone = () => ({ leaderId: 1n, voters: [1n, 2n] });
  expect(adviceOf({ groups: 1, member: alone })).toEqual([expect.stringContaining("rebalance --replicas 3")]);
});

const damaged = { ...failed("a checksum does not match"), damaged: true, voters: [] };

test.each<[string, Facts, string, RegExp]>([
  [
    "a lost quorum",
    { silent: [2n, 3n] },
    "quorum",
    /start nodes 2, 3;.*give up the writes.*recover FOLDER --lost 2,3 /,
  ],
  [
    "a majority that is opening while another node is silent",
    { silent: [3n], member: (_, node) => (node === 2n ? opening : { leaderId: 0n }) },
    "quorum",
    /^wait for them to open; if they never do, .* log of node 2, .* stop it and keep its folder: [^;]*$/,
  ],
  [
    "a group that lacks a majority even with the replica that is opening",
    {
      silent: [3n],
      member: (_, node) => (node === 2n ? opening : { leaderId: 0n, voters: [...NODES, 4n, 5n] }),
    },
    "quorum",
    /give up the writes.*recover FOLDER --lost 3/,
  ],
  [
    "a damaged replica",
    { member: (_, node) => (node === 3n ? damaged : {}) },
    "failed",
    /member rebuild 3`$/,
  ],
  [
    "a majority of damaged replicas",
    { member: (_, node) => (node === 1n ? {} : damaged) },
    "quorum",
    /gives up the writes.*recover FOLDER --survivors REPORTS/,
  ],
  [
    "a group with only empty replicas",
    { groups: 1, member: () => ({ leaderId: 0n, voters: [] }) },
    "members",
    /member init.*group delete 1 --confirm broker/,
  ],
  [
    "a group that has failed on all nodes",
    { groups: 1, member: () => failed("no memory") },
    "failed",
    /stop node 1 and start it again/,
  ],
  [
    "a node that has moved while another is silent",
    { silent: [2n], member: () => ({ leaderId: 0n, members: [{ id: 3n, address: "old:3" }] }) },
    "address",
    /start node 2; only if .* recover FOLDER --lost 2 --members 3=h:3 /,
  ],
  [
    "a silent node that cannot be replaced",
    { groups: 1, silent: [2n], member: () => ({ voters: [1n, 2n] }) },
    "reachable",
    /cannot be replaced without a majority/,
  ],
  [
    "a damaged replica in a group without a majority",
    { silent: [2n], member: (_, node) => (node === 3n ? damaged : {}) },
    "failed",
    /follow the advice on the quorum first/,
  ],
  ["a group with only damaged replicas", { member: () => damaged }, "failed", /only a backup has the data/],
  [
    "a parent that failed in a split",
    { member: (_, node) => (node === 3n ? { ...failed("the split failed"), splitFailed: true } : {}) },
    "failed",
    /repeats the split.*Delete neither group/,
  ],
])("doctor gives the remedy for %s", (_, given, wanted, remedy) => {
  const advice = checkGroups(facts(given)).flatMap(({ check, advice = "" }) =>
    check === wanted ? advice : [],
  );
  expect(advice).toEqual([expect.stringMatching(remedy)]);
  expectKnownCommands(advice.join());
});

test("doctor advises the restart of a node that has the failure in question", () => {
  const found = checkGroups(facts({ member: (_, node) => failed(node === 3n ? "late" : "early") }));
  expect(found.filter(({ check }) => check === "failed").map(({ advice }) => advice)).toEqual([
    expect.stringContaining("stop node 1"),
    expect.stringContaining("stop node 3"),
  ]);
});

test("does not call a group safe if no replica knows its voters", () => {
  const found = checkGroups(facts({ groups: 1, member: () => ({ ...damaged, voters: [] }) }));
  expect(found.filter(({ check }) => check === "quorum")).toMatchObject([
    { says: "every group with known voters survives the failure of a node" },
  ]);
});

test("an unreachable endpoint without members is only a warning", () => {
  const { processes, groups } = facts({});
  const nobody = create(ProcessReportSchema, { address: "h:9", problem: "connect ECONNREFUSED" });
  expect(complaints({ processes: [nobody, ...processes], groups })).toEqual([
    "warning reachable h:9: no response, and no group has a member there",
  ]);
});

test("reports only the cluster mismatch for two clusters with the same node ids", () => {
  const { processes, groups } = facts({});
  const others = processes.map(({ id }) => {
    const metrics = create(MetricsResponseSchema, { id, clusterId: "other", incarnation: "another" });
    return create(ProcessReportSchema, { id, address: `other:${id}`, metrics });
  });
  expect(complaints({ processes: [...processes, ...others], groups })).toEqual([
    expect.stringMatching(
      /^problem identity cluster: .* different clusters: h:1 belongs to broker, .*, other:3 belongs to other$/,
    ),
  ]);
});

test("reports a duplicate node that another node has detected", () => {
  const { processes, groups } = facts({});
  const metrics = create(MetricsResponseSchema, {
    id: 1n,
    clusterId: "broker",
    version: "1.0.0",
    duplicateNodes: [2n],
  });
  const heard = create(ProcessReportSchema, { id: 1n, address: "h:1", metrics });
  expect(complaints({ processes: [heard, ...processes.slice(1)], groups })).toEqual([
    "problem identity node 2: two processes run as this node: node 1 receives messages from both",
  ]);
});

describe("status with many groups", () => {
  const unhealthy = (given: HostFacts): HostFacts => ({
    ...given,
    groups: given.groups.filter(({ state }) => state !== GroupState.RUNNING),
  });

  test("shows each node, and names one that does not respond in the summary", () => {
    const lines = hostTable(unhealthy(facts({ silent: [3n] })));
    expect(lines[1]?.split(/ {2,}/).slice(0, 4)).toEqual(["h:1", "1", "30", "10"]);
    expect(lines[3]).toMatch(/^h:3 +3 +no response$/);
    expect(lines).toContain("connect ECONNREFUSED");
    expect(lines.at(-1)).toBe(
      "20 groups have a leader, but 1 node does not respond; `raft-node doctor` says what to do",
    );
  });

  test("calls the groups healthy if all nodes respond", () => {
    expect(hostTable(unhealthy(facts({}))).at(-1)).toBe("30 groups have a leader, and none is unhealthy");
  });

  test("shows each count in its column", () => {
    const sums = {
      running: 11,
      led: 12,
      asleep: 13,
      withoutLeader: 14,
      opening: 15,
      failed: 16,
      removed: 17,
    };
    const metrics = { clusterId: "c", version: "1.0.0", outOfSpace: true };
    const process = create(ProcessReportSchema, { id: 1n, address: "h:1", metrics, groups: sums });
    const given = { processes: [process], groups: [] };
    const [names = [], cells = []] = hostTable(given).map((line) => line.trim().split(/ {2,}/));
    expect(Object.fromEntries(names.map((name, at) => [name, cells[at]]))).toEqual({
      endpoint: "h:1",
      id: "1",
      running: "11",
      led: "12",
      asleep: "13",
      "without leader": "14",
      opening: "15",
      failed: "16",
      removed: "17",
      version: "1.0.0",
    });
    expect(hostJson(given).map((line): unknown => JSON.parse(line))).toEqual([
      { endpoint: "h:1", id: "1", ...metrics, groups: sums },
    ]);
  });

  test("merges similar unhealthy groups in text, and lists each one in JSON", () => {
    const given = unhealthy(facts({ groups: 1_000, member: (_, node) => (node > 1n ? failed("torn") : {}) }));
    const lines = hostTable(given);
    expect(lines.at(-1)).toMatch(/^1, 2, 3 and 997 more +2, 3 +failed: torn$/);
    expect(hostJson(given)).toHaveLength(3 + 2_000);
  });

  test("merges groups only if states and nodes match, and counts each group once", () => {
    const troubles: Readonly<Record<string, Said>> = {
      "1 on 1": failed("groups/1/state: torn"),
      "1 on 2": opening,
      "2 on 1": failed("groups/2/state: torn"),
      "2 on 2": opening,
      "3 on 2": opening,
      "4 on 3": opening,
      "5 on 3": { state: GroupState.REMOVED },
    };
    const given = unhealthy(facts({ groups: 6, member: (id, node) => troubles[`${id} on ${node}`] ?? {} }));
    expect(hostTable(given).slice(4)).toEqual([
      "",
      "5 groups have a leader, and 5 are unhealthy; `raft-node doctor` says what to do:",
      "group  on node  state",
      "1, 2   1        failed: groups/1/state: torn",
      "       2        opening",
      "3      2        opening",
      "4      3        opening",
      "5      3        removed",
    ]);
  });

  test("shows an unreachable endpoint without an id, and uses the singular for one group", () => {
    const { processes, groups } = facts({
      groups: 1,
      member: (_, node) => (node === 1n ? { ...failed("torn"), leaderId: 2n } : {}),
    });
    const nobody = create(ProcessReportSchema, { address: "h:9", problem: "it is away" });
    const given = unhealthy({ processes: [nobody, ...processes], groups });
    expect(hostTable(given)[1]).toMatch(/^h:9 +no response$/);
    expect(hostTable(given)).toContainEqual(
      expect.stringMatching(/^1 group has a leader, and 1 is unhealthy/),
    );
    const said = hostJson(given).map((line): unknown => JSON.parse(line));
    expect([said[0], said.at(-1)]).toEqual([
      { endpoint: "h:9", id: "0", problem: "it is away" },
      { group: "1", id: "1", state: "failed", problem: "torn", leaderId: "2" },
    ]);
  });

  test.each([
    ["knows no leader", { leaderId: 0n }],
    ["cannot serve: it hangs", { impairment: "it hangs" }],
    [
      "its state differs from another replica's",
      { agreement: create(StateAgreementSchema, { disputedIndex: 5n }) },
    ],
  ])("shows a running group as `%s`", (shown, report) => {
    const lines = hostTable(facts({ groups: 1, member: () => report }));
    expect(lines.at(-1)).toMatch(new RegExp(`^1 +1, 2, 3 +${shown}$`));
  });

  test.each([
    [20, /failed: torn x{20}$/],
    [21, /^and more; --json lists all$/],
  ])("lists at most twenty of %d distinct problems", (groups, last) => {
    const member = (id: bigint, node: bigint) => (node > 2n ? failed(`torn ${"x".repeat(Number(id))}`) : {});
    const lines = hostTable(unhealthy(facts({ groups, member })));
    expect(lines.filter((line) => line.includes("torn"))).toHaveLength(20);
    expect(lines.at(-1)).toMatch(last);
  });
});
