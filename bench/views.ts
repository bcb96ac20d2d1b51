// Measures brokers that keep a copy of their partitions: with views of a database, and with a list and a watch on etcd.

import { hasEtcd } from "./etcd/cluster.js";
import { quantile } from "./node/load.js";
import { type Benchmark, median, type Report } from "./report.js";
import { Processes } from "./service/processes.js";
import type { Kind, Sizes } from "./views/clients.js";
import { Contender, UNITS } from "./views/contender.js";

/** Runs a step on one product after the other. */
type InTurn = (step: (contender: Contender) => Promise<void>) => Promise<void>;

/** A turn lasts for two intervals of progress, so that the 99th percentile includes their cost. */
const PACED = { moves: 400, movesAfterUnrelated: 20, intervalMs: 20 };
/** Every write reaches every reader here, so there are far fewer. */
const ONE_RANGE = { partitions: 100, busyWrites: 48, pacedWrites: 4, intervalMs: 500 };

export const views: Benchmark = {
  title: "brokers that keep a current copy of their partitions, with views and on etcd",
  options: {
    partitions: { text: "number of partitions", default: 100_000 },
    "range-readers": { text: "readers of one range, or 0 to skip them", default: 1_000 },
    turns: { text: "turns of each product at each workload", default: 3 },
    moves: { text: "moves in one turn at full load", default: 1_500 },
    "unrelated-writes": { text: "writes to another table in one turn", default: 5_000 },
    "idle-seconds": { text: "duration of one idle turn", default: 12 },
  },
  lists: { brokers: { text: "numbers of brokers, or 0 to skip them", default: [200, 1_000] } },
  async run(report, note, options, { brokers: counts = [] }) {
    const { partitions = 0, turns = 0, moves = 0, "range-readers": readers = 0 } = options;
    const { "unrelated-writes": writes = 0, "idle-seconds": idleSeconds = 0 } = options;
    const needed = Math.max(PACED.moves, moves, ...counts);
    if (partitions < needed)
      throw new RangeError(`--partitions must be at least ${needed} for these --moves and --brokers`);
    const kinds: Kind[] = hasEtcd(note) ? ["etcd", "database"] : ["database"];
    for (const brokers of counts.filter((count) => count > 0))
      await compare(kinds, { partitions, brokers, readers: 1 }, report, async (inTurn, all) => {
        await inTurn((each) => each.warmUp(moves, 2 * writes));
        for (let turn = 0; turn < turns; turn += 1) {
          await inTurn((each) => each.busy(moves));
          await inTurn((each) => each.paced(PACED.moves, PACED.intervalMs));
          await inTurn((each) => each.unrelated(writes, PACED.movesAfterUnrelated, PACED.intervalMs));
          await inTurn((each) => each.load("load"));
        }
        // A single turn may coincide with a comparison of states, or with collecting the garbage of the loads.
        for (let turn = 0; turn < turns; turn += 1)
          await Promise.all(all.map((each) => each.idle("idle-cpu", 1_000 * idleSeconds)));
        await inTurn((each) => each.closeReaders());
        for (let turn = 0; turn < turns; turn += 1)
          await Promise.all(all.map((each) => each.idle("idle-cpu-without-brokers", 1_000 * idleSeconds)));
        await inTurn((each) => each.load("load"));
      });
    if (readers > 0)
      await compare(
        kinds,
        { partitions: ONE_RANGE.partitions, brokers: 1, readers },
        report,
        async (inTurn) => {
          await inTurn((each) => each.warmUp(ONE_RANGE.busyWrites, 0));
          for (let turn = 0; turn < turns; turn += 1) {
            await inTurn((each) => each.busy(ONE_RANGE.busyWrites));
            await inTurn((each) => each.paced(ONE_RANGE.pacedWrites, ONE_RANGE.intervalMs));
          }
        },
      );
  },
};

/** The speed of a machine drifts, so both products run all the time, and take short turns. */
function compare(
  kinds: readonly Kind[],
  sizes: Sizes,
  report: Report,
  work: (inTurn: InTurn, all: readonly Contender[]) => Promise<void>,
): Promise<void> {
  return Processes.with(async (processes) => {
    const all: Contender[] = [];
    for (const kind of kinds) all.push(await Contender.start(processes, kind, sizes));
    const inTurn: InTurn = async (step) => {
      for (const contender of all) await step(contender);
    };
    await inTurn((each) => each.load("first-load"));
    await work(inTurn, all);
    // The loads after the kill would repair a wrong copy.
    await inTurn((each) => each.verify());
    await inTurn((each) => each.killLeader());
    await inTurn((each) => each.verify());
    reportFigures(all, sizes, report);
  });
}

function reportFigures(all: readonly Contender[], sizes: Sizes, report: Report): void {
  const reportAll = (name: string, unit: string, resultOf: (contender: Contender) => number): void => {
    for (const each of all) report(name, resultOf(each), unit, { kind: each.kind, ...sizes });
    const [etcd, database] = all;
    if (etcd !== undefined && database !== undefined && unit !== "count" && unit !== "%")
      report(`${name}-ratio`, resultOf(database) / resultOf(etcd), "of etcd's", { ...sizes });
  };
  for (const figure of all[0]?.samples.keys() ?? []) {
    const valuesOf = ({ samples }: Contender): number[] => samples.get(figure) ?? [];
    reportAll(figure, UNITS[figure], (each) => median(valuesOf(each)));
    if (figure === "delay")
      reportAll("delay-p99", "ms", (each) => quantile(Float64Array.from(valuesOf(each)).sort(), 0.99));
  }
}
