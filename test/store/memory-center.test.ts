// Tests the in-memory placement center, whose clients share a store and nothing else.

import { expect, onTestFinished, test, vi } from "vitest";
import { MemoryPlacementCenter } from "../../src/testing.js";

test("closing a client does not affect others, and closing the center closes all", async () => {
  const center = new MemoryPlacementCenter();
  onTestFinished(() => center.close());
  const [one, two] = [center.client(), center.client()];
  await one.set("a", "1");
  await one.close();
  await expect(one.get("a")).rejects.toMatchObject({ outcome: "notApplied" });
  await expect(one.set("a", "2")).rejects.toMatchObject({ reason: "aborted", outcome: "notApplied" });
  await expect(one.downloadSnapshot("node:1").next()).rejects.toMatchObject({ reason: "aborted" });
  expect((await two.get("a"))?.text).toBe("1");
  expect((await center.client().get("a"))?.text).toBe("1");
  await center.close();
  await expect(two.get("a")).rejects.toMatchObject({ outcome: "notApplied" });
});

test("a closed center leaves no timer behind", async () => {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval", "setTimeout", "clearTimeout"] });
  onTestFinished(() => void vi.useRealTimers());
  const center = new MemoryPlacementCenter();
  expect(vi.getTimerCount()).toBe(1);
  await center.close();
  await vi.advanceTimersByTimeAsync(0);
  expect(vi.getTimerCount()).toBe(0);
});

test("client() passes its options to the client", async () => {
  await using center = new MemoryPlacementCenter();
  expect(() => center.client({ deadlineMs: -1 })).toThrow("deadlineMs");
});

test("the id of an ended lease is not reused", async () => {
  await using center = new MemoryPlacementCenter();
  const client = center.client();
  const first = await client.grantLease({ ttlMs: 60_000 });
  await client.revokeLease(first.id);
  expect((await client.grantLease({ ttlMs: 60_000 })).id).not.toBe(first.id);
});
