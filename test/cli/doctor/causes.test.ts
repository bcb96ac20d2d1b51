// Findings that look alike get the advice for their own cause.

import { create } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import { checkCluster } from "../../../src/admin/diagnosis/check-cluster.js";
import type { NodeResult } from "../../../src/admin/diagnosis/node-result.js";
import { AddressListSchema, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { at, type Facts, HEALTHY, members, response, silent } from "./responses.js";

describe("the advice fits the cause", () => {
  const failed = (id: bigint, reason: string, why = "it failed"): NodeResult => ({
    endpoint: `h:${id}`,
    why,
    reason,
  });
  const expired = failed(3n, "connectionLost", "h:3: its certificate has expired");

  test.each<[string, readonly NodeResult[], readonly string[]]>([
    ["nothing listens", [failed(1n, "unreachable")], ["nameEndpoints"]],
    ["a node is stopping", [failed(1n, "shuttingDown")], ["checkServer"]],
    ["another service responds", [failed(1n, "unimplemented")], ["checkServer"]],
    [
      "an endpoint of no member denies access",
      [...HEALTHY, failed(9n, "permissionDenied")],
      ["useCredentials"],
    ],
    ["a voter's certificate has expired", [response(1n), response(2n), expired], ["matchTls", "matchTls"]],
    [
      "a majority denies access",
      [response(1n), failed(2n, "unauthenticated"), failed(3n, "unauthenticated")],
      ["useCredentials", "useCredentials", "useCredentials"],
    ],
    [
      "writes pile up on a fast disk",
      [response(1n, { pendingProposals: 5_000n }), response(2n), response(3n)],
      ["reduceLoad"],
    ],
  ])("when %s", (_, results, expected) => {
    expect(checkCluster(results).flatMap(({ remedy }) => remedy?.name ?? [])).toEqual(expected);
  });

  const tunnel = (id: bigint, facts: Facts = {}): NodeResult[] => [
    at("tunnel:1", response(id, facts)),
    ...[1n, 2n, 3n].map(silent),
  ];
  const peers = (third: { readonly recentActive?: boolean; readonly state?: string } = {}) => [
    { id: 2n, state: "Replicate", recentActive: true },
    { id: 3n, state: "Replicate", recentActive: true, ...third },
  ];
  const listing = (advertise: string) => create(AddressListSchema, { addresses: [advertise], advertise });
  const hidden = [
    "node 1 reachMembers",
    "node 3 reachMembers",
    "cluster reachMembers",
    "cluster reachLeader",
  ];

  test.each<[string, readonly NodeResult[], readonly string[]]>([
    [
      "a tunnel ends at the leader",
      tunnel(1n, { peers: peers() }),
      ["node 2 reachMembers", "node 3 reachMembers"],
    ],
    ["a tunnel ends at a follower", tunnel(2n), hidden],
    ["a tunnel ends at a slow follower", tunnel(2n, { slowWriteMs: 900 }), [...hidden, "node 2 fasterDisk"]],
    ["a tunnel ends at a follower that lists no other", tunnel(2n, { addressList: listing("h:2") }), hidden],
    [
      "tunnels end at both followers",
      [at("tunnel:3", response(3n)), ...tunnel(2n)],
      ["node 1 reachMembers", "cluster reachMembers", "cluster reachLeader"],
    ],
    [
      "a tunnel ends at a leader that has lost a follower",
      tunnel(1n, { peers: peers({ recentActive: false }) }),
      ["node 2 reachMembers", "node 3 startNode", "cluster startVoters", "node 3 checkNetwork"],
    ],
    [
      "a tunnel ends at the only survivor",
      tunnel(2n, { leaderId: 0n, addressList: listing("h:2") }),
      [
        ...["node 1 startNode", "node 3 startNode", "node 1 unlistedVoter", "node 3 unlistedVoter"],
        ...["cluster lostListedQuorum", "cluster awaitElection"],
      ],
    ],
    [
      "a follower has just stopped",
      [response(1n, { peers: peers({ state: "Probe" }) }), response(2n), silent(3n)],
      ["node 3 startNode", "cluster startVoters"],
    ],
  ])("it gives up no member that may run when %s", (_, results, expected) => {
    const findings = checkCluster(results);
    expect(findings.flatMap(({ subject, remedy }) => (remedy ? `${subject} ${remedy.name}` : []))).toEqual(
      expected,
    );
    expect(findings.map(({ severity }) => severity)).toContain("problem");
  });

  /** Node 1 has moved, and node 3 has missed that. */
  const afterMissedMove = (facts: Facts): NodeResult[] => {
    const moved = [{ id: 1n, address: "new:1", learner: false }, ...members([2n, 3n])];
    const membership = { members: moved, index: 9n };
    const addressList = create(AddressListSchema, { addresses: ["new:1", "h:2", "h:3"], advertise: "new:1" });
    return [
      at("new:1", response(1n, { membership, addressList, ...facts })),
      response(3n, { leaderId: 0n }),
      silent(1n),
    ];
  };
  const leaderless = { role: Role.FOLLOWER, leaderId: 0n };

  test("when a missed move prevents an election, it names the old address, and no step that needs a leader", () => {
    const findings = checkCluster([...afterMissedMove(leaderless), silent(2n)]);
    expect(findings.filter(({ check }) => check === "address")).toMatchObject([
      {
        severity: "problem",
        subject: "node 1",
        says: expect.stringMatching(/node 3 .* disagree about its address/),
        advice: expect.stringMatching(/old address h:1.*--endpoints h:3` shows new:1/),
      },
    ]);
    const advice = findings.map((finding) => finding.advice).join();
    expect(advice).not.toMatch(/member (remove|replace|update)|joins as a new member|start a node there/);
  });

  test.each<[string, Facts, NodeResult]>([
    ["the moved node leads", {}, silent(2n)],
    [
      "the other voters are a majority",
      leaderless,
      response(2n, {
        leaderId: 0n,
        membership: {
          members: [{ id: 1n, address: "new:1", learner: false }, ...members([2n, 3n])],
          index: 9n,
        },
      }),
    ],
  ])("it moves no node back for one that has missed the move when %s", (_, facts, second) => {
    const remedies = checkCluster([...afterMissedMove(facts), second]).map(({ remedy }) => remedy?.name);
    expect(remedies).not.toContain("missedMove");
  });

  test("when a node lags, it also points to that node's log", () => {
    const lag = checkCluster([response(1n), response(2n), response(3n, { applied: 5n })]);
    expect(lag.find(({ check }) => check === "lag")?.advice).toMatch(/read its log.*snapshot/);
  });

  test("when a tunnel ends at a moved node, it names the address that the node advertises", () => {
    const moved = at("tunnel:3", response(3n, { leaderId: 0n, addressList: listing("new:3") }));
    const address = checkCluster([moved, ...tunnel(2n)]).filter(({ check }) => check === "address");
    expect(address).toMatchObject([{ advice: expect.stringContaining("member update 3 new:3") }]);
  });

  test("when two copies of a sole voter run, it saves both before it stops one", () => {
    const membership = { members: members([1n]) };
    const copies = ["h:1", "h:9"].map((incarnation) =>
      at(incarnation, response(1n, { membership, incarnation })),
    );
    const duplicate = checkCluster(copies).find(({ severity }) => severity === "problem");
    expect(duplicate?.remedy?.options[0]?.steps).toMatchObject([
      { args: expect.arrayContaining(["snapshot", "save"]) },
    ]);
  });

  test.each([[[]], [[silent(1n)]]])(
    "when a sole voter may run on a copy, it stops that before it suggests a move (%#)",
    (others) => {
      const addressList = create(AddressListSchema, { addresses: ["h:7", "h:8"], advertise: "h:7" });
      const facts = { addressList, membership: { members: members([1n]) }, copyWarning: "it may be a copy" };
      const problems = checkCluster([at("h:7", response(1n, facts)), ...others]).filter(
        ({ severity }) => severity === "problem",
      );
      expect(problems.map(({ remedy }) => remedy?.options[0]?.steps)).toEqual([
        [{ action: "stop", nodes: ["1"] }],
      ]);
      expect(problems[0]?.remedy?.options[1]?.steps).toMatchObject([
        { args: ["member", "update", "1", "h:7", "--endpoints", "h:7"] },
      ]);
    },
  );

  test("when a node waits for a copied voter, it refers to no lost majority", () => {
    const listed = (advertise: string) => create(AddressListSchema, { addresses: ["h:7", "h:8"], advertise });
    const copy = response(1n, {
      addressList: listed("h:7"),
      membership: { members: members([1n]) },
      copyWarning: "it may be a copy",
    });
    const waiting = response(2n, {
      addressList: listed("h:8"),
      membership: { members: [] },
      waitingFor: "it waits to be added",
    });
    const findings = checkCluster([at("h:7", copy), at("h:8", waiting), silent(1n)]);
    expect(findings.map(({ remedy }) => remedy?.name)).not.toContain("restoreMajority");
  });

  test("when no member is left, it empties no folder and recovers none", () => {
    const addressList = create(AddressListSchema, { addresses: ["h:1", "h:2"], advertise: "h:2" });
    const outsider = response(2n, { addressList, membership: { members: members([1n]) } });
    const quorum = checkCluster([silent(1n), outsider]).find(({ check }) => check === "quorum");
    expect(quorum?.remedy?.options.at(-1)).toEqual({
      advice: expect.stringMatching(/backup.*loses/),
      steps: [],
    });
  });
});
