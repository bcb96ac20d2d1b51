// Tests the guarantees for a lease holder when nodes respond late or never.

import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import {
  endOf,
  failsWith,
  inOrder,
  REFUSED,
  type Script,
  scriptedClient,
} from "../../client/scripted-nodes.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { FaultyNetwork } from "./faulty-network.js";

const TTL_MS = 2_000;

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
});

const after = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));

/** Creates a client of a node that grants a lease after `grantingMs` and handles renewals with `keep`. */
function leaseClient(keep: (signal: AbortSignal) => Promise<void>, grantingMs = 0): PlacementClient {
  const node = createRouterTransport((router) =>
    router.service(KvService, {
      grantLease: async () => {
        await after(grantingMs);
        return { leaseId: 1n };
      },
      keepLease: async (_, { signal }) => {
        await keep(signal);
        return { ttlMs: TTL_MS };
      },
      revokeLease: () => ({}),
    }),
  );
  const client = new PlacementClient({ endpoints: "a:1", dialer: new FaultyNetwork(node), random: () => 0 });
  onTestFinished(() => client.close());
  return client;
}

test("a lease has most of its TTL left even after a slow grant", async () => {
  const client = leaseClient(async () => {}, TTL_MS * 0.8);
  const lease = await inTime(client.grantLease({ ttlMs: TTL_MS }));
  expect(lease.remainingMs).toBeGreaterThan(TTL_MS / 2);
});

/** Creates a client of a node that grants lease 1 after `grantingMs` and handles other calls with `otherwise`. */
function grantedAfter(grantingMs: number, otherwise: Script) {
  const grant = () => after(grantingMs).then(() => ({ leaseId: "1" }));
  return scriptedClient((call) => (call.method === "GrantLease" ? grant() : otherwise(call)));
}

test("grantLease rejects when the lease expired during a slow grant", async () => {
  const { client } = grantedAfter(TTL_MS / 4, inOrder("KeepLease", failsWith("leaseNotFound")));
  expect(await endOf(client.grantLease({ ttlMs: TTL_MS }))).toMatchObject({ reason: "leaseNotFound" });
  expect(vi.getTimerCount()).toBe(0);
});

test("closing the client during a slow grant reports the lease as applied", async () => {
  const { client } = grantedAfter(TTL_MS / 2, inOrder("KeepLease", REFUSED));
  const granting = client.grantLease({ ttlMs: TTL_MS });
  await client.close();
  expect(await endOf(granting)).toMatchObject({ reason: "aborted", outcome: "applied", endpoint: "a:1" });
});

test("a slowly granted lease is returned at the deadline if its renewal hangs", async () => {
  for (const grantingMs of [4_000, 5_000]) {
    const { client, nowMs } = grantedAfter(grantingMs, inOrder("KeepLease", "silence"));
    expect(await endOf(client.grantLease({ ttlMs: 10_000 }))).toMatchObject({ id: 1n });
    expect(nowMs()).toBe(Math.max(5_000, grantingMs + 1));
  }
});

test("a renewal fails over from a silent node in time, despite a long client deadline", async () => {
  const replies = inOrder("KeepLease", { ttlMs: TTL_MS }, "silence", { ttlMs: TTL_MS });
  const { client, callsOf } = scriptedClient(replies, { endpoints: "a:1,b:1", deadlineMs: 60_000 });
  const lease = await client.keepLease(1n);
  await vi.advanceTimersByTimeAsync(TTL_MS);
  expect(callsOf("KeepLease").slice(1, 3)).toMatchObject([
    { endpoint: "a:1", atMs: 500, request: { leaseId: "1" } },
    { endpoint: "b:1", atMs: 1_150, request: { leaseId: "1" } },
  ]);
  expect(lease.signal.aborted).toBe(false);
});

test("a lease's remaining time counts from the attempt that succeeded", async () => {
  const { client } = scriptedClient(inOrder("KeepLease", "silence", { ttlMs: TTL_MS }), {
    endpoints: "a:1,b:1",
  });
  expect(await endOf(client.keepLease(1n))).toMatchObject({ remainingMs: 1_800, marginMs: 200 });
});

test("disposing of a lease awaits its revocation and ignores a failure", async () => {
  const refuse = () => after(100).then(() => failsWith("permissionDenied"));
  const { client, callsOf, nowMs } = grantedAfter(0, ({ method }) =>
    method === "RevokeLease" ? refuse() : {},
  );
  const use = async () => {
    const lease = await client.grantLease({ ttlMs: TTL_MS });
    await lease[Symbol.asyncDispose]();
    return lease.signal.reason;
  };
  expect(await endOf(use())).toMatchObject({ reason: "leaseLost" });
  expect(callsOf("RevokeLease")).toMatchObject([{ request: { leaseId: "1" } }]);
  expect(nowMs()).toBe(100);
});

test("disposing of a client stops renewing its leases without revoking them", async () => {
  const { client, sent } = scriptedClient(inOrder("KeepLease", { ttlMs: TTL_MS }));
  const lease = await client.keepLease(1n);
  await client[Symbol.asyncDispose]();
  expect(lease.signal.reason).toMatchObject({ reason: "leaseLost" });
  expect({ calls: sent.map(({ method }) => method), timers: vi.getTimerCount() }).toEqual({
    calls: ["KeepLease", "Members"],
    timers: 0,
  });
});

test("closing any enclosing client or namespace ends a lease", async () => {
  for (const closed of [0, 1, 2]) {
    const { client } = scriptedClient(inOrder("KeepLease", { ttlMs: TTL_MS }));
    const part = client.namespace("a/");
    const inner = part.namespace("b/");
    const lease = await inner.keepLease(1n);
    await [client, part, inner][closed]?.close();
    expect(lease.signal.aborted, `closed at depth ${closed}`).toBe(true);
  }
});

test("grantLease rejects an id that already exists, and starts no renewal", async () => {
  const { client } = scriptedClient(inOrder("GrantLease", { refused: true, leaseId: "3" }));
  const error = await endOf(client.grantLease({ id: 3n, ttlMs: TTL_MS }));
  expect(error).toMatchObject({
    reason: "leaseExists",
    outcome: "notApplied",
    message: "lease 3 already exists",
  });
  expect(vi.getTimerCount()).toBe(0);
});

test("aborting grantLease cancels the renewal that follows a slow grant", async () => {
  const { client, nowMs } = grantedAfter(TTL_MS / 2, inOrder("KeepLease", "silence"));
  const leaving = new AbortController();
  setTimeout(() => leaving.abort(), 1_100);
  const error = await endOf(client.grantLease({ ttlMs: TTL_MS, signal: leaving.signal }));
  expect(error).toMatchObject({ reason: "aborted", outcome: "applied" });
  expect(nowMs()).toBe(1_100);
});

test.each([
  [0, 600],
  [0.5, 700],
])("the first renewal is scheduled with jitter: random %d renews at %d ms", async (random, atMs) => {
  const { client, callsOf } = scriptedClient(inOrder("KeepLease", { ttlMs: 2_400 }), {
    random: () => random,
  });
  await client.grantLease({ ttlMs: 2_400 });
  await vi.advanceTimersByTimeAsync(800);
  expect(callsOf("KeepLease")).toMatchObject([{ atMs: expect.closeTo(atMs, -1) }]);
});
