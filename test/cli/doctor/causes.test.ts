// Findings that look alike get the advice for their own cause.

import { create } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import { checkCluster } from "../../../src/admin/diagnosis/check-cluster.js";
import type { NodeResult } from "../../../src/admin/diagnosis/node-result.js";
import { AddressListSchema } from "../../../src/gen/service_pb.js";
import { at, HEALTHY, members, response, silent } from "./responses.js";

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
