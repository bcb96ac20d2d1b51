// A node queries the other members on behalf of a client, with its credentials and a share of its deadline.

import { create } from "@bufbuild/protobuf";
import { createRouterTransport } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { nodeResultsOf } from "../../../../src/admin/diagnosis/node-result.js";
import {
  type MetricsRequest,
  MetricsResponseSchema,
  RaftMetricsService,
} from "../../../../src/gen/raftnode/metrics_pb.js";
import { requireReachable } from "../../../../src/server/services/membership/reachability.js";
import { clusterReport } from "../../../../src/server/services/monitoring/metrics-service.js";
import { queryOptions } from "../../../../src/server/services/query-peer.js";
import { nodeStatus } from "../../../support/node-status.js";
import { contextOf } from "../fakes.js";

interface Query {
  readonly request: MetricsRequest;
  readonly timeoutMs: number | undefined;
  readonly authorization: string | null;
}

/** Fakes the other nodes. `idAt` returns the ID of the node at an address, or undefined if none responds. */
function others(idAt: (address: string) => bigint | undefined) {
  const queries: Query[] = [];
  const dial = (address: string) =>
    createRouterTransport(({ service }) => {
      service(RaftMetricsService, {
        metrics: (request, { timeoutMs, requestHeader }) => {
          queries.push({
            request,
            timeoutMs: timeoutMs(),
            authorization: requestHeader.get("authorization"),
          });
          const id = idAt(address);
          if (id === undefined) throw new Error("no node responds");
          return { id, clusterId: "c", nowMs: BigInt(Date.now()) + 5_000n };
        },
      });
    });
  return { queries, dialer: { dial, neverSent: () => false } };
}

const context = contextOf({ requestHeader: { authorization: "Bearer x" } });

function stopTime(): void {
  vi.useFakeTimers({ toFake: ["Date", "performance"] });
  onTestFinished(() => {
    vi.useRealTimers();
  });
}

test("the console's checks see which node responds at each address when two volumes are swapped", async () => {
  const { dialer } = others((address) => ({ "h1:1": 2n, "h2:1": 1n })[address]);
  const metrics = create(MetricsResponseSchema, { id: 1n, addressList: { advertise: "h2:1" } });
  const status = nodeStatus({ clusterId: "c" });
  const report = await clusterReport({ status, metrics, dialer, context }, { deadlineMs: 60_000 });
  const found = nodeResultsOf(report).map(
    (each) => `${each.endpoint} ${"metrics" in each && each.metrics.id}`,
  );
  expect(new Set(found)).toEqual(new Set(["h1:1 2", "h2:1 1", "h3:1 false"]));
});

test("a report lists every member with its metrics or its problem", async () => {
  stopTime();
  const { queries, dialer } = others((address) => (address === "h2:1" ? 2n : 9n));
  const metrics = create(MetricsResponseSchema, { id: 1n, clusterId: "own" });
  const { id, nodes } = await clusterReport(
    { status: nodeStatus(), metrics, dialer, context },
    { deadlineMs: 1_000 },
  );
  expect([id, nodes]).toMatchObject([
    1n,
    [
      { id: 1n, address: "h1:1", metrics: { clusterId: "own" }, problem: "", clockAheadMs: 0n },
      { id: 2n, address: "h2:1", metrics: { id: 2n }, problem: "", clockAheadMs: 5_000n },
      { id: 3n, address: "h3:1", problem: "node 9 responds at h3:1" },
    ],
  ]);
  expect(nodes[2]?.metrics).toBeUndefined();
  expect(queries).toHaveLength(2);
  for (const each of queries) {
    expect(each).toMatchObject({ request: { withLoad: true }, authorization: "Bearer x" });
    expect(each.timeoutMs).toBeLessThanOrEqual(800);
    expect(each.timeoutMs).toBeGreaterThan(700);
  }
});

test.each([
  [undefined, 1_600, 1_000],
  [1_000, 800, 500],
  [60_000, 2_000, 2_000],
  [0.5, 1, 1],
])("queries use only a share of the caller's %s ms", async (deadlineMs, queryMs, probeMs) => {
  stopTime();
  expect(queryOptions(context, deadlineMs)).toEqual({
    timeoutMs: queryMs,
    headers: { authorization: "Bearer x" },
  });
  const { queries, dialer } = others(() => 4n);
  const options = { dialer, clusterId: "c" };
  await requireReachable([{ id: 4n, address: "h4:1" }], options, { deadlineMs });
  expect(queries.map(({ timeoutMs }) => timeoutMs)).toEqual([probeMs]);
});
