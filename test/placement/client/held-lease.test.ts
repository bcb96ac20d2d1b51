// What the holder of a lease relies on, at nodes that answer late or never.

import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { KvService } from "../../../src/gen/service_pb.js";
import { PlacementClient } from "../../../src/placement/client/client.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { FaultyNetwork } from "./faulty-network.js";
import { endOf, inOrder, REFUSED, type Script, says, scriptedClient } from "./scripted-nodes.js";

const TTL_MS = 2_000;

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
});

const after = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));
const never = (signal: AbortSignal) =>
  new Promise<void>((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));

/** Of a node that grants a lease, and answers the renewals, as it is told. */
function clientOf(keep: (signal: AbortSignal) => Promise<void>, grantingMs = 0): PlacementClient {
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

test("hears that its lease is lost before it can have expired, when nobody answers", async () => {
  const client = clientOf(never);
  const askedMs = performance.now();
  const lease = await inTime(client.grantLease({ ttlMs: TTL_MS }));
  await inTime(new Promise((resolve) => lease.signal.addEventListener("abort", resolve)));
  const heldMs = performance.now() - askedMs;
  expect(heldMs).toBeGreaterThan(TTL_MS / 2);
  expect(heldMs).toBeLessThan(TTL_MS);
  expect(lease.signal.reason).toMatchObject({ reason: "leaseLost" });
  expect(lease.remainingMs).toBe(0);
});

test("has most of the time before it, also when granting took long", async () => {
  const client = clientOf(async () => {}, TTL_MS * 0.8);
  const lease = await inTime(client.grantLease({ ttlMs: TTL_MS }));
  expect(lease.remainingMs).toBeGreaterThan(TTL_MS / 2);
});

test("counts from when it asked, and not from when it was answered", async () => {
  const client = clientOf(() => after(TTL_MS / 2));
  const lease = await inTime(client.keepLease(1n));
  expect(lease.remainingMs).toBeLessThan(TTL_MS / 2);
  lease.abandon();
});

/** Of a node that takes so long to grant lease 1, and does the rest as it is told. */
function grantedAfter(grantingMs: number, otherwise: Script) {
  const grant = () => after(grantingMs).then(() => ({ leaseId: "1" }));
  return scriptedClient((call) => (call.method === "GrantLease" ? grant() : otherwise(call)));
}

test("is not handed a lease that has ended while it was long in coming", async () => {
  const { client } = grantedAfter(TTL_MS / 4, inOrder("KeepLease", says("leaseNotFound")));
  expect(await endOf(client.grantLease({ ttlMs: TTL_MS }))).toMatchObject({ reason: "leaseNotFound" });
  expect(vi.getTimerCount()).toBe(0);
});

test("hears that there is a lease which nobody renews, when its client was closed while that was long in coming", async () => {
  const { client } = grantedAfter(TTL_MS / 2, inOrder("KeepLease", REFUSED));
  const granting = client.grantLease({ ttlMs: TTL_MS });
  await client.close();
  expect(await endOf(granting)).toMatchObject({ reason: "aborted", outcome: "applied", endpoint: "a:1" });
});

test("gets a lease at the deadline of its client, when granting took all of that and nobody renews it", async () => {
  for (const grantingMs of [4_000, 5_000]) {
    const { client, nowMs } = grantedAfter(grantingMs, inOrder("KeepLease", "silence"));
    expect(await endOf(client.grantLease({ ttlMs: 10_000 }))).toMatchObject({ id: 1n });
    expect(nowMs()).toBe(Math.max(5_000, grantingMs + 1));
  }
});

test("renews a lease at another node in time when one is silent, however long its client waits otherwise", async () => {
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

test("counts from the attempt that was answered, and not from those before", async () => {
  const { client } = scriptedClient(inOrder("KeepLease", "silence", { ttlMs: TTL_MS }), {
    endpoints: "a:1,b:1",
  });
  expect(await endOf(client.keepLease(1n))).toMatchObject({ remainingMs: 1_800, marginMs: 200 });
});

test("has no time left of a lease that it has given up", async () => {
  const { client } = scriptedClient(inOrder("KeepLease", { ttlMs: TTL_MS }));
  const lease = await client.keepLease(1n);
  lease.abandon();
  expect(lease.remainingMs).toBe(0);
});

test("revokes a lease that it disposes of, waits for that, and does not mind if it fails", async () => {
  const refuse = () => after(100).then(() => says("permissionDenied"));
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

test("renews no lease of a client that it has disposed of, and revokes none", async () => {
  const { client, sent } = scriptedClient(inOrder("KeepLease", { ttlMs: TTL_MS }));
  const lease = await client.keepLease(1n);
  await client[Symbol.asyncDispose]();
  expect(lease.signal.reason).toMatchObject({ reason: "leaseLost" });
  expect({ calls: sent.length, timers: vi.getTimerCount() }).toEqual({ calls: 1, timers: 0 });
});

test("has a lease ended by every client around the one that took it", async () => {
  for (const closed of [0, 1, 2]) {
    const { client } = scriptedClient(inOrder("KeepLease", { ttlMs: TTL_MS }));
    const part = client.namespace("a/");
    const inner = part.namespace("b/");
    const lease = await inner.keepLease(1n);
    await [client, part, inner][closed]?.close();
    expect(lease.signal.aborted, `closed at depth ${closed}`).toBe(true);
  }
});

test("is told that a lease of its choice exists, and renews none", async () => {
  const { client } = scriptedClient(inOrder("GrantLease", { refused: true, leaseId: "3" }));
  const error = await endOf(client.grantLease({ id: 3n, ttlMs: TTL_MS }));
  expect(error).toMatchObject({
    reason: "leaseExists",
    outcome: "notApplied",
    message: "lease 3 already exists",
  });
  expect(vi.getTimerCount()).toBe(0);
});

test("ends the renewal of a lease that was long in coming when it gives up", async () => {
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
])(
  "renews a lease that came in time no sooner than it is due, which differs by chance: by %d at %d ms",
  async (random, atMs) => {
    const { client, callsOf } = scriptedClient(inOrder("KeepLease", { ttlMs: 2_400 }), {
      random: () => random,
    });
    await client.grantLease({ ttlMs: 2_400 });
    await vi.advanceTimersByTimeAsync(800);
    expect(callsOf("KeepLease")).toMatchObject([{ atMs: expect.closeTo(atMs, -1) }]);
  },
);
