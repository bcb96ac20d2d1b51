// Tests the holder's side of a lease with fake timers: it is renewed early enough, is trusted only as long as every clock allows,
// and leaves no timer behind.

import * as fc from "fast-check";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { PlacementError } from "../../../src/client/error.js";
import { readClocks } from "../../../src/protocol/lease-holder.js";
import { Lease } from "../../../src/store/client/lease.js";
import { propertyRuns } from "../../support/property.js";

const TTL_MS = 10_000;
/** A tenth of the TTL is reserved for clock drift. */
const RELIABLE_MS = 9_000;

beforeEach(() => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance", "Date"] });
});
afterEach(() => {
  vi.useRealTimers();
});

const responses = fc.array(
  fc.record({
    outcome: fc.constantFrom("kept", "kept", "failed", "gone"),
    afterMs: fc.integer({ min: 0, max: 4_000 }),
  }),
  { maxLength: 8 },
);

test("a lease is trusted for 90% of its TTL from the last successful renewal request", async () => {
  const run = async (script: typeof responses extends fc.Arbitrary<infer T> ? T : never, random: number) => {
    const left = [...script];
    let endsMs = performance.now() + RELIABLE_MS;
    // A renewal is due after a quarter to a third of the TTL, and soon after a failure.
    const renewalMs = TTL_MS * (1 / 4 + random / 12);
    let dueMs = performance.now() + renewalMs;
    let revoked = 0;
    /** Checked afterwards, because a lease treats anything that `keep` throws as a failed renewal. */
    const renewals: { id: bigint; deadlineMs: number; leftMs: number; sentMs: number; dueMs: number }[] = [];
    const keep = async (id: bigint, { deadlineMs }: { readonly deadlineMs: number }) => {
      const sent = readClocks();
      const sentMs = sent.steadyMs;
      renewals.push({ id, deadlineMs, leftMs: endsMs - sentMs, sentMs, dueMs });
      const { outcome, afterMs } = left.shift() ?? { outcome: "failed", afterMs: 0 };
      await new Promise((resolve) => setTimeout(resolve, afterMs));
      dueMs = performance.now() + TTL_MS / 20;
      if (outcome === "kept") {
        if (!lease.signal.aborted) endsMs = sentMs + RELIABLE_MS;
        dueMs = sentMs + Math.max(afterMs, renewalMs);
        return { id, ttlMs: TTL_MS, sent };
      }
      if (outcome === "gone" && !lease.signal.aborted) endsMs = performance.now();
      throw new PlacementError(
        outcome,
        outcome === "gone" ? "leaseNotFound" : "noLeader",
        "notApplied",
        "",
        undefined,
      );
    };
    const lease = new Lease(
      { id: 7n, ttlMs: TTL_MS, sent: readClocks() },
      { keep, revoke: async () => (revoked += 1), random: () => random },
    );
    let lostMs: number | undefined;
    lease.signal.addEventListener("abort", () => {
      lostMs = performance.now();
    });
    while (lostMs === undefined) {
      expect(lease.remainingMs).toBeCloseTo(endsMs - performance.now());
      await vi.advanceTimersToNextTimerAsync();
    }
    expect(renewals).not.toEqual([]);
    for (const [at, { id, deadlineMs, leftMs, sentMs, dueMs }] of renewals.entries()) {
      expect([id, deadlineMs], `renewal ${at}`).toEqual([7n, expect.closeTo(leftMs)]);
      // Allows for the rounding of each timer.
      expect(Math.abs(sentMs - dueMs), `renewal ${at} is due at ${dueMs}`).toBeLessThan(20);
    }
    expect(Math.abs(lostMs - endsMs)).toBeLessThanOrEqual(1);
    expect(lease.signal.reason).toMatchObject({ reason: "leaseLost" });
    expect(lease.remainingMs).toBe(0);
    await vi.advanceTimersByTimeAsync(4_000);
    expect(vi.getTimerCount()).toBe(0);
    expect(revoked).toBe(0);
  };
  await fc.assert(
    fc.property(responses, fc.double({ min: 0, max: 0.999, noNaN: true }), run),
    propertyRuns(60),
  );
});

