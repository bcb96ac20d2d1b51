// Draws workloads: bursts, pools and steady rates of mixed costs, with slow disks, distant peers and busy programs.

import type { Random } from "../../../../src/testing/time/random.js";
import type { Caller, Pattern, Period, Workload } from "./workloads.js";

const SPAN_MS = 4_000;

/** The calls have no deadlines yet. */
export function drawWorkload(random: Random): Workload {
  return {
    machine: random.pick(["blocking", "blocking", "awaiting", "evaluating"] as const),
    callMs: random.pick([0, 0, 0, 5, 200, 700]),
    roundTripMs: random.pick([2, 2, 30, 100, 300]),
    flushMs: random.pick([5, 5, 20, 100]),
    diskStall: random.chance(0.2) ? drawPeriod(random) : undefined,
    busy: random.chance(0.3) ? { ...drawPeriod(random), turnMs: random.pick([10, 30, 200]) } : undefined,
    callers: Array.from({ length: random.int(1, 4) }, () => drawCaller(random)),
  };
}

function drawPeriod(random: Random): Period {
  return { startMs: random.int(0, SPAN_MS), forMs: random.int(200, 1_500) };
}

function drawCaller(random: Random): Caller {
  const commandMs = random.pick([0.02, 0.02, 1, 5, 20, 400]);
  return {
    on: random.pick(["leader", "leader", "follower"] as const),
    startMs: random.int(0, SPAN_MS / 2),
    pattern: drawPattern(random, commandMs),
    commandMs,
    deadlineMs: Number.POSITIVE_INFINITY,
  };
}

function drawPattern(random: Random, commandMs: number): Pattern {
  if (commandMs > 100) return { kind: "burst", calls: 1 };
  const calls = Math.ceil(Math.min(random.between(50, 3_000) / commandMs, random.between(200, 2_000)));
  const forMs = random.int(SPAN_MS / 4, SPAN_MS);
  return random.pick<Pattern>([
    { kind: "burst", calls },
    { kind: "pool", workers: commandMs < 1 ? 20 : calls, forMs },
    { kind: "steady", perSecond: Math.ceil(calls / 2), forMs },
  ]);
}
