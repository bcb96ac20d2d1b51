// `raft-node doctor`: findings from nodes' responses, and from real data folders of running and stopped nodes.

import { writeFileSync } from "node:fs";
import { mkdir, mkdtemp, readdir, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { checkCluster } from "../../../src/admin/diagnosis/check-cluster.js";
import { checkQuorums } from "../../../src/admin/diagnosis/check-recovery.js";
import type { Finding } from "../../../src/admin/diagnosis/finding.js";
import { viewsOf } from "../../../src/admin/diagnosis/group-view.js";
import type { NodeResult } from "../../../src/admin/diagnosis/node-result.js";
import { checkFolder } from "../../../src/cli/doctor/check-folder.js";
import { GroupReportSchema, GroupState, ProcessReportSchema } from "../../../src/gen/raftnode/host_pb.js";
import {
  AddressListSchema,
  NodeIdentitySchema,
  Role,
  StateAgreementSchema,
} from "../../../src/gen/raftnode/metrics_pb.js";
import { FolderLock } from "../../../src/raft/storage/folder-lock.js";
import { type PlacementCenter, startPlacementCenter } from "../../../src/store/server.js";
import { freePorts } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { complaintsOf } from "../advice.js";
import { runInProcess } from "../recorded-output.js";
import { at, type Facts, HEALTHY, members, response, silent } from "./responses.js";

const FORKED = create(StateAgreementSchema, { divergedIndex: 7n, quarantined: true, forked: true });

/**
 * Formats every finding that is not ok as `problem quorum cluster: says`. `passing` marks a transient warning that `--wait-ms`
 * waits for.
 */
function complaints(asked: readonly NodeResult[]): string[] {
  return complaintsOf(checkCluster(asked));
}

describe("nodes with addresses", () => {
  const listed = (id: bigint, address: string, facts: Facts = {}): NodeResult => {
    const addressList = create(AddressListSchema, { addresses: ["h:1", "h:2", "h:3"], advertise: address });
    return at(address, response(id, { addressList, ...facts }));
  };
  const empty = {
    membership: { members: [] },
    leaderId: 0n,
    term: 0n,
    commit: 0n,
    applied: 0n,
    waitingFor: "it waits",
  };
  const restarted = { commit: 1n, waitingFor: "it waits" };
  const alone = { membership: { members: members([1n]), index: 9n } };
  const learning = { membership: { members: members([1n], [2n]), index: 9n } };
  const [first, second] = [listed(1n, "h:1"), listed(2n, "h:2")];
  test.each<[string, readonly NodeResult[], readonly string[]]>([
    [
      "a cluster waits to form",
      [listed(7n, "h:1", empty), silent(2n)],
      ["problem node 7 awaitForming", "problem h:2 awaitForming"],
    ],
    [
      "a member has restarted before its first commit",
      [first, listed(2n, "h:2", restarted), silent(3n)],
      ["problem node 3 startListed", "passing node 2 awaitForming", "warning cluster startVoters"],
    ],
    [
      "a majority has restarted before its first commit",
      [listed(1n, "h:1", restarted), listed(2n, "h:2", restarted), silent(3n)],
      ["problem node 1 awaitForming", "problem node 2 awaitForming", "problem h:3 awaitForming"],
    ],
    [
      "a member is down",
      [first, second, silent(3n)],
      ["problem node 3 startListed", "warning cluster startVoters"],
    ],
    [
      "the address of a member leads to another member",
      [first, second, at("h:3", second)],
      ["problem node 3 sharedAddress", "warning cluster repairVoters"],
    ],
    [
      "an empty node replaces a member",
      [first, second, listed(7n, "h:3", empty)],
      ["problem node 3 awaitReplacement", "passing node 7 awaitJoining", "warning cluster repairVoters"],
    ],
    [
      "the folder of a replaced member has returned",
      [first, second, listed(7n, "h:3", { membership: { members: members([1n, 2n, 7n]) }, leaderId: 0n })],
      ["problem node 3 returnedFolder", "warning node 7 removed", "warning cluster repairVoters"],
    ],
    [
      "two volumes are swapped",
      [first, listed(3n, "h:2"), listed(2n, "h:3")],
      ["problem node 2 swappedFolders", "problem node 3 swappedFolders"],
    ],
    [
      "one node is a learner, and another is starting",
      [listed(1n, "h:1", learning), listed(2n, "h:2", { ...learning, waitingFor: "it waits" }), silent(3n)],
      ["passing h:3 startUnjoined", "passing node 2 awaitJoining", "warning cluster listMoreNodes"],
    ],
    [
      "a majority has lost its folders",
      [listed(1n, "h:1", { role: Role.PRE_CANDIDATE, leaderId: 0n }), listed(7n, "h:2", empty), silent(3n)],
      [
        "problem node 2 restoreMajority",
        "problem node 3 startNode",
        "passing node 7 restoreMajority",
        "problem cluster lostListedQuorum",
        "problem cluster awaitElection",
      ],
    ],
    [
      "two clusters were formed with one id",
      [listed(1n, "h:1", { ...alone, bootstrapId: 5n }), listed(2n, "h:2", { bootstrapId: 6n })],
      ["problem cluster twinClusters"],
    ],
  ])("the advice needs no new id or added member if %s", (_, results, expected) => {
    const findings = checkCluster(results).filter(({ severity }) => severity !== "ok");
    expect(
      findings.map(
        ({ passes, severity, subject, remedy }) =>
          `${passes ? "passing" : severity} ${subject} ${remedy?.name}`,
      ),
    ).toEqual(expected);
    for (const { check, says, advice } of findings) {
      expect(advice).not.toMatch(/member (add|init|promote|replace)|--join|new id/);
      if (check === "joining") expect(says).toBe("it waits");
      expect(says).not.toContain("nothing responds");
    }
  });

  test("a recovery names an empty successor as lost, although it responds", () => {
    const all = [...members([1n, 2n, 3n]), { id: 7n, address: "h:3", learner: true }];
    const membership = { members: all, index: 9n, votersIncoming: [1n, 2n], votersOutgoing: [1n, 2n, 3n] };
    const findings = checkCluster([listed(1n, "h:1", { membership }), silent(2n), listed(7n, "h:3", empty)]);
    const advice = findings.find(({ check }) => check === "quorum")?.advice;
    expect(advice).toContain("start nodes 2, 3 with the former data folders");
    expect(advice).toContain("from node 1, run `raft-node recover FOLDER --lost 2,3,7 ");
  });
});

test.each<[number, readonly bigint[], string, RegExp]>([
  [5, [2n], "ok", /^(5 of 5 .*, but 1 is stuck; 1 more may fail|every group)/],
  [5, [2n, 3n], "warning", /^(5 of 5 .*, but 2 are stuck|3 of 5 .*): the next failure stops all writes/],
  [3, [2n], "warning", /the next failure stops all writes/],
  [3, [2n, 3n], "warning", /writes may have to wait/],
  [3, [1n, 2n, 3n], "warning", /writes may have to wait/],
])(
  "of %i voters, the stuck ones %s lower the margin, but are not given up",
  (count, stuck, severity, says) => {
    const voters = [1n, 2n, 3n, 4n, 5n].slice(0, count);
    const factsOf = (id: bigint) => (stuck.includes(id) ? { stuck: "why" } : {});
    const nodes = voters.map((id) =>
      response(id, { membership: { members: members(voters) }, ...factsOf(id) }),
    );
    const processes = voters.map((id) => create(ProcessReportSchema, { id, metrics: { id } }));
    const state = GroupState.RUNNING;
    const reports = voters.map((processId) =>
      create(GroupReportSchema, { processId, state, leaderId: 1n, voters, ...factsOf(processId) }),
    );
    for (const findings of [checkCluster(nodes), checkQuorums({ processes }, viewsOf(reports))]) {
      const quorum = findings.filter(({ check }) => check === "quorum");
      expect(quorum).toMatchObject([{ severity, says: expect.stringMatching(says) }]);
      if (severity !== "ok") expect(quorum[0]?.advice).toContain("follow the advice for these replicas");
      expect(findings.map(({ advice }) => advice).join()).not.toMatch(/recover|remove|replace/);
    }
  },
);

describe("a joint membership needs a majority of each half", () => {
  const [voters, votersOutgoing] = [
    [1n, 4n, 5n],
    [1n, 2n, 3n],
  ];
  const all = [1n, 2n, 3n, 4n, 5n];
  test.each<[readonly bigint[], string, RegExp]>([
    [[1n, 2n, 3n, 4n, 5n], "ok", /^(3 of 3 .*; 1 more may fail|every group)/],
    [[1n, 2n, 3n, 4n], "warning", /^2 of 3 .*the new voters/],
    [[1n, 2n, 3n], "problem", /^1 of 3 .*the new voters/],
    [[1n, 4n, 5n], "problem", /^1 of 3 .*the former voters/],
  ])("with the nodes %s running, the quorum is rated %s", (running, severity, says) => {
    const membership = { members: members(all), votersIncoming: voters, votersOutgoing };
    const single = checkCluster(running.map((id) => response(id, { membership })));
    const state = GroupState.RUNNING;
    const reports = running.map((processId) =>
      create(GroupReportSchema, { processId, state, leaderId: 1n, voters, votersOutgoing }),
    );
    const expected = [{ severity, says: expect.stringMatching(says) }];
    expect(single.filter(({ check }) => check === "quorum")).toMatchObject(expected);
    expect(checkQuorums({ processes: [] }, viewsOf(reports))).toMatchObject(expected);
  });
});

describe("cluster findings", () => {
  const five = { membership: { members: members([1n, 2n, 3n, 4n, 5n]), index: 9n } };
  const four = { membership: { members: members([1n, 2n, 3n, 4n]), index: 9n } };
  const learner = { membership: { members: members([1n, 2n, 3n], [4n]), index: 9n } };
  const peer = { id: 3n, matched: 1n, nextIndex: 2n, state: "Replicate", recentActive: true };
  test.each<[string, readonly NodeResult[], readonly RegExp[]]>([
    [
      "no node responds",
      [silent(1n), silent(2n)],
      [/^problem reachable h:1: connect/, /^problem reachable h:2/],
    ],
    [
      "one of three nodes is down",
      [response(1n), response(2n), silent(3n)],
      [
        /^problem reachable node 3: no response: connect/,
        /^warning quorum .*2 of 3 voters respond, 2 are needed: the next failure/,
      ],
    ],
    [
      "a majority is down",
      [response(1n, { role: Role.FOLLOWER, leaderId: 0n }), silent(2n), silent(3n)],
      [
        /reachable node 2/,
        /reachable node 3/,
        /^problem quorum .*1 of 3/,
        /^problem leader .*no leader; the highest term is 5/,
      ],
    ],
    [
      "a known member was not queried",
      [response(1n, five), response(2n, five), response(3n, five), response(4n, five)],
      [/^problem reachable node 5: no response at h:5/],
    ],
    [
      "the leader is out of space",
      [response(1n, { outOfSpace: true }), response(2n, { outOfSpace: true }), response(3n)],
      [
        /^problem space node 1: it leads and refuses every write/,
        /^warning space node 2: as the leader it would refuse/,
      ],
    ],
    [
      "two processes respond with the same node id",
      [
        response(1n),
        response(2n),
        response(3n, { incarnation: "a" }),
        at("h:9", response(3n, { incarnation: "b" })),
      ],
      [/^problem identity node 3: two processes run as this node: h:3 and h:9$/],
    ],
    [
      "a member receives messages from two processes with the same node id",
      [response(1n, { duplicateNodes: [3n] }), response(2n), response(3n)],
      [/^problem identity node 3: two processes run as this node: node 1 receives messages from both$/],
    ],
    [
      "all nodes restarted at new addresses",
      [1n, 2n, 3n].flatMap((id) => [
        at(`new:${id}`, response(id, { role: Role.FOLLOWER, leaderId: 0n })),
        silent(id),
      ]),
      [
        /^problem address node 1: it runs at new:1, but the membership names h:1/,
        /^problem address node 2/,
        /^problem address node 3/,
        /^problem leader/,
      ],
    ],
    [
      "two nodes lead the same term",
      [response(1n), response(2n, { role: Role.LEADER, leaderId: 2n }), response(3n)],
      [/^problem leader cluster: node 1 and node 2 both lead term 5/],
    ],
    [
      "a node follows another leader",
      [response(1n), response(2n), response(3n, { leaderId: 2n, term: 4n })],
      [/^passing leader node 3: it considers node 2 the leader of term 4/],
    ],
    [
      "the client cannot reach the leader",
      [response(2n, { leaderId: 1n }), response(3n), silent(1n)],
      [/reachable node 1/, /quorum/, /^passing leader cluster: node 1 is reported as the leader/],
    ],
    [
      "a node lags",
      [response(1n), response(2n), response(3n, { applied: 10n })],
      [/^passing lag node 3: it has applied 10 of 5000/],
    ],
    [
      "a node has committed more entries than its leader, in another history",
      [response(1n), response(2n), response(3n, { commit: 9_000n, applied: 9_000n, agreement: FORKED })],
      [/^problem agreement node 3: it has committed another entry than its leader at index 7/],
    ],
    [
      "a learner has caught up",
      [
        response(1n, learner),
        response(2n, learner),
        response(3n, learner),
        response(4n, { ...learner, role: Role.LEARNER }),
      ],
      [/^warning lag learner 4: it has caught up/],
    ],
    [
      "a learner lags",
      [
        response(1n, learner),
        response(2n, learner),
        response(3n, learner),
        response(4n, { ...learner, applied: 1n }),
      ],
      [/^warning lag learner 4: it has applied 1 of 5000/],
    ],
    [
      "there are four voters",
      [1n, 2n, 3n, 4n].map((id) => response(id, four)),
      [/^warning members .*4 voters survive as many failures as 3 would: 1/],
    ],
    [
      "the leader has lost contact with a follower",
      [response(1n, { peers: [{ ...peer, recentActive: false }] }), response(2n), response(3n)],
      [/^problem peer node 3: the leader has not heard/],
    ],
    [
      "a follower is catching up from a snapshot",
      [
        response(1n, { peers: [{ ...peer, state: "Snapshot", pendingSnapshot: 77n }] }),
        response(2n),
        response(3n),
      ],
      [/^passing peer node 3: .*snapshot at index 77/],
    ],
    [
      "writes pile up",
      [response(1n, { pendingProposals: 5_000n }), response(2n), response(3n)],
      [/^warning load node 1: 5000 writes are waiting/],
    ],
    [
      "versions differ",
      [response(1n), response(2n), response(3n, { version: "1.1.0" })],
      [/^warning version .*node 3 runs 1.1.0/],
    ],
    [
      "a clock is skewed",
      [response(1n), response(2n, {}, -3_000), response(3n, {}, 60_000)],
      [/^warning clock .*node 3 is about 63 s ahead of that of node 2/],
    ],
    [
      "the endpoints belong to two clusters",
      [response(1n), response(2n, { clusterId: "d" })],
      [/^problem identity .*h:1 belongs to c, h:2 belongs to d/],
    ],
    [
      "nodes of two clusters have the same id",
      [...HEALTHY, at("h:9", response(3n, { clusterId: "d", incarnation: "another" }))],
      [/^problem identity .*h:9 belongs to d/],
    ],
    [
      "two clusters have the same cluster id, and different node ids",
      [
        response(1n, { identity: create(NodeIdentitySchema, { folders: "1;1=0011223344556677.5" }) }),
        response(7n, {
          identity: create(NodeIdentitySchema, { folders: "1;7=8899aabbccddeeff.5", restoredFrom: "b" }),
          membership: { members: members([7n, 8n]) },
          leaderId: 0n,
          commit: 40n,
        }),
      ],
      [
        /cluster 1 has its own writes up to index 5000 .* cluster 2 began with a backup, .* index 40 .* no leader/,
      ],
    ],
    [
      "one of two clusters has entries that it may have acknowledged",
      [2n, 3n].map((lastIndex) =>
        response(lastIndex, {
          identity: create(NodeIdentitySchema, { folders: `1;${lastIndex}=001122334455667${lastIndex}.5` }),
          membership: { members: members([lastIndex]) },
          commit: 1n,
          lastIndex,
        }),
      ),
      [/cluster 1 reports no writes; cluster 2 .*may have acknowledged writes/],
    ],
    [
      "a running node is not a member",
      [...HEALTHY, response(9n)],
      [/^warning members node 9: it runs at h:9 but is not a member/],
    ],
    [
      "no member is known",
      [response(1n, { membership: { members: [] }, role: Role.FOLLOWER, leaderId: 0n })],
      [/not a member/, /^problem quorum .*belong to no cluster/, /leader/],
    ],
    [
      "there is only one voter",
      [response(1n, { membership: { members: members([1n]), index: 1n } })],
      [/^warning quorum .*there is only one voter: the next failure stops all writes/],
    ],
  ])("%s", (_, asked, expected) => {
    const found = complaints(asked);
    expect(found).toEqual(expected.map((pattern) => expect.stringMatching(pattern)));
  });
});

describe("advice", () => {
  const adviceOf = (wanted: string, asked: readonly NodeResult[]) =>
    checkCluster(asked).flatMap(({ check, advice = "" }) => (check === wanted ? [advice] : []));
  const leaderless = { role: Role.FOLLOWER, leaderId: 0n };
  const moved = (id: bigint, facts: Facts = {}) => [at(`new:${id}`, response(id, facts)), silent(id)];

  test("suggests member replace for a new node at the address of a member, and no check of its network", () => {
    const newcomer = at("h:3", response(4n, { ...leaderless, membership: { members: [] } }));
    const asked = [response(1n), response(2n), newcomer];
    expect(adviceOf("members", asked)).toEqual([expect.stringContaining("member replace 3 --with 4=h:3")]);
    expect(complaints(asked)).not.toContainEqual(expect.stringContaining("knows no leader"));
  });

  test("suggests member update for a moved node, or recover if a majority has moved", () => {
    const update = (id: number) => expect.stringContaining(`raft-node member update ${id} new:${id}`);
    const recover = expect.stringMatching(
      /old addresses; or stop nodes 1, 2, 3.* recover FOLDER --members 2=new:2,3=new:3/,
    );
    expect(adviceOf("address", [response(1n), ...moved(2n), ...moved(3n)])).toEqual([update(2), update(3)]);
    const [one, two, three] = [1n, 2n, 3n].map((id) => response(id, leaderless));
    if (one === undefined || two === undefined || three === undefined)
      throw new Error("expected three nodes");
    expect(adviceOf("address", [one, two, ...moved(3n, leaderless)])).toEqual([update(3)]);
    expect(adviceOf("address", [one, ...moved(2n, leaderless), ...moved(3n, leaderless)])).toEqual([
      recover,
      recover,
    ]);
    // A node that is silent cannot help the others to change an address.
    expect(adviceOf("address", [one, silent(2n), ...moved(3n, leaderless)])).toEqual([
      expect.stringMatching(/start node 2; only if .* recover FOLDER --lost 2 --members 3=new:3 /),
    ]);
    // A learner is not needed for a quorum.
    const membership = { members: members([1n], [2n]), index: 1n };
    const alone = response(1n, { ...leaderless, membership });
    expect(adviceOf("address", [alone, ...moved(2n, { ...leaderless, membership })])).toEqual([update(2)]);
  });

  test("suggests a leadership transfer only if another voter has free space", () => {
    const full = { outOfSpace: true };
    const transfer = expect.stringMatching(
      /^transfer leadership to a node with free space .*, then free space/,
    );
    const freeSpace = expect.stringMatching(/^free space/);
    expect(adviceOf("space", [response(1n, full), response(2n, full), response(3n)])).toEqual([
      transfer,
      freeSpace,
    ]);
    expect(adviceOf("space", [response(1n, full), response(2n, full)])).toEqual([freeSpace, freeSpace]);
    const membership = { members: members([1n], [2n]), index: 1n };
    expect(adviceOf("space", [response(1n, { ...full, membership }), response(2n, { membership })])).toEqual([
      freeSpace,
    ]);
  });

  test("suggests restarting voters that are down, or else adding members", () => {
    expect(adviceOf("quorum", [response(1n), response(2n), silent(3n)])).toEqual([
      expect.stringMatching(/^start node 3 /),
    ]);
    expect(adviceOf("quorum", [response(1n, { membership: { members: members([1n]) } })])).toEqual([
      expect.stringMatching(/member add NEW-ID.*member promote NEW-ID/),
    ]);
  });
});

describe("data folder findings", () => {
  let folder = "";
  let address = "";
  let httpAddress = "";
  let center: PlacementCenter;

  beforeAll(async () => {
    const [port = 0, httpPort = 0] = await freePorts(2);
    address = `127.0.0.1:${port}`;
    httpAddress = `127.0.0.1:${httpPort}`;
    folder = await mkdtemp(join(tmpdir(), "placement-center-doctor-"));
    center = await startNode();
    return async () => {
      await center.stop();
      await rm(folder, { recursive: true, force: true });
    };
  });

  function startNode(): Promise<PlacementCenter> {
    const compaction = { afterEntries: 10, keepEntries: 2 };
    const members = new Map([[1n, address]]);
    return startPlacementCenter({
      id: 1n,
      clusterId: "c",
      dataDir: folder,
      listen: address,
      http: httpAddress,
      members,
      compaction,
      tickIntervalMs: 10,
    });
  }

  async function examineFolder(path = folder): Promise<{ status: number; findings: readonly Finding[] }> {
    const { status, lines } = await runInProcess("doctor", path, "--json");
    const { findings }: { findings: readonly Finding[] } = JSON.parse(lines[0] ?? "");
    return { status, findings };
  }

  function problemsOf(findings: readonly Finding[]): string[] {
    return findings.flatMap(({ severity, check, says }) =>
      severity === "problem" ? [`${check}: ${says}`] : [],
    );
  }

  test("reports a running node's process and identity, and no problem", async () => {
    for (let at = 0; at < 30; at += 1) await runInProcess("put", `k${at}`, "v", "-e", address);
    const { status, findings } = await examineFolder();
    expect(problemsOf(findings)).toEqual([]);
    expect(status).toBe(0);
    expect(findings).toContainEqual(
      expect.objectContaining({ check: "lock", says: expect.stringContaining(`process ${process.pid}`) }),
    );
    expect(findings).toContainEqual(
      expect.objectContaining({ check: "identity", says: "node 1 of cluster c, format version 3" }),
    );
  });

  test("over the network, a single voter is a warning and not a problem", async () => {
    const { status, lines } = await runInProcess("doctor", "-e", address);
    expect(status, lines.join("\n")).toBe(0);
    expect(lines).toContainEqual(expect.stringMatching(/^ok +clock +cluster: the nodes' clocks agree/));
    expect(lines.at(-1)).toBe("healthy, 1 warning");
    const [closedPort = 0] = await freePorts(1);
    const pages = `127.0.0.1:${closedPort},${httpAddress}`;
    const counted = await runInProcess("doctor", "-e", address, "--metrics", pages, "--json");
    const { findings }: { findings: readonly Finding[] } = JSON.parse(counted.lines[0] ?? "");
    expect([counted.status, ...problemsOf(findings)]).toEqual([
      1,
      expect.stringMatching(/^metrics: .*ECONNREFUSED/),
    ]);
    expect(findings).toContainEqual(
      expect.objectContaining({
        check: "disk",
        subject: httpAddress,
        says: expect.stringMatching(/^the 99th percentile of writes/),
      }),
    );
    const dead = await runInProcess("doctor", "-e", `127.0.0.1:${closedPort}`);
    expect([dead.status, dead.lines.at(-1)]).toEqual([1, "not healthy: 1 problem, 0 warnings"]);
  });

  test("skips the state of a node that starts during the check", async () => {
    await center.stop();
    onTestFinished(async () => {
      center = await startNode();
    });
    const lock = await FolderLock.acquire(folder, "file");
    const claim = join(folder, (await readdir(folder)).find((name) => name.startsWith("lock-")) ?? "");
    const holder = await readFile(claim);
    await lock.release();
    const findings = await checkFolder(folder, (what) => {
      if (what === "reading the state") writeFileSync(claim, holder);
    });
    await rm(claim);
    expect(findings).toContainEqual(
      expect.objectContaining({
        check: "state",
        says: expect.stringContaining("not read while the node runs"),
      }),
    );
  });

  test("reports an unreadable snapshot instead of skipping it", async () => {
    const unreadable = join(folder, "snapshots", "unreadable.snap");
    await mkdir(unreadable, { recursive: true });
    onTestFinished(() => rm(unreadable, { recursive: true }));
    const { status, findings } = await examineFolder();
    expect([status, problemsOf(findings)]).toEqual([1, [expect.stringMatching(/^snapshot: .*unreadable/)]]);
  });

  test("reports a missing folder and a folder without a node", async () => {
    const empty = temporaryFolder();
    expect(problemsOf((await examineFolder(empty)).findings)).toEqual([
      expect.stringContaining("no log in it"),
    ]);
    expect(problemsOf((await examineFolder(join(empty, "x"))).findings)).toEqual([
      expect.stringContaining("cannot be read"),
    ]);
    // These options do not apply to a folder.
    for (const option of ["--group=7", `--metrics=${httpAddress}`]) {
      const { status, notes } = await runInProcess("doctor", empty, option);
      expect([status, notes]).toEqual([2, expect.stringContaining("omit them, or omit the folder")]);
    }
  });
});
