// Unit tests of the runtime's small parts: the inbox, the ticker, calls and their deadlines, and the histogram.

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { MessageType } from "../../../src/gen/eraftpb_pb.js";
import { maxElectionTick, minElectionTick } from "../../../src/raft/core/config.js";
import { newConfState, newMessage, newNormalEntry, newSnapshot } from "../../../src/raft/core/messages.js";
import { type Call, Calls } from "../../../src/raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { Inbox } from "../../../src/raft/runtime/loop/inbox.js";
import { NodeMetrics } from "../../../src/raft/runtime/metrics.js";
import { raftConfig } from "../../../src/raft/runtime/options.js";
import { Ticker } from "../../../src/raft/runtime/ticker.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { Histogram } from "../../../src/util/histogram.js";
import { systemClock } from "../../../src/util/system-clock.js";
import { propertyRuns } from "../../support/property.js";

const beat = () => newMessage(MessageType.MsgHeartbeat, 1n);
const append = (bytes: number) =>
  newMessage(MessageType.MsgAppend, 1n, { entries: [newNormalEntry(1n, 1n, new Uint8Array(bytes))] });

const LARGE = new Uint8Array(5_000);

describe("the inbox", () => {
  test("frees as many bytes as were taken out", () => {
    const large = () => ({ ...beat(), context: new Uint8Array(10_000) });
    const inbox = new Inbox({ capacityMessages: 100, capacityBytes: 35_000 });
    const fill = (): number => {
      const before = inbox.size;
      expect(() => {
        for (;;) inbox.offer([large()]);
      }).toThrow(expect.objectContaining({ code: "inboxFull" }));
      return inbox.size - before;
    };
    expect(fill()).toBe(3);
    for (const maxBytes of [1, 25_000, 100_000]) {
      const taken = inbox.takeMessages(maxBytes).length;
      expect(fill()).toBe(taken);
    }
  });

  test("rejects a whole batch that does not fit, and accepts again once emptied", () => {
    const inbox = new Inbox({ capacityMessages: 3, capacityBytes: 1_000_000 });
    inbox.offer([beat(), beat()]);
    expect(() => inbox.offer([beat(), beat()])).toThrow(RaftNodeError);
    expect(inbox.size).toBe(2);
    inbox.offer([beat()]);
    expect(inbox.takeMessages(1_000_000)).toHaveLength(3);
    inbox.offer([beat(), beat(), beat()]);
    expect(inbox.size).toBe(3);
  });

  test("limits bytes too, but accepts any batch while it is empty", () => {
    const inbox = new Inbox({ capacityMessages: 100, capacityBytes: 1_000 });
    inbox.offer([append(5_000)]);
    expect(() => inbox.offer([beat()])).toThrow(/5208 bytes/);
    inbox.takeMessages(1_000_000);
    inbox.offer([append(500)]);
    expect(() => inbox.offer([append(500)])).toThrow(RaftNodeError);
  });

  test.each([
    ["entries", { entries: [newNormalEntry(1n, 1n, LARGE)] }],
    ["contexts of entries", { entries: [{ ...newNormalEntry(1n, 1n), context: LARGE }] }],
    ["contexts", { context: LARGE }],
    ["snapshots", { snapshot: newSnapshot(1n, 1n, newConfState(), LARGE) }],
  ])("counts the bytes of %s", (_, fields) => {
    const inbox = new Inbox({ capacityMessages: 100, capacityBytes: LARGE.length });
    inbox.offer([newMessage(MessageType.MsgAppend, 1n, fields)]);
    expect(() => inbox.offer([beat()])).toThrow(RaftNodeError);
  });

  test("returns messages in order, up to a byte limit but at least one", () => {
    const inbox = new Inbox({ capacityMessages: 4, capacityBytes: 10_000 });
    const sent = [append(3_000), append(3_000), beat(), append(3_000)];
    inbox.offer(sent);
    const taken = [inbox.takeMessages(100)];
    expect(() => inbox.offer([append(4_000)])).toThrow(RaftNodeError);
    inbox.offer([beat()]);
    taken.push(inbox.takeMessages(4_000), inbox.takeMessages(4_000));
    expect(taken).toEqual([[sent[0]], [sent[1], sent[2]], [sent[3], beat()]]);
    expect(inbox.size).toBe(0);
    inbox.offer(sent);
  });

  test("keeps the newest report per peer and kind", () => {
    const inbox = new Inbox({ capacityMessages: 1, capacityBytes: 1 });
    for (let n = 0; n < 1_000; n += 1) inbox.report({ kind: "unreachable", id: 2n });
    inbox.report({ kind: "snapshot", id: 2n, delivered: false });
    inbox.report({ kind: "snapshot", id: 2n, delivered: true });
    inbox.report({ kind: "snapshot", id: 3n, delivered: false });
    expect(inbox.takeReports()).toEqual([
      { kind: "unreachable", id: 2n },
      { kind: "snapshot", id: 2n, delivered: true },
      { kind: "snapshot", id: 3n, delivered: false },
    ]);
    expect(inbox.takeReports()).toEqual([]);
  });
});

