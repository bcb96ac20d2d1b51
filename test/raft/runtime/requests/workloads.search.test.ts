// The protection against overload costs a workload that fits nothing, and keeps an overloaded group at its capacity.

import { expect, test, vi } from "vitest";
import { AppendWindow } from "../../../../src/raft/runtime/requests/append-window.js";
import { Random } from "../../../../src/testing/time/random.js";
import { drawWorkload } from "./drawn-workloads.js";
import { type Caller, type Ended, type Period, runWorkload, type Workload } from "./workloads.js";

/** The seeds below this one run by default. None of them needs `withTimeForOneBurst`. */
const DEFAULT_SEEDS = 80;
const LONG_BATCH_SEED = 983_311_732;
const BUSY_PROGRAM_SEED = 76_162_170;
/** The window moves some calls into the next batch of `apply`. */
const NEXT_BATCH_SEEDS = [76_162_114, 630_466_619];
const FIRST = Number(process.env["WORKLOAD_FIRST"] ?? 0);
const SEEDS = Array.from(
  { length: Number(process.env["WORKLOAD_SEEDS"] ?? DEFAULT_SEEDS) },
  (_, nth) => FIRST + nth,
);

/** Two tests draw each workload, and share its run without the protection. */
const slowestMsBySeed = new Map<number, readonly number[]>();
const longestBatchMsBySeed = new Map<number, number>();

/** Returns each caller's longest latency without the window. Nothing is refused either, because the calls have no deadlines. */
async function slowestUnprotectedMs(workload: Workload): Promise<number[]> {
  const spy = vi.spyOn(AppendWindow.prototype, "size", "get").mockReturnValue(Number.POSITIVE_INFINITY);
  const callers = await runWorkload(workload).finally(() => spy.mockRestore());
  expect(failuresOf(callers.flat())).toBe(0);
  return callers.map((calls) => Math.max(...calls.map(({ tookMs }) => tookMs)));
}

