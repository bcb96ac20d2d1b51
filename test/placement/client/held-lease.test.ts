// What the holder of a lease relies on, at nodes that answer late or never.

import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { KvService } from "../../../src/gen/service_pb.js";
import { PlacementClient } from "../../../src/placement/client/client.js";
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
