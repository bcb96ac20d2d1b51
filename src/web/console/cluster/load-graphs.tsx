// Writes, latency and lag over the last minutes, one small graph each.

import type { ClusterResponse } from "../../../gen/raftnode/metrics_pb.js";
import { rough } from "../parts/format.js";

const WIDTH = 300;
const HEIGHT = 56;
const STEP_MS = 5_000;
const STEPS = 60;

export function LoadGraphs({ response }: { readonly response: ClusterResponse }) {
  const loads = recentLoad(response);
  const valuesOf = (value: (load: Load) => number | undefined) => loads.map((load) => load && value(load));
  return (
    <section class="graphs" aria-label="Load over the last five minutes">
      <Graph name="Writes" unit="/s" series={1} values={valuesOf((load) => load.writesPerSecond)} />
      <Graph name="Write latency" unit="ms" series={2} values={valuesOf((load) => load.latencyMs)} />
      <Graph name="Largest lag" unit="entries" series={3} values={valuesOf((load) => load.lagEntries)} />
    </section>
  );
}

interface GraphProps {
  readonly name: string;
  readonly unit: string;
  readonly series: number;
  readonly values: readonly (number | undefined)[];
}

function Graph({ name, unit, series, values }: GraphProps) {
  const most = Math.max(...values.map((value) => value ?? 0));
  const last = values.at(-1) ?? values.at(-2);
  const x = (at: number) => (WIDTH * at) / (values.length - 1);
  const y = (value: number) => HEIGHT - 1 - (most === 0 ? 0 : (value / most) * (HEIGHT - 4));
  return (
    <figure class={`graph series-${series}`}>
      <figcaption>
        <span class="graph-name">{name}</span>
        <span class="graph-now">
          {last === undefined ? "–" : rough(last)} <small>{unit}</small>
        </span>
      </figcaption>
      <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" aria-hidden="true">
        {runsOf(values).map((run) => {
          const points = run.map(({ at, value }) => `${x(at).toFixed(1)},${y(value).toFixed(1)}`).join(" ");
          const start = x(run[0]?.at ?? 0);
          const end = x(run.at(-1)?.at ?? 0);
          return (
            <g key={start}>
              <polygon points={`${start},${HEIGHT} ${points} ${end},${HEIGHT}`} />
              <polyline points={points} />
            </g>
          );
        })}
      </svg>
      <p class="graph-scale">
        <span>5 min ago</span>
        <span>max: {rough(most)}</span>
        <span>now</span>
      </p>
    </figure>
  );
}

/** Splits the values into runs without gaps. A single value is drawn one step wide. */
function runsOf(values: readonly (number | undefined)[]) {
  const runs: { at: number; value: number }[][] = [];
  for (const [at, value] of values.entries()) {
    if (value === undefined) continue;
    if (at === 0 || values[at - 1] === undefined) runs.push([{ at: Math.max(at - 1, 0), value }]);
    runs.at(-1)?.push({ at, value });
  }
  return runs;
}

interface Load {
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
