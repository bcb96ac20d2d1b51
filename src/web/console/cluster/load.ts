// Computes the cluster's recent load from the history that each node keeps.

import type { ClusterResponse } from "../../../gen/raftnode/metrics_pb.js";

const STEP_MS = 5_000;
const STEPS = 60;

export interface Load {
  readonly writesPerSecond: number;
  /** The mean time from a write's arrival at the leader to its response. Undefined if there were no writes. */
  readonly latencyMs: number | undefined;
  readonly lagEntries: number;
}

/** Returns the load in five-second steps, oldest first. A step is undefined if no node has data for it. */
export function recentLoad({ nodes }: Pick<ClusterResponse, "nodes">): readonly (Load | undefined)[] {
  const steps = Array.from({ length: STEPS }, () => ({
    isKnown: false,
    perSecond: 0,
    writes: 0,
    ms: 0,
    lag: 0,
  }));
  for (const interval of nodes.flatMap(({ metrics }) => metrics?.load ?? [])) {
    const step = steps[STEPS - 1 - Math.floor(interval.ageMs / STEP_MS)];
    if (step === undefined) continue;
    step.isKnown = true;
    step.writes += Number(interval.writes);
    step.ms += interval.writesMs;
    step.perSecond += (Number(interval.writes) * 1_000) / Math.max(interval.lengthMs, 1);
    step.lag = Math.max(step.lag, Number(interval.lagEntries));
  }
  return steps.map(({ isKnown, perSecond, writes, ms, lag }) =>
    isKnown
      ? { writesPerSecond: perSecond, latencyMs: writes === 0 ? undefined : ms / writes, lagEntries: lag }
      : undefined,
  );
}
