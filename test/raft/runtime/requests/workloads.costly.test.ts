// The protection against overload costs a workload that fits nothing, and keeps an overloaded group at its capacity.

import { expect, test, vi } from "vitest";
import { AppendWindow } from "../../../../src/raft/runtime/requests/append-window.js";
import { Random } from "../../../../src/testing/time/random.js";
import { drawWorkload } from "./drawn-workloads.js";
import { type Caller, type Ended, runWorkload, type Workload } from "./workloads.js";

const SEEDS = [...Array(Number(process.env["WORKLOAD_SEEDS"] ?? 80)).keys()];

/** Runs a workload without the window. Nothing is refused either, because its calls have no deadlines. */
async function runUnprotected(workload: Workload): Promise<Ended[][]> {
  const spy = vi.spyOn(AppendWindow.prototype, "size", "get").mockReturnValue(Number.POSITIVE_INFINITY);
  return runWorkload(workload).finally(() => spy.mockRestore());
}

/** Draws a workload. Without the protection, the slowest call of each caller has exactly this share of its deadline to spare. */
async function drawFitting(seed: number, spareShare: number): Promise<Workload> {
  const drawn = drawWorkload(new Random(seed));
  const unprotected = await runUnprotected(drawn);
  expect(failuresOf(unprotected.flat())).toBe(0);
  const slowestMs = unprotected.map((calls) => Math.max(...calls.map(({ tookMs }) => tookMs)));
  const callers = drawn.callers.map((each, at) => ({
    ...each,
    deadlineMs: (slowestMs[at] ?? 0) / (1 - spareShare),
  }));
  return { ...drawn, callers };
}

function countOf(calls: readonly Ended[], outcome: Ended["outcome"]): number {
  return calls.filter((call) => call.outcome === outcome).length;
}

function failuresOf(calls: readonly Ended[]): number {
  return calls.length - countOf(calls, "applied");
}

test.each(SEEDS)("a workload with a third of its deadlines to spare loses no call: seed %i", async (seed) => {
  const workload = await drawFitting(seed, 1 / 3);
  expect(failuresOf((await runWorkload(workload)).flat()), JSON.stringify(workload)).toBe(0);
});

// Any window can delay a call by a commit, a batch or a stall of the disks. See docs/decisions/0046.
test("at most one in twenty workloads with only a tenth of their deadlines to spare loses a call", async () => {
  const losing: number[] = [];
  for (const seed of SEEDS) {
    if (failuresOf((await runWorkload(await drawFitting(seed, 0.1))).flat()) > 0) losing.push(seed);
  }
  expect(losing.length, `seeds ${losing.join(", ")}`).toBeLessThanOrEqual(SEEDS.length / 20);
});

test.each([
  { machine: "blocking", on: "leader", roundTripMs: 2, deadlineMs: 500 },
  { machine: "blocking", on: "follower", roundTripMs: 2, deadlineMs: 2_000 },
  { machine: "blocking", on: "follower", roundTripMs: 200, deadlineMs: 2_000 },
  { machine: "evaluating", on: "leader", roundTripMs: 300, deadlineMs: 2_000 },
  { machine: "evaluating", on: "follower", roundTripMs: 2, deadlineMs: 2_000 },
] as const)(
  "a group that is offered four times its capacity completes it, and refuses the rest for certain: %o",
  async ({ machine, on, roundTripMs, deadlineMs }) => {
    const pattern = { kind: "steady", perSecond: 800, forMs: 9_000 } as const;
    const callers = [{ on, startMs: 0, pattern, commandMs: 5, deadlineMs }];
    const calls = (await runWorkload({ machine, roundTripMs, flushMs: 10, callers })).flat();
    const lastSeconds = calls.filter(({ sentMs, tookMs }) => Math.abs(sentMs + tookMs - 7_500) < 1_500);
    expect(countOf(lastSeconds, "applied")).toBeGreaterThan(0.9 * 600);
    expect(countOf(lastSeconds, "unknown")).toBe(0);
  },
);

test("a pool that fits its deadlines recovers from a stall in which its calls time out", async () => {
  const pattern = { kind: "pool", workers: 120, forMs: 12_000 } as const;
  const callers = [{ on: "leader", startMs: 0, pattern, commandMs: 10, deadlineMs: 2_000 }] as const;
  const diskStall = { startMs: 3_000, forMs: 2_500 };
  const calls = (await runWorkload({ machine: "blocking", flushMs: 10, diskStall, callers })).flat();
  const later = calls.filter(({ sentMs }) => sentMs > 8_000);
  expect(countOf(calls, "unknown")).toBeGreaterThan(0);
  expect(countOf(later, "applied")).toBe(later.length);
});
