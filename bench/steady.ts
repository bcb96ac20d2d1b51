// Checks whether disk, memory and lag level off under load that lasts. It judges sizes and counts, so it needs no idle machine.

import { type Benchmark, byPosition, type Report } from "./report.js";
import { Processes } from "./service/processes.js";
import { type Figure, LOADS, MIB, type SteadyLoad } from "./steady/loads.js";
import { Run, type Sample } from "./steady/run.js";

const MIN_SECONDS = 10;
/** A figure grows if its peak rises in the second third of the run, and by this factor in the last. */
const GROWTH = 1.15;

interface Measure {
  readonly figure: Figure;
  readonly unit: string;
  /** The value on the worst node, or NaN if the load has no such figure. */
  readonly of: (sample: Sample) => number;
  /** The largest rise that chance explains, since a sample can fall anywhere between two snapshots or compactions. */
  readonly noise: (load: SteadyLoad) => number;
}

const MEASURES: readonly Measure[] = [
  {
    figure: "disk",
    unit: "MiB",
    of: (sample) => most(sample, "diskBytes") / MIB,
    noise: (load) => 3 + stateMib(load),
  },
  {
    figure: "dead-entries",
    unit: "entries",
    of: (sample) => most(sample, "deadEntries"),
    noise: () => 2_500,
  },
  {
    figure: "memory",
    unit: "MiB",
    of: (sample) => most(sample, "memoryBytes") / MIB,
    noise: (load) => 12 + stateMib(load),
  },
  { figure: "lag", unit: "entries", of: lagOf, noise: ({ callers }) => 2_500 + callers },
  { figure: "leases", unit: "leases", of: (sample) => most(sample, "leases"), noise: () => 2_500 },
];

export const steady: Benchmark = {
  title: "whether disk, memory and lag level off on three nodes under load that lasts",
  options: { seconds: { text: "duration of each load, after its first compaction", default: 20 } },
  lists: { loads: byPosition(LOADS.map(({ name }) => name)) },
  async run(report, note, { seconds = 0 }, lists) {
    if (seconds < MIN_SECONDS) throw new RangeError(`--seconds must be at least ${MIN_SECONDS}`);
    const problems: string[] = [];
    for (const load of LOADS.filter((_, at) => lists["loads"]?.includes(at + 1))) {
      await Processes.with(async (processes) => {
        const run = await Run.start(processes, load);
        if (run === undefined) return note(`${load.name} is skipped`);
        const samples = await run.measure(seconds);
        for (const { lastFailure } of samples.at(-1) ?? [])
          if (lastFailure !== undefined) note(`${load.name}: the last failed write: ${lastFailure}`);
        const found = [...judgeWrites(load, samples, report), ...judgeGrowth(load, samples, report)];
        problems.push(...found.map((problem) => `${load.name}: ${problem}`));
      });
    }
    if (problems.length > 0) throw new Error(`some loads reach no steady state:\n${problems.join("\n")}`);
  },
};

function judgeWrites({ name }: SteadyLoad, samples: readonly Sample[], report: Report): string[] {
  const last = samples.at(-1) ?? [];
  const total = (count: "writes" | "failedWrites" | "snapshotsInstalled"): number =>
    last.reduce((sum, node) => sum + node[count], 0);
  report("writes", total("writes"), "writes", { load: name });
  report("failed-writes", total("failedWrites"), "writes", { load: name });
  report("snapshots-installed", total("snapshotsInstalled"), "snapshots", { load: name });
  if (total("writes") === 0) return ["no write succeeded"];
  return last.some(({ ranOutOfSpace }) => ranOutOfSpace) ? ["writes were refused for lack of space"] : [];
}

function judgeGrowth(load: SteadyLoad, samples: readonly Sample[], report: Report): string[] {
  return MEASURES.flatMap(({ figure, unit, of, noise }) => {
    const peaks = peaksByThird(samples.map(of));
    if (peaks.some(Number.isNaN)) return [];
    const [first = 0, second = 0, third = 0] = peaks;
    const grows = second > first + noise(load) && third > second * GROWTH + noise(load);
    report(figure, Math.max(...peaks), unit, {
      load: load.name,
      thirds: peaks.map(Math.round).join(),
      grows,
    });
    return grows && load.knownToGrow?.includes(figure) !== true ? `${figure} keeps growing` : [];
  });
}

function peaksByThird(values: readonly number[]): number[] {
  const startOf = (third: number): number => Math.floor((values.length * third) / 3);
  return [0, 1, 2].map((third) => Math.max(...values.slice(startOf(third), startOf(third + 1))));
}

function most(sample: Sample, size: "diskBytes" | "memoryBytes" | "deadEntries" | "leases"): number {
  return Math.max(...sample.map((node) => node[size] ?? Number.NaN));
}

function lagOf(sample: Sample): number {
  const applied = sample.map((node) => node.applied);
  return Math.max(...applied) - Math.min(...applied);
}

function stateMib({ stateBytes = MIB }: SteadyLoad): number {
  return stateBytes / MIB;
}
