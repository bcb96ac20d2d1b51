// What `doctor` and the console say about a voter that a member's `addresses` omit.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { checkCluster } from "../../../src/admin/diagnosis/check-cluster.js";
import type { Finding } from "../../../src/admin/diagnosis/finding.js";
import type { NodeResult } from "../../../src/admin/diagnosis/node-result.js";
import {
  MetricsResponseSchema,
  type PeerProgressSchema,
  Role,
} from "../../../src/gen/raftnode/metrics_pb.js";

const ALL = ["h:1", "h:2", "h:3"];
const SHORT = ["h:1", "H:2"];

interface Facts {
  readonly leaderId?: bigint;
  readonly learner?: bigint;
  readonly peers?: MessageInitShape<typeof PeerProgressSchema>[];
}

/** Returns the response of one of the members 1 to 3. */
function node(
  id: bigint,
  addresses: string[],
  { leaderId = 1n, learner, peers = [] }: Facts = {},
): NodeResult {
  const members = [1n, 2n, 3n].map((each) => ({ id: each, address: `h:${each}`, learner: each === learner }));
  const metrics = create(MetricsResponseSchema, {
    id,
    leaderId,
    peers,
    role: id === leaderId ? Role.LEADER : Role.FOLLOWER,
    membership: { members },
    addressList: { addresses, advertise: `h:${id}` },
  });
  return { endpoint: `h:${id}`, metrics, clockAheadMs: 0 };
}

function findingsOf(results: readonly NodeResult[]): Finding[] {
  return checkCluster(results).filter(({ remedy }) => remedy?.name === "unlistedVoter");
}

test("a silent voter that a list omits is named, and its removal is the last option", () => {
  const [finding, ...others] = findingsOf([node(1n, ALL), node(2n, SHORT)]);
  expect(others).toEqual([]);
  expect(finding).toMatchObject({ severity: "warning", subject: "node 3" });
  expect(finding?.says).toContain("h:3 is not in the addresses of node 2");
  expect(finding?.remedy?.options[0]?.steps).toEqual([{ action: "start", nodes: ["3"] }]);
  expect(finding?.advice).toMatch(/only if it is gone for good, run `raft-node member remove 3`$/);
});

test("without a majority, the advice is to restore it before a removal", () => {
  const advice = findingsOf([node(1n, SHORT, { leaderId: 0n })]).map((finding) => finding.advice);
  expect(advice).toEqual([expect.stringContaining("restore the majority first")]);
});

test.each<[string, readonly NodeResult[]]>([
  ["is down and listed", [node(1n, ALL), node(2n, ALL)]],
  ["responds", [node(1n, ["h:1"]), node(2n, ALL), node(3n, ALL)]],
  ["responds only to its leader", [node(1n, SHORT, { peers: [{ id: 3n, recentActive: true }] })]],
  ["leads, and is not reached from here", [node(1n, SHORT, { leaderId: 3n })]],
  ["is a learner", [node(1n, SHORT, { learner: 3n })]],
])("a member is not reported as an unlisted voter if it %s", (_, results) => {
  expect(findingsOf(results)).toEqual([]);
});
