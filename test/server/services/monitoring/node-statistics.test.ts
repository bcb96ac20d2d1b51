// A node reports each statistic in the right field. All values differ, so that a mix-up fails.

import { createClient, createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftMetricsService, Role } from "../../../../src/gen/raftnode/metrics_pb.js";
import type { ProgressStatus } from "../../../../src/raft/core/status.js";
import type { NodeRole } from "../../../../src/raft/runtime/status/status.js";
import { LeaderCalls } from "../../../../src/server/services/leader/leader-calls.js";
import { metricsRoutes } from "../../../../src/server/services/monitoring/metrics-service.js";
import { operatorPage, statusPage } from "../../../../src/server/services/monitoring/operator-pages.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { nodeStatus } from "../../../support/node-status.js";
import { FAKE_DIALER, FakeNode } from "../fakes.js";

const progressOf = (id: bigint): ProgressStatus => ({
  id,
  learner: id === 3n,
  matched: 100n + id,
  nextIdx: 200n + id,
  pendingSnapshot: 300n + id,
  pendingRequestSnapshot: 400n + id,
  committedIndex: 500n + id,
  commitGroupId: 600n + id,
  state: "Snapshot",
  paused: true,
  recentActive: id === 3n,
  inflightCount: 7,
  inflightBytes: 8,
});

const STATUS = nodeStatus({
  role: "leader",
  term: 21n,
  leaderId: 2n,
  leaderAddress: "h2:1",
  pendingProposals: 5,
  space: "full",
  firstIndex: 31n,
  lastIndex: 37n,
  persisted: 36n,
  commit: 35n,
  applied: 34n,
  snapshotIndex: 32n,
  progress: [1n, 2n, 3n].map(progressOf),
});

function metricsClient(status = STATUS) {
  const clock = new ManualClock();
  const node = { status: () => status };
  const calls = new LeaderCalls({ node: new FakeNode(), dialer: FAKE_DIALER, clock });
  const transport = createRouterTransport(
    metricsRoutes({
      node,
      calls,
      clock,
      version: "1.2.3",
      commandFormat: 4,
      incarnation: "i",
      duplicateNodes: () => [3n],
      stateOrigin: () => 61n,
      clientsAddressAt: (address) => `clients of ${address}`,
      usage: () => ({ logFileBytes: 41n }),
      load: () => [{ writes: 51n }],
    }),
  );
  return createClient(RaftMetricsService, transport);
}

const MEMBERS = [
  { id: 1n, address: "h1:1", learner: false },
  { id: 2n, address: "h2:1", learner: false },
  { id: 3n, address: "h3:1", learner: true },
];

test("a node reports its statistics in RPC responses", async () => {
  const client = metricsClient();
  const metrics = await client.metrics({ withLoad: true });
  expect(metrics).toMatchObject({
    id: 1n,
    clusterId: "c",
    role: Role.LEADER,
    term: 21n,
    leaderId: 2n,
    pendingProposals: 5n,
    firstIndex: 31n,
    lastIndex: 37n,
    commit: 35n,
    applied: 34n,
    snapshotIndex: 32n,
    outOfSpace: true,
    version: "1.2.3",
    commandFormat: 4,
    incarnation: "i",
    duplicateNodes: [3n],
    stateOrigin: 61n,
    clientsAddress: "clients of h1:1",
    usage: { logFileBytes: 41n },
    load: [{ writes: 51n }],
    membership: { members: MEMBERS, index: 1n, joint: false },
    peers: [
      {
        id: 2n,
        matched: 102n,
        nextIndex: 202n,
        pendingSnapshot: 302n,
        state: "Snapshot",
        recentActive: false,
      },
      {
        id: 3n,
        matched: 103n,
        nextIndex: 203n,
        pendingSnapshot: 303n,
        state: "Snapshot",
        recentActive: true,
      },
    ],
  });
  expect(metrics.peers).toHaveLength(2);
  expect((await client.metrics({})).load).toEqual([]);
  expect(await client.leader({})).toMatchObject({ leaderId: 2n, leaderAddress: "h2:1", term: 21n });
  expect(await client.members({})).toMatchObject({ clusterId: "c", membership: { members: MEMBERS } });
  const roles: Readonly<Record<NodeRole, Role>> = {
    follower: Role.FOLLOWER,
    preCandidate: Role.PRE_CANDIDATE,
    candidate: Role.CANDIDATE,
    leader: Role.LEADER,
    learner: Role.LEARNER,
  };
  for (const role of ["follower", "preCandidate", "candidate", "leader", "learner"] as const) {
    expect((await metricsClient(nodeStatus({ role })).metrics({})).role).toBe(roles[role]);
  }
});

test("a node reports its statistics and health on its pages", async () => {
  const { peers, membership, ...others } = JSON.parse(
    JSON.stringify(statusPage(STATUS), (_, value: unknown) =>
      typeof value === "bigint" ? Number(value) : value,
    ),
  );
  expect(others).toMatchObject({
    id: 1,
    term: 21,
    leaderId: 2,
    firstIndex: 31,
    lastIndex: 37,
    persisted: 36,
    commit: 35,
    applied: 34,
  });
  expect(membership.members).toEqual(MEMBERS.map((member) => ({ ...member, id: Number(member.id) })));
  expect(peers).toEqual([
    { id: 2, state: "Snapshot", matched: 102, nextIndex: 202, recentActive: false },
    { id: 3, state: "Snapshot", matched: 103, nextIndex: 203, recentActive: true },
  ]);
  const pageOf = (alive: boolean, ready: boolean, url: string) => {
    const checks = [{ name: "leader", ok: ready, detail: "the detail" } as const];
    const readiness = { alive, check: async () => ({ ready, checks }) };
    return operatorPage({ status: () => ({}), readiness, version: "1", metrics: () => "m" }, url);
  };
  expect(await pageOf(true, false, "/livez")).toMatchObject({ status: 200, body: "ok\n" });
  expect(await pageOf(false, true, "/livez")).toMatchObject({ status: 503 });
  expect(await pageOf(true, true, "/readyz")).toMatchObject({ status: 200, body: "ok\n" });
  expect(await pageOf(true, true, "/readyz?verbose")).toMatchObject({
    body: "[+] leader: the detail\nready\n",
  });
  expect(await pageOf(true, false, "/readyz")).toMatchObject({
    status: 503,
    body: "[-] leader: the detail\nnot ready\n",
  });
  expect(await pageOf(true, true, "/readyzz")).toBeUndefined();
});
