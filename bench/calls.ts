// Prices each way into the library against its parts: a proposal on the leader, and a Connect call that does nothing.

import { testCluster } from "../src/testing/cluster/start.js";
import { BASELINES, WAYS, type Way, type WayName, waysInto } from "./calls/ways.js";
import type { LoadSettings } from "./node/calls.js";
import { BenchCluster, type BenchNode } from "./node/cluster.js";
import type { Writer } from "./node/load.js";
import { BenchMachine } from "./node/machine.js";
import { type Benchmark, byPosition, median, type Report } from "./report.js";

const SMALL_BYTES = 256;
const WARM_UP = { inFlight: 16, bytes: SMALL_BYTES };

interface Turns {
  readonly count: number;
  readonly ms: number;
}

interface Cost {
  readonly calls: number;
  readonly failures: number;
  readonly perSecond: number;
  readonly cpuUs: number;
}

export const calls: Benchmark = {
  title: "the cost of each way to call three embedded nodes",
  options: {
    seconds: { text: "duration of one turn", default: 0.6 },
    turns: { text: "turns of each way at each load; 0 skips them", default: 3 },
    "warm-up-seconds": { text: "duration of each way's warm-up", default: 3 },
    burst: { text: "simultaneous calls through forwardToLeader; 0 skips them", default: 8_000 },
    readers: { text: "readers that wait for each change; 0 skips them", default: 1_000 },
    ticks: { text: "ticks of an idle test cluster; 0 skips them", default: 10_000 },
  },
  lists: {
    ways: byPosition(WAYS),
    callers: { text: "calls in flight", default: [1, 256] },
    bytes: { text: "sizes of a command", default: [SMALL_BYTES, 64 * 1024] },
  },
  async run(report, note, options, lists) {
    const { seconds = 0, turns = 0, burst = 0, readers = 0, ticks = 0 } = options;
    const { ways: chosen = [], callers = [], bytes: sizes = [] } = lists;
    const timing = { count: turns, ms: seconds * 1_000 };
    const names = turns === 0 ? [] : [...BASELINES, ...WAYS.filter((_, at) => chosen.includes(at + 1))];
    await BenchCluster.with(3, { workload: "served" }, async (cluster) => {
      const nodes = [...cluster.nodes.values()];
      const leader = await cluster.leader();
      const [follower = leader] = cluster.others(leader);
      const endpoints = nodes.map(({ address }) => address);
      using ways = waysInto(leader, follower, endpoints);
      for (const name of names) await ways.run[name](WARM_UP, (options["warm-up-seconds"] ?? 0) * 1_000);
      const table = new Map(names.map((name) => [name, ways.run[name]]));
      for (const bytes of sizes)
        for (const inFlight of callers) await compare(table, nodes, { inFlight, bytes }, timing, report);
      if (burst > 0) await sendBurst(ways.forward, follower, burst, report, note);
      if (readers > 0) await wakeReaders(ways.run.propose, nodes, leader, readers, report);
    });
    if (ticks > 0) await tickTestCluster(ticks, report);
  },
};

/** The ways take turns, so that a slow moment of the machine affects all of them. */
async function compare(
  ways: ReadonlyMap<WayName, Way>,
  nodes: readonly BenchNode[],
  load: LoadSettings,
  turns: Turns,
  report: Report,
): Promise<void> {
  const costs = new Map<WayName, Cost[]>();
  for (let turn = 0; turn < turns.count; turn += 1) {
    for (const [name, way] of ways)
      costs.getOrInsert(name, []).push(await costOf(way, nodes, load, turns.ms));
  }
  const medianOf = (name: WayName, figure: keyof Cost): number =>
    median((costs.get(name) ?? []).map((cost) => cost[figure]));
  const baselineUs = medianOf("propose", "cpuUs") + medianOf("empty-call", "cpuUs");
  const params = { callers: load.inFlight, bytes: load.bytes };
  for (const [name, measured] of costs) {
    const failures = measured.reduce((sum, cost) => sum + cost.failures, 0);
    report(`${name}-ops-per-second`, medianOf(name, "perSecond"), "1/s", params);
    report(`${name}-cpu-per-op`, medianOf(name, "cpuUs"), "µs", params);
    if (WAYS.some((way) => way === name))
      report(`${name}-cpu-ratio`, medianOf(name, "cpuUs") / baselineUs, "x", params);
    if (failures > 0) report(`${name}-failures`, failures, "calls", params);
  }
}

async function costOf(way: Way, nodes: readonly BenchNode[], load: LoadSettings, ms: number): Promise<Cost> {
  const cpuSeconds = async (): Promise<number> => ownCpuSeconds() + (await cpuSecondsOf(nodes));
  const before = await cpuSeconds();
  const startedMs = performance.now();
  const { ops, failures } = await way(load, ms);
  const seconds = (performance.now() - startedMs) / 1_000;
  // Each caller finishes one more call after the load has ended.
  const calls = ops + load.inFlight;
  return {
    calls,
    failures,
    perSecond: calls / seconds,
    cpuUs: (((await cpuSeconds()) - before) * 1e6) / calls,
  };
}

async function sendBurst(
  forward: Writer["propose"],
  follower: BenchNode,
  size: number,
  report: Report,
  note: (text: string) => void,
): Promise<void> {
  const command = new Uint8Array(SMALL_BYTES);
  // The burst finds both connections open.
  await forward(command);
  const before = await cpuSecondsOf([follower]);
  const startedMs = performance.now();
  const results = await Promise.allSettled(Array.from({ length: size }, () => forward(command)));
  const params = { calls: size };
  report("burst-duration", (performance.now() - startedMs) / 1_000, "s", params);
  report("burst-served", results.filter(({ status }) => status === "fulfilled").length, "calls", params);
  report("burst-follower-cpu", (await cpuSecondsOf([follower])) - before, "s", params);
  const errors = results.flatMap((result) => (result.status === "rejected" ? [String(result.reason)] : []));
  for (const [error, { length }] of Map.groupBy(errors, (text) => text.replaceAll(/\d+/g, "N")))
    note(`${length} calls of the burst failed: ${error}`);
}

async function wakeReaders(
  propose: Way,
  nodes: readonly BenchNode[],
  leader: BenchNode,
  readers: number,
  report: Report,
): Promise<void> {
  const write = (): Promise<Cost> => costOf(propose, nodes, { inFlight: 1, bytes: SMALL_BYTES }, 2_000);
  const alone = await write();
  await leader.call("startReaders", { count: readers });
  const watched = await write();
  const changesSeen = await leader.call("endReaders", {});
  const params = { readers };
  report("write-cpu-without-readers", alone.cpuUs, "µs", params);
  report("write-cpu-with-readers", watched.cpuUs, "µs", params);
  report(
    "reader-cpu-per-change",
    ((watched.cpuUs - alone.cpuUs) * watched.calls) / changesSeen,
    "µs",
    params,
  );
}

async function tickTestCluster(ticks: number, report: Report): Promise<void> {
  await using cluster = await testCluster({ machine: () => new BenchMachine(0, false) });
  const before = ownCpuSeconds();
  await cluster.tick(ticks);
  report("test-cluster-cpu-per-tick", ((ownCpuSeconds() - before) * 1e6) / ticks, "µs", { nodes: 3 });
}

async function cpuSecondsOf(nodes: readonly BenchNode[]): Promise<number> {
  const counts = await Promise.all(nodes.map((node) => node.call("counts", {})));
  return counts.reduce((sum, { cpuSeconds }) => sum + cpuSeconds, 0);
}

function ownCpuSeconds(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1e6;
}
