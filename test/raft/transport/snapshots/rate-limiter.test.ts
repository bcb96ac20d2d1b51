// Tests the snapshot rate limit with a manual clock: timing, order and cancellation.

import { getEventListeners } from "node:events";
import { describe, expect, it } from "vitest";
import { RateLimiter } from "../../../../src/raft/transport/snapshots/rate-limiter.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

const never = new AbortController().signal;

describe("a rate of 1,000 bytes per second", () => {
  it("passes the first chunk at once, and paces the following ones", async () => {
    const clock = new ManualClock();
    const limiter = new RateLimiter(clock, 1_000);
    const startedAtMs = clock.nowMs();
    const { signal } = new AbortController();
    const wentAtMs: number[] = [];
    const all = (async () => {
      for (const bytes of [500, 250, 250, 100]) {
        await limiter.take(bytes, signal);
        wentAtMs.push(clock.nowMs() - startedAtMs);
      }
    })();
    await clock.advance(2_000);
    await all;
    expect(wentAtMs).toEqual([0, 500, 750, 1_000]);
    // A large snapshot has thousands of chunks, so listeners must not pile up.
    expect(getEventListeners(signal, "abort")).toEqual([]);
  });

  it("is shared by concurrent senders, which take turns", async () => {
    const clock = new ManualClock();
    const limiter = new RateLimiter(clock, 1_000);
    const startedAtMs = clock.nowMs();
    const went: string[] = [];
    const sender = async (name: string): Promise<void> => {
      for (let piece = 0; piece < 3; piece += 1) {
        await limiter.take(100, never);
        went.push(`${name} ${clock.nowMs() - startedAtMs}`);
      }
    };
    const both = Promise.all([sender("a"), sender("b")]);
    await clock.advance(1_000);
    await both;
    expect(went).toEqual(["a 0", "b 100", "a 200", "b 300", "a 400", "b 500"]);
  });

  it("gives no credit for idle time", async () => {
    const clock = new ManualClock();
    const limiter = new RateLimiter(clock, 1_000);
    await clock.advance(60_000);
    await limiter.take(100, never);
    let went = false;
    const second = limiter.take(100, never).then(() => {
      went = true;
    });
    await clock.advance(99);
    expect(went).toBe(false);
    await clock.advance(1);
    await second;
  });

  it("stops waiting when the signal aborts, and leaves no timer", async () => {
    const clock = new ManualClock();
    const limiter = new RateLimiter(clock, 1_000);
    await limiter.take(10_000, never);
    const controller = new AbortController();
    const waiting = limiter.take(100, controller.signal);
    controller.abort(new Error("cancelled"));
    await expect(waiting).rejects.toThrow("cancelled");
    await expect(limiter.take(100, controller.signal)).rejects.toThrow("cancelled");
    expect(clock.timerCount).toBe(0);
  });

  it("sizes chunks to fit a given time, with a minimum of 1 KiB", () => {
    const clock = new ManualClock();
    expect(new RateLimiter(clock, 1_000_000).pieceBytes(500, 256 * 1024)).toBe(256 * 1024);
    expect(new RateLimiter(clock, 100_000).pieceBytes(500, 256 * 1024)).toBe(50_000);
    expect(new RateLimiter(clock, 100_001).pieceBytes(500, 256 * 1024)).toBe(50_000);
    expect(new RateLimiter(clock, 10).pieceBytes(500, 256 * 1024)).toBe(1024);
    expect(new RateLimiter(clock, 10).pieceBytes(500, 100)).toBe(100);
    expect(new RateLimiter(clock, Number.POSITIVE_INFINITY).pieceBytes(500, 256 * 1024)).toBe(256 * 1024);
  });
});
