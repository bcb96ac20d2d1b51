// How the renewals of a lease reach a node: without probes, and past the client's other calls.

import { once } from "node:events";
import { createServer } from "node:http2";
import { type ConnectRouter, createRouterTransport } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { expect, onTestFinished, test, vi } from "vitest";
import { FailoverTransport } from "../../../src/client/cluster/failover-transport.js";
import { connectDatabase } from "../../../src/client.js";
import { remoteDatabase } from "../../../src/database/client/remote-database.js";
import type { LeaseSource } from "../../../src/database/protocol/leases/lease-source.js";
import { RenewalBatches } from "../../../src/database/protocol/leases/lease-table.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { SYSTEM_HOLDER_CLOCK } from "../../../src/protocol/lease-holder.js";
import { EXCHANGE_PATH } from "../../../src/rpc/exchange/exchange-codec.js";
import { type machine, TTL_MS } from "../../database/leases/workers.js";
import { SIMULATED_TIMERS } from "../../support/simulated-time.js";

const RENEWED = { ttlMs: TTL_MS, batchTtlMs: [TTL_MS] };

test("a holder sends no probes while its node responds, and keeps its lease when that node freezes", async () => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  const endpoints = ["leader:1", "follower:1"];
  const calls: string[] = [];
  let frozen: string | undefined;
  const dial = (endpoint: string) => {
    const respond = <T>(method: string, response: T): Promise<T> => {
      calls.push(`${method} ${endpoint}`);
      return endpoint === frozen ? new Promise(() => {}) : Promise.resolve(response);
    };
    return createRouterTransport(({ rpc }) => {
      rpc(RaftMetricsService.method.leader, () =>
        respond("probe", { leaderId: 1n, isLeader: endpoint === "leader:1" }),
      );
      rpc(DatabaseService.method.renewLease, () => respond("renew", RENEWED));
    });
  };
  const dialer = { dial, neverSent: () => false, close: async () => {} };
  const transport = new FailoverTransport({ endpoints, dialer, isBrowser: false }, { endpoints });
  const db = remoteDatabase<typeof machine>(transport, { endpoints });
  onTestFinished(() => {
    db.close();
    vi.useRealTimers();
  });
  const [lease] = await Promise.all([db.leases.workers.hold("w1", 1), vi.advanceTimersByTimeAsync(1_000)]);
  calls.length = 0;
  await vi.advanceTimersByTimeAsync(2 * TTL_MS);
  expect(new Set(calls)).toEqual(new Set(["renew leader:1"]));
  frozen = "leader:1";
  await vi.advanceTimersByTimeAsync(2 * TTL_MS);
  expect(lease.remainingMs).toBeGreaterThan(TTL_MS / 2);
});

test("a batch of renewals may take as long as its most patient holder waits", async () => {
  const { signal } = new AbortController();
  const renewBatch = vi.fn<LeaseSource["renewBatch"]>(async (leases) => leases.map(() => TTL_MS));
  const batches = new RenewalBatches(Object({ clock: SYSTEM_HOLDER_CLOCK, renewBatch }));
  await Promise.all([100, 9_000, 300].map((ms, key) => batches.renew({ key, epoch: 1n }, ms, signal)));
  expect(renewBatch.mock.calls.map(([, { deadlineMs }]) => deadlineMs)).toEqual([9_000]);
});

test("a renewal succeeds while the node does not read the stream of the client's other calls", async () => {
  const routes = ({ rpc }: ConnectRouter): unknown => rpc(DatabaseService.method.renewLease, () => RENEWED);
  const handle = connectNodeAdapter({ routes });
  const server = createServer((request, response) => {
    if (request.url !== EXCHANGE_PATH) handle(request, response);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const db = connectDatabase<typeof machine>({ endpoints: [`127.0.0.1:${Object(server.address()).port}`] });
  onTestFinished(() => {
    db.close();
    server.close();
  });
  expect(await db.leases.workers.renew("w1", 1, { deadlineMs: 60_000 })).toBe(TTL_MS);
});
