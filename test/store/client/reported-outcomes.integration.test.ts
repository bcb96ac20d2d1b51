// Compares the outcome that the client reports for a failed write with what happened in the store.

import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { PlacementError } from "../../../src/client/error.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import type { Txn } from "../../../src/store/client/kv.js";
import type { Lease } from "../../../src/store/client/lease.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { startMemoryNode } from "../memory-node.js";
import { FaultyNetwork } from "./faulty-network.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
});

async function start() {
  const { transport } = await startMemoryNode(onTestFinished);
  const network = new FaultyNetwork(transport);
  const client = new PlacementClient({ endpoints: "node:1", dialer: network, random: () => 0 });
  onTestFinished(() => client.close());
  return { client, network };
}

/** Larger than the results that the store retains. */
const LARGE = "x".repeat(20_000);
const mark = { kind: "set", key: "mark", value: "1" } as const;
const readLarge = { kind: "get", key: "large" } as const;

const TRANSACTIONS: readonly (readonly [string, Txn, string])[] = [
  ["without comparisons", { success: [mark, readLarge] }, "applied"],
  [
    "whose comparisons succeed",
    { compare: [{ key: "large", exists: true }], success: [mark, readLarge] },
    "unknown",
  ],
  [
    "whose comparisons fail",
    { compare: [{ key: "large", exists: false }], success: [mark], failure: [readLarge] },
    "unknown",
  ],
];

test.each(TRANSACTIONS)(
  "reports the outcome of a transaction %s when its large response is lost",
  async (_, txn, outcome) => {
    const { client, network } = await start();
    await inTime(client.set("large", LARGE));
    let sent = 0;
    network.befall = (method) => {
      if (method !== "Txn") return undefined;
      sent += 1;
      return sent === 1 ? "lost" : undefined;
    };
    const error = await inTime(client.txn(txn).catch((failure: unknown) => failure));
    expect(error).toBeInstanceOf(PlacementError);
    expect(error).toMatchObject({ outcome });
    expect(sent).toBe(2);
  },
);

const TTL_MS = 10_000;

/** Each row has the grant's duration and the number of failed renewals. With `true`, the caller aborts instead. */
const GRANTS: readonly (readonly [string, number, number | true, unknown])[] = [
  ["that is renewed in time", 3_000, 1, { id: 7n }],
  ["that has time left and is not renewed", 3_000, Number.POSITIVE_INFINITY, { id: 7n }],
  ["that may have expired", 9_500, Number.POSITIVE_INFINITY, { reason: "unreachable", outcome: "applied" }],
  ["whose caller cancels", 3_000, true, { outcome: "applied" }],
];

test.each(GRANTS)(
  "a slow grant ends by its deadline and is never notApplied: a lease %s",
  async (_, grantingMs, failures, outcome) => {
    const { client, network } = await start();
    await inTime(client.exists("a"));
    const leaving = new AbortController();
    const sent = { GrantLease: 0, KeepLease: 0 };
    network.befall = (method) => {
      if (method === "GrantLease") {
        sent.GrantLease += 1;
        if (sent.GrantLease > 1) return undefined;
        vi.advanceTimersByTime(grantingMs);
        return "refused";
      }
      if (method !== "KeepLease") return undefined;
      sent.KeepLease += 1;
      if (failures === true) leaving.abort();
      return failures === true || sent.KeepLease <= failures ? "refused" : undefined;
    };
    const deadlineMs = grantingMs + 1_000;
    const sentMs = performance.now();
    const granting = client.grantLease({ id: 7n, ttlMs: TTL_MS, deadlineMs, signal: leaving.signal });
    const response = await inTime(granting.catch((failure: unknown) => failure));
    expect(performance.now() - sentMs).toBeLessThanOrEqual(deadlineMs);
    expect(response).toMatchObject(Object(outcome));
    expect(sent.KeepLease).toBeGreaterThan(0);
    network.befall = () => undefined;
    expect(await inTime(client.leases())).toMatchObject([{ id: 7n }]);
  },
);

/** The latency of the last response. */
const SLOW_MS = 2_000;

type Case = readonly [
  call: string,
  had: (client: PlacementClient, isRenewed: () => boolean) => Promise<Lease>,
];

const CASES: Readonly<Record<string, Case>> = {
  "was granted": ["GrantLease", (client) => client.grantLease({ ttlMs: TTL_MS })],
  "already existed": [
    "KeepLease",
    async (client) => {
      const granted = await client.grantLease({ ttlMs: TTL_MS });
      granted.abandon();
      return client.keepLease(granted.id);
    },
  ],
  "renews itself": [
    "KeepLease",
    async (client, isRenewed) => {
      const lease = await client.grantLease({ ttlMs: TTL_MS });
      while (!isRenewed()) await new Promise((resolve) => setTimeout(resolve, 100));
      return lease;
    },
  ],
};

test.each(Object.entries(CASES))(
  "the TTL of a lease that %s counts from the request, not the response",
  async (_, [slow, had]) => {
    const { client, network } = await start();
    await inTime(client.exists("a"));
    let requestedMs = Number.POSITIVE_INFINITY;
    network.befall = (method) => {
      if (method !== slow) return undefined;
      requestedMs = performance.now();
      vi.setSystemTime(Date.now() + SLOW_MS);
      return undefined;
    };
    const lease = await inTime(had(client, () => requestedMs < performance.now()));
    // A tenth of the TTL is reserved for clock drift.
    const leftMs = 0.9 * TTL_MS - SLOW_MS;
    expect(lease.remainingMs).toBeLessThanOrEqual(leftMs);
    expect(lease.remainingMs).toBeGreaterThan(leftMs - 500);
    lease.abandon();
  },
);