/** Draws a workload. Without the protection, the slowest call of each caller has exactly this share of its deadline to spare. */
async function drawFitting(seed: number, spareShare: number): Promise<Workload> {
  const drawn = drawWorkload(new Random(seed));
  const onBatch = (durationMs: number): void =>
    void longestBatchMsBySeed.set(seed, Math.max(durationMs, longestBatchMsBySeed.get(seed) ?? 0));
  const slowestMs = slowestMsBySeed.get(seed) ?? (await slowestUnprotectedMs({ ...drawn, onBatch }));
  slowestMsBySeed.set(seed, slowestMs);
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

/**
 * Returns the cost of the commands that a caller can have waiting at once. A steady caller gathers them during a stall, and while
 * the program is busy.
 */
function burstMsOf(
  { startMs, pattern, commandMs }: Caller,
  { diskStall, busy, roundTripMs = 0, flushMs = 0 }: Workload,
): number {
  if (pattern.kind === "burst") return pattern.calls * commandMs;
  if (pattern.kind === "pool") return pattern.workers * commandMs;
  const busyMs = busy === undefined ? 0 : overlapMs(busy, { startMs, forMs: pattern.forMs });
  return (pattern.perSecond * commandMs * (roundTripMs + flushMs + (diskStall?.forMs ?? 0) + busyMs)) / 1_000;
}

function overlapMs(one: Period, other: Period): number {
  const endMs = Math.min(one.startMs + one.forMs, other.startMs + other.forMs);
  return Math.max(0, endMs - Math.max(one.startMs, other.startMs));
}

/**
 * Lets each caller spare at least a commit, and the longest batch or the largest burst that can follow cheaper commands, as the manual
 * advises in docs/operate/overload.md#commands-of-very-different-costs.
 */
function withTimeForOneBurst(seed: number, workload: Workload): Workload {
  const { roundTripMs = 0, flushMs = 0 } = workload;
  const cheapestMs = Math.min(...workload.callers.map(({ commandMs }) => commandMs));
  const costlier = workload.callers.filter(({ commandMs }) => commandMs > cheapestMs);
  const burstsMs = costlier.map((each) => burstMsOf(each, workload));
  const spareMs = roundTripMs + flushMs + Math.max(longestBatchMsBySeed.get(seed) ?? 0, ...burstsMs);
  const callers = workload.callers.map((each, at) => ({
    ...each,
    deadlineMs: Math.max(each.deadlineMs, (slowestMsBySeed.get(seed)?.[at] ?? 0) + spareMs),
  }));
  return { ...workload, callers };
}

test.each([...SEEDS, LONG_BATCH_SEED, BUSY_PROGRAM_SEED, ...NEXT_BATCH_SEEDS])(
  "a workload with a third of its deadlines to spare, and one burst if its costs differ, loses no call: seed %i",
  async (seed) => {
    const fitting = await drawFitting(seed, 1 / 3);
    const hasMixedCosts = new Set(fitting.callers.map(({ commandMs }) => commandMs)).size > 1;
    const workload = hasMixedCosts && seed >= DEFAULT_SEEDS ? withTimeForOneBurst(seed, fitting) : fitting;
    expect(failuresOf((await runWorkload(workload)).flat()), JSON.stringify(workload)).toBe(0);
  },
);

// Any window can delay a call by a commit, a batch or a stall of the disks. See docs/internals/decisions/0046.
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

/** Offers three times the capacity for 15 seconds. Its calls have signals that fire long before their deadlines. */
function impatient(on: Caller["on"], cancelsAfterMs: number, commandMs = 10): Caller {
  const pattern = { kind: "steady", perSecond: 3_000 / commandMs, forMs: 15_000 } as const;
  return { on, startMs: 0, pattern, commandMs, deadlineMs: 5_000, cancelsAfterMs };
}

test.each([
  { machine: "blocking", caller: impatient("leader", 3_000) },
  // A sole node takes calls from its queue while the timers of their signals are already due.
  { machine: "blocking", caller: impatient("leader", 3_000, 20), size: 1 },
  { machine: "blocking", caller: impatient("leader", 2_000, 40), size: 1 },
  { machine: "awaiting", caller: impatient("leader", 500) },
  { machine: "blocking", caller: impatient("follower", 1_000) },
  { machine: "evaluating", caller: impatient("follower", 2_000) },
  // Most of these calls wait on the follower.
  { machine: "blocking", caller: impatient("follower", 3_000, 1) },
] as const)(
  "an overloaded group completes its capacity for callers that time out by signal: %j",
  async ({ caller, ...group }) => {
    const calls = (await runWorkload({ ...group, flushMs: 10, callers: [caller] })).flat();
    const lastSeconds = calls.filter(({ sentMs, tookMs }) => Math.abs(sentMs + tookMs - 12_000) < 3_000);
    expect(countOf(lastSeconds, "applied") * caller.commandMs).toBeGreaterThan(0.8 * 6_000);
  },
);

test.each<Partial<Caller>>([
  { on: "leader", deadlineMs: 5_000 },
  { on: "leader", deadlineMs: 3_000, cancelsAfterMs: 60_000 },
  { on: "leader", deadlineMs: 10_000, cancelsAfterMs: 60_000 },
  { on: "follower", deadlineMs: 5_000 },
])("callers that time out by signal cause no refusal of a patient burst: %j", async (options) => {
  const pattern = { kind: "burst", calls: 150 } as const;
  const patient: Caller = { on: "leader", startMs: 4_000, pattern, commandMs: 10, deadlineMs: 0, ...options };
  const callers = [impatient("leader", 1_000), patient];
  const [, calls = []] = await runWorkload({ machine: "blocking", flushMs: 10, callers });
  expect(countOf(calls, "applied")).toBe(150);
});

/** Its calls take 3 seconds, and have signals that do not fire. */
const PATIENT_POOL: Caller = {
  on: "leader",
  startMs: 0,
  pattern: { kind: "pool", workers: 300, forMs: 24_000 },
  commandMs: 10,
  deadlineMs: 5_000,
  cancelsAfterMs: 60_000,
};

const JOB: Caller = { ...PATIENT_POOL, startMs: 6_000, pattern: { kind: "burst", calls: 60 } };
const TRICKLE: Caller = { ...PATIENT_POOL, pattern: { kind: "steady", perSecond: 10, forMs: 12_000 } };

test.each<[string, Workload]>([
  [
    "two jobs are cancelled one after the other",
    {
      machine: "blocking",
      callers: [PATIENT_POOL, { ...JOB, cancelsAfterMs: 3_000 }, { ...JOB, cancelsAfterMs: 3_300 }],
    },
  ],
  [
    "a few calls keep timing out as they leave the queue",
    { machine: "blocking", callers: [PATIENT_POOL, { ...TRICKLE, cancelsAfterMs: 2_800 }] },
  ],
  [
    "a few calls keep timing out during long batches",
    {
      machine: "awaiting",
      callers: [
        { ...PATIENT_POOL, pattern: { kind: "pool", workers: 50, forMs: 10_000 }, commandMs: 5 },
        { ...TRICKLE, commandMs: 0.02, cancelsAfterMs: 100 },
      ],
    },
  ],
])("a pool that fits its deadlines loses nothing when %s", async (_, workload) => {
  const [pool = [], ...others] = await runWorkload({ ...workload, flushMs: 10 });
  expect(countOf(others.flat(), "unknown")).toBeGreaterThan(0);
  expect(failuresOf(pool)).toBe(0);
});

const SPIKE: Caller = {
  ...impatient("leader", 1_000),
  startMs: 2_000,
  pattern: { kind: "steady", perSecond: 300, forMs: 4_000 },
};

/** A light load that outlasts the spike. */
function light(perSecond: number, commandMs: number, cancelsAfterMs: number): Caller {
  return { ...TRICKLE, pattern: { kind: "steady", perSecond, forMs: 24_000 }, commandMs, cancelsAfterMs };
}

test.each<[string, Caller[]]>([
  [
    "with long deadlines",
    [
      { ...PATIENT_POOL, startMs: 5_000, deadlineMs: 60_000 },
      { ...SPIKE, deadlineMs: 60_000 },
    ],
  ],
  [
    "beside calls that keep timing out",
    [
      { ...PATIENT_POOL, on: "follower", pattern: { kind: "pool", workers: 44, forMs: 24_000 } },
      SPIKE,
      light(10, 0.02, 500),
      light(50, 1, 250),
    ],
  ],
  ...(["leader", "follower"] as const).map((on): [string, Caller[]] => [
    `on a ${on} with a signal for shutdown, beside calls that time out just below its latency`,
    [
      {
        on,
        startMs: 0,
        pattern: { kind: "pool", workers: 30, forMs: 24_000 },
        commandMs: 20,
        deadlineMs: 5_000,
        sharesSignal: true,
      },
      { ...SPIKE, cancelsAfterMs: 500 },
      light(60, 0.1, 500),
    ],
  ]),
])("a pool recovers from a spike of callers that time out by signal, %s", async (_, callers) => {
  const [pool = []] = await runWorkload({ machine: "blocking", flushMs: 20, callers });
  expect(countOf(pool, "notApplied")).toBeGreaterThan(0);
  expect(failuresOf(pool.filter(({ sentMs }) => sentMs > 13_000))).toBe(0);
});