test.each([
  { given: {}, range: [10, 15] },
  { given: { electionTick: 3, heartbeatTick: 1 }, range: [3, 6] },
  { given: { electionTick: 20, minElectionTick: 25 }, range: [25, 35] },
  { given: { maxElectionTick: 40 }, range: [10, 40] },
])("election timeouts range up to 1.5 times the minimum by default: $given", ({ given, range }) => {
  const config = raftConfig({ id: 1n, raft: given }, 0n, () => 0);
  expect([minElectionTick(config), maxElectionTick(config)]).toEqual(range);
});

describe("the ticker", () => {
  function ticker(maxTicksAtOnce: number) {
    const clock = new ManualClock();
    const stalls: string[] = [];
    const made = new Ticker({
      clock,
      tickIntervalMs: 100,
      maxTicksAtOnce,
      wake: () => {},
      stalled: (stalledMs, skipped) => stalls.push(`${stalledMs} ms, ${skipped} skipped`),
    });
    made.start();
    return { clock, made, stalls };
  }

  /** `ticksAfter` fires the timer after each of the given delays, and returns the ticks that are due each time. */
  function manuallyFired() {
    const clock = new ManualClock();
    let fire = () => {};
    const every = (_: number, run: () => void) => {
      fire = run;
      return () => {};
    };
    const made = new Ticker({
      clock: Object.assign(clock, { every }),
      tickIntervalMs: 100,
      maxTicksAtOnce: 2,
      wake: () => {},
      stalled: () => {},
    });
    const ticksAfter = (waitsMs: readonly number[]) =>
      waitsMs.map((waitedMs) => {
        clock.jump(waitedMs);
        fire();
        return made.take();
      });
    return { made, ticksAfter };
  }

  test.each([
    ["fires early after a start yields no tick", [60, 100, 100], [0, 1, 1]],
    ["fires early after a start shifts the later ticks", [80, 130, 100], [0, 1, 1]],
    ["fires a little early or late yields one tick", [95, 60, 145, 120], [1, 1, 1, 1]],
    ["is always late loses no tick", [130, 130, 130, 130], [1, 2, 1, 1]],
    ["fires twice in a row yields only one tick", [100, 30, 30], [1, 0, 1]],
    ["was stalled counts from the end of the stall", [1_040, 120], [2, 1]],
  ])("a timer that %s", (_, waitsMs, ticks) => {
    const { made, ticksAfter } = manuallyFired();
    for (let starts = 0; starts < 2; starts += 1) {
      made.start();
      expect(ticksAfter(waitsMs)).toEqual(ticks);
      made.stop();
    }
  });

  test("discards due ticks when it is stopped", async () => {
    const { clock, made } = ticker(2);
    await clock.advance(100);
    made.stop();
    made.start();
    expect([made.isDue, made.take()]).toEqual([false, 0]);
    made.stop();
    expect(clock.timerCount).toBe(0);
  });

  test("does not accumulate ticks that are not taken", async () => {
    const { clock, made } = ticker(2);
    await clock.advance(5_000);
    expect(made.take()).toBe(2);
    expect(made.take()).toBe(0);
  });
});

