// How `status` shows nodes without metrics next to a node that has them.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { type NodeResponse, nodeJson, nodeLine, nodeTable } from "../../../src/cli/doctor/node-table.js";
import { MetricsResponseSchema, Role } from "../../../src/gen/raftnode/metrics_pb.js";

const ALONE: NodeResponse = {
  endpoint: "h:1",
  metrics: create(MetricsResponseSchema, { id: 1n, role: Role.FOLLOWER, term: 7n, version: "1.0.0" }),
};
const AWAY: NodeResponse = { endpoint: "h:2", problem: "h:2 is down" };
const FAILED: NodeResponse = { endpoint: "h:3", id: 3n, state: "failed", problem: "node 3 failed: torn" };

test("each node gets a row with what is known, and errors follow the table", () => {
  expect(nodeTable([ALONE, AWAY, FAILED])).toEqual([
    "endpoint  id  role         term  leader  first  last  commit  applied  snapshot  version",
    "h:1        1  follower        7    none      0     0       0        0         0  1.0.0",
    "h:2           no response",
    "h:3        3  failed",
    "",
    "h:2 is down",
    "node 3 failed: torn",
  ]);
  expect(nodeTable([ALONE])).toHaveLength(2);
});

test('a node without a leader shows "leader none"', () => {
  expect(nodeLine(ALONE, 3)).toBe("h:1  node 1  follower  term 7  leader none  last 0  commit 0  applied 0");
});

test("JSON has the same fields, includes empty lists and omits protobuf internals", () => {
  expect(JSON.parse(nodeJson(FAILED))).toEqual({ ...FAILED, id: "3" });
  expect(JSON.parse(nodeJson(ALONE))).toMatchObject({ endpoint: "h:1", members: [], peers: [] });
  const others = { membership: { members: [{ id: 2n, learner: true }] }, peers: [{ id: 2n }] };
  const json = nodeJson({ endpoint: "h:1", metrics: create(MetricsResponseSchema, others) });
  expect(json).toContain('"members":[{"id":"2","address":"","learner":true}]');
  expect(json).not.toMatch(/\$|membership/);
});