test.each(["revoke", "abandon"] as const)(
  "a lease is not renewed after %s, even with a renewal in flight",
  async (end) => {
    for (const response of ["kept", "failed"] as const) {
      let kept = 0;
      let revoked = 0;
      const keep = async (id: bigint) => {
        kept += 1;
        const sent = readClocks();
        await new Promise((resolve) => setTimeout(resolve, 1_000));
        if (response === "failed") throw new Error("no response");
        return { id, ttlMs: TTL_MS, sent };
      };
      const lease = new Lease(
        { id: 7n, ttlMs: TTL_MS, sent: readClocks() },
        { keep, revoke: async () => (revoked += 1), random: () => 0 },
      );
      await vi.advanceTimersByTimeAsync(3_000);
      expect(kept).toBe(1);
      await lease[end]();
      expect(lease.signal.aborted).toBe(true);
      await vi.advanceTimersByTimeAsync(TTL_MS);
      expect({ kept, revoked, timers: vi.getTimerCount() }).toEqual({
        kept: 1,
        revoked: end === "revoke" ? 1 : 0,
        timers: 0,
      });
    }
  },
);

test("a lease is marked lost before it is revoked, and stays lost if that fails", async () => {
  const term = { id: 7n, ttlMs: TTL_MS, sent: readClocks() };
  let wasLost = false;
  const revoke = async () => {
    wasLost = lease.signal.aborted;
    throw new Error("no response");
  };
  const lease = new Lease(term, { keep: async () => term, revoke, random: () => 0 });
  await expect(lease.revoke()).rejects.toThrow("no response");
  expect([wasLost, vi.getTimerCount()]).toEqual([true, 0]);
});

/** The wall clock jumps by this much, while timers do not advance. */
const SUSPENDED_MS = 60_000;

test.each([
  ["is soon lost if the cluster has ended it", "leaseNotFound", true],
  ["is soon lost if no node responds", "unreachable", true],
  ["survives if only the clock changed", undefined, false],
])("after a system suspend, a lease %s", async (_, reason, isLost) => {
  const keep = async (id: bigint, { deadlineMs }: { readonly deadlineMs: number }) => {
    // A real client sends nothing when no time is left.
    if (reason === undefined && deadlineMs > 0) return { id, ttlMs: TTL_MS, sent: readClocks() };
    throw new PlacementError(
      "renewal failed",
      reason ?? "invalidArgument",
      "notApplied",
      undefined,
      undefined,
    );
  };
  const term = { id: 7n, ttlMs: TTL_MS, sent: readClocks() };
  const lease = new Lease(term, { keep, revoke: async () => {}, random: () => 0 });
  await vi.advanceTimersByTimeAsync(100);
  vi.setSystemTime(Date.now() + SUSPENDED_MS);
  expect(lease.remainingMs).toBe(0);
  await vi.advanceTimersByTimeAsync(TTL_MS / 10);
  expect(lease.signal.aborted).toBe(isLost);
  if (!isLost) expect(lease.remainingMs).toBeGreaterThan(TTL_MS / 2);
  lease.abandon();
  expect(vi.getTimerCount()).toBe(0);
});

test("setting the clock back does not extend a lease", async () => {
  const term = { id: 7n, ttlMs: TTL_MS, sent: readClocks() };
  const lease = new Lease(term, { keep: async () => term, revoke: async () => {}, random: () => 0 });
  await vi.advanceTimersByTimeAsync(1_000);
  vi.setSystemTime(Date.now() - SUSPENDED_MS);
  expect(lease.remainingMs).toBe(RELIABLE_MS - 1_000);
  lease.abandon();
});

test("a lease keeps the process alive during a renewal, and reports why it was lost", async () => {
  const gone = new PlacementError("there is no such lease", "leaseNotFound", "notApplied", "a:1", undefined);
  vi.useRealTimers();
  const timers = () => process.getActiveResourcesInfo().filter((kind) => kind === "Timeout").length;
  const before = timers();
  // The renewal is due immediately.
  const term = { id: 7n, ttlMs: TTL_MS, sent: { ...readClocks(), dateMs: Date.now() - TTL_MS / 2 } };
  const lease = new Lease(term, {
    keep: () => Promise.reject(gone),
    revoke: async () => {},
    random: () => 0,
  });
  expect(timers() - before).toBe(1);
  await new Promise((resolve) => lease.signal.addEventListener("abort", resolve));
  expect(lease.signal.reason).toMatchObject({
    message: "lease 7 is lost: there is no such lease",
    cause: gone,
  });
});