describe("calls", () => {
  const hooks = {
    outcome: () => "nothing was done",
  };

  test("a deadline still fires after failAll()", async () => {
    const clock = new ManualClock();
    const calls = new Calls(clock, 5_000, new NodeMetrics());
    calls.open("wait", { deadlineMs: 100 }, hooks).promise.catch(() => {});
    calls.failAll(() => new RaftNodeError("notLeader", "removed"));
    const later = calls.open("wait", { deadlineMs: 200 }, hooks);
    later.promise.catch(() => {});
    await clock.advance(200);
    expect(later.settled).toBe(true);
  });

  test("every unresolved call ends at its deadline, in any sequence of calls", async () => {
    const steps = fc.array(
      fc.record({
        kind: fc.constantFrom("open", "open", "resolve", "wait"),
        at: fc.integer({ min: 1, max: 30 }),
      }),
      { maxLength: 40 },
    );
    const property = fc.property(steps, async (given) => {
      const clock = new ManualClock();
      const calls = new Calls(clock, 5_000, new NodeMetrics());
      const open = new Map<Call<string>, number>();
      for (const { kind, at } of given) {
        if (kind === "wait") await clock.advance(at);
        else if (kind === "resolve") {
          const [call] = [...open.keys()].slice(at % 5);
          call?.resolve("in time");
          if (call !== undefined) open.delete(call);
        } else {
          const call = calls.open<string>("wait", { deadlineMs: at }, hooks);
          call.promise.catch(() => {});
          open.set(call, clock.nowMs() + at);
        }
        for (const [call, deadlineAtMs] of open) {
          const lateMs = clock.nowMs() - deadlineAtMs;
          // Deadlines that are close together share a timer.
          if (lateMs < 0 || lateMs >= 5) expect(call.settled).toBe(lateMs > 0);
          if (call.settled) open.delete(call);
        }
        expect(calls.isEmpty).toBe(open.size === 0);
        expect(clock.timerCount).toBeLessThanOrEqual(1);
      }
      await clock.advance(35);
      expect([calls.isEmpty, clock.timerCount]).toEqual([true, 0]);
    });
    await fc.assert(property, propertyRuns(60));
  });

  test("an aborted signal throws with its reason and mayBeApplied false", () => {
    const calls = new Calls(new ManualClock(), 1_000, new NodeMetrics());
    const cause = new Error("the user has left");
    expect(() => calls.open("proposal", { signal: AbortSignal.abort(cause) }, hooks)).toThrow(
      expect.objectContaining({ code: "aborted", mayBeApplied: false, cause }),
    );
    expect(calls.isEmpty).toBe(true);
  });

  test("a call with an ending ignores its signal", () => {
    const calls = new Calls(new ManualClock(), 1_000, new NodeMetrics());
    const ending = { hasEnded: false, onEnd: () => () => {} };
    const caller = new AbortController();
    const before = calls.open("wait", { ending, signal: caller.signal }, hooks);
    caller.abort();
    const after = calls.open("wait", { ending, signal: caller.signal }, hooks);
    expect(before.settled, "settled, opened before the abort").toBe(false);
    expect(after.settled, "settled, opened after the abort").toBe(false);
  });

  test("a call with an infinite deadline sets no timer", () => {
    const clock = new ManualClock();
    new Calls(clock, 1_000, new NodeMetrics()).open("wait", { deadlineMs: Number.POSITIVE_INFINITY }, hooks);
    expect(clock.timerCount).toBe(0);
  });

  test.each([
    ["proposal", ["proposalsFailed"]],
    ["read", ["readsFailed"]],
    ["membership", []],
    ["transfer", []],
    ["wait", []],
  ] as const)("a failed %s call is counted as %j", (kind, names) => {
    const counted: string[] = [];
    const calls = new Calls(new ManualClock(), 1_000, { count: (name) => counted.push(name) });
    calls.open(kind, undefined, hooks).resolve("done");
    calls.open(kind, undefined, hooks).promise.catch(() => {});
    calls.failAll(() => new RaftNodeError("nodeStopped", "stopped"));
    expect(counted).toEqual(names);
  });

  test("a call settles only once", async () => {
    const calls = new Calls(new ManualClock(), 1_000, new NodeMetrics());
    let ended = 0;
    const call = calls.open<string>("wait", undefined, { ...hooks, ended: () => (ended += 1) });
    call.resolve("first");
    call.resolve("second");
    call.reject(new Error("third"));
    calls.failAll(() => new RaftNodeError("nodeStopped", "fourth"));
    expect([await call.promise, ended, call.settled]).toEqual(["first", 1, true]);
  });
});

test("a histogram's bucket bounds are inclusive", () => {
  const histogram = new Histogram();
  for (const value of [0.5, 1, 100_000, 1.5]) histogram.record(value);
  const { counts, count, sumMs, maxMs, boundsMs } = histogram.view();
  expect([counts[0], counts[1], counts.at(-1), count]).toEqual([2, 1, 1, 4]);
  expect([sumMs, maxMs, boundsMs.length + 1]).toEqual([100_003, 100_000, counts.length]);
});

test("the system clock runs its timers, except cancelled ones", async () => {
  const ran: string[] = [];
  await new Promise<void>((resolve) => {
    systemClock.after(2 ** 40, () => ran.push("never"))();
    systemClock.after(0, () => ran.push("cancelled"))();
    const stop = systemClock.every(1, () => {
      ran.push("every");
      stop();
      systemClock.after(1, () => systemClock.soon(resolve));
    });
  });
  expect(ran).toEqual(["every"]);
  expect(systemClock.nowMs()).toBeGreaterThan(0);
});
