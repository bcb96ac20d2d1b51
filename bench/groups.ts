// Measures many groups in each of three processes: idle cost, writes to many groups versus one, and the time without a leader
// after a process is killed. Then measures what callers of typed groups notice.

import type { BenchProcess } from "./bench-process.js";
import { measureCallers } from "./groups/callers.js";
import type { HostCalls, HostCounts, HostMemory } from "./groups/calls.js";
import { withHosts } from "./groups/hosts.js";
import type { Latencies } from "./node/calls.js";
import { sleep, until } from "./node/cluster.js";
import type { Benchmark, Report } from "./report.js";

const BYTES = 256;
const KIB = 1024;
const MIB = 1024 * KIB;
const ELECTION_TIMEOUT_MS = 1_000;
const WARM_UP_IN_FLIGHT = 256;
/** The warm-up time before each load. */
const SETTLING_MS = 1_000;

type Host = BenchProcess<HostCalls>;

export const groups: Benchmark = {
  title: "many groups in each of three processes, idle and busy",
  options: {
    groups: { text: "number of groups", default: 1_000 },
    "idle-seconds": { text: "duration of the idle measurement", default: 20 },
    "warm-up-seconds": {
      text: "duration of the warm-up writes to all processes",
      default: 10,
    },
    seconds: { text: "duration of each measurement", default: 5 },
    "written-groups": { text: "number of groups that receive writes", default: 100 },
  },
  lists: {
    "write-rates": { text: "writes a second to random groups", default: [300, 1_000] },
    "groups-in-flight": { text: "total number of writes in flight", default: [256, 8_192] },
  },
  async run(report, note, options, lists) {
    const { groups: count = 0, seconds = 0, "idle-seconds": idleSeconds = 0 } = options;
    const { "written-groups": written = 0 } = options;
    await withHosts<HostCalls>("runGroupHost", async (hosts, startAgain) => {
      const blank = await Promise.all(hosts.map((host) => host.call("memory", {})));
      note(`creating ${count} groups`);
      const tookMs = await Promise.all(hosts.map((host) => host.call("createGroups", { count })));
      await Promise.all(hosts.map((host) => host.call("allLed", { lost: 0 })));
      report("create", Math.max(...tookMs), "ms", { groups: count });
      await balance(hosts, note);
      await idle(hosts, idleSeconds, count, report, note);
      const filled = await Promise.all(hosts.map((host) => host.call("memory", {})));
      const perGroup = (kind: keyof HostMemory): number =>
        Math.max(...filled.map((memory, at) => memory[kind] - (blank[at]?.[kind] ?? 0))) / count;
      report("memory-per-group", perGroup("ownBytes") / MIB, "MiB", { groups: count });
      report("live-heap-per-group", perGroup("heapBytes") / KIB, "KiB", { groups: count });
      const led = (await counts(hosts)).map((each) => each.led);
      report("led-by-one-at-most", Math.max(...led), "groups", { groups: count });
      // With few writes in flight, V8 needs thousands of them to optimize the code. Real processes run for days.
      note("warming up");
      await load(hosts, written, WARM_UP_IN_FLIGHT, (options["warm-up-seconds"] ?? 0) * 1_000);
      for (const inFlight of lists["groups-in-flight"] ?? []) {
        await writes(hosts, { inFlight, seconds, written }, report, note);
      }
      await failover(hosts, startAgain, count, report, note);
    });
    await measureCallers({ count, seconds, rates: lists["write-rates"] ?? [] }, report, note);
  },
};

/** Moves every leader to its preferred process. Otherwise, the periodic balancer would do so during the idle measurement. */
async function balance(hosts: readonly Host[], note: Note): Promise<void> {
  note("waiting for the leaders to stop moving");
  await until("the leaders to stop moving", async () => {
    const misplaced = await Promise.all(hosts.map((host) => host.call("balance", {})));
    return misplaced.every((count) => count === 0);
  });
}

async function idle(hosts: readonly Host[], seconds: number, count: number, report: Report, note: Note) {
  note("waiting for the groups to sleep");
  const startedMs = performance.now();
  const areAsleep = async () => (await counts(hosts)).every(({ asleep }) => asleep === count);
  // Continues even if the groups stay awake, so that a version without sleep can be measured. The results show whether they
  // slept.
  await until(
    "the groups to sleep",
    async () => (await areAsleep()) || performance.now() - startedMs > 30_000,
  );
  note(`resting for ${seconds} s`);
  const before = await counts(hosts);
  await sleep(seconds * 1_000);
  const after = await counts(hosts);
  const params = { groups: count, processes: hosts.length };
  const most = (of: (counts: HostCounts, before: HostCounts | undefined) => number) =>
    Math.max(...after.map((each, at) => of(each, before[at])));
  const share = most((each, then) => each.cpuSeconds - (then?.cpuSeconds ?? 0)) / seconds;
  report("idle-cpu-share", share, "cores", params);
  report(
    "idle-rpcs-per-second",
    most((each, then) => each.rpcs - (then?.rpcs ?? 0)) / seconds,
    "1/s",
    params,
  );
  report("idle-groups-asleep", Math.min(...after.map(({ asleep }) => asleep)), "groups", params);
  report(
    "descriptors",
    most(({ descriptors }) => descriptors),
    "",
    params,
  );
}

interface Writes {
  readonly inFlight: number;
  readonly seconds: number;
  readonly written: number;
}

/** Writes to one group, then to many, then to one again, in case the machine has slowed down meanwhile. */
async function writes(hosts: readonly Host[], options: Writes, report: Report, note: Note) {
  const rates: number[] = [];
  for (const spread of [1, options.written, 1]) {
    note(`writes: ${spread} groups, ${options.inFlight} in flight`);
    await load(hosts, spread, options.inFlight, SETTLING_MS);
    const before = await counts(hosts);
    const loads = await load(hosts, spread, options.inFlight, options.seconds * 1_000);
    const after = await counts(hosts);
    const ops = loads.reduce((sum, each) => sum + each.ops, 0);
    const rate = ops / options.seconds;
    rates.push(rate);
    const params = { groups: spread, inFlight: options.inFlight, bytes: BYTES };
    const per1000 = (of: (counts: HostCounts) => number) =>
      (after.reduce((sum, each, at) => sum + of(each) - (before[at] ? of(before[at]) : 0), 0) * 1_000) / ops;
    report("write-ops-per-second", rate, "1/s", params);
    report("write-p99", Math.max(...loads.map(({ p99Ms }) => p99Ms)), "ms", params);
    report(
      "write-fsyncs-per-1000-ops",
      per1000(({ fsyncs }) => fsyncs),
      "",
      params,
    );
    report(
      "write-rpcs-per-1000-ops",
      per1000(({ rpcs }) => rpcs),
      "",
      params,
    );
    report(
      "write-cpu-seconds-per-1000-ops",
      per1000(({ cpuSeconds }) => cpuSeconds),
      "s",
      params,
    );
  }
  const [first = 0, many = 0, last = 0] = rates;
  const params = { groups: options.written, inFlight: options.inFlight };
  report("write-rate-of-many-to-one", many / ((first + last) / 2), "x", params);
}

/** Each process writes to the groups that it leads, with a proportional share of the writes in flight. */
async function load(
  hosts: readonly Host[],
  groups: number,
  inFlight: number,
  ms: number,
): Promise<Latencies[]> {
  const led = await Promise.all(hosts.map((host) => host.call("ledOf", { groups })));
  const busy = hosts.filter((_, at) => (led[at] ?? 0) > 0);
  const all = led.reduce((sum, count) => sum + count, 0);
  await Promise.all(
    busy.map((host) => {
      const share = (led[hosts.indexOf(host)] ?? 0) / all;
      return host.call("startLoad", { groups, inFlight: Math.round(inFlight * share), bytes: BYTES });
    }),
  );
  await sleep(ms);
  return Promise.all(busy.map((host) => host.call("endLoad", {})));
}

async function failover(
  hosts: readonly Host[],
  startAgain: (id: number) => Promise<Host>,
  count: number,
  report: Report,
  note: Note,
) {
  note("killing one process");
  const [lost, ...others] = hosts;
  if (lost === undefined) return;
  const led = (await lost.call("counts", {})).led;
  const startedMs = Date.now();
  await lost.kill();
  const ledAtMs = await Promise.all(others.map((host) => host.call("allLed", { lost: lost.id })));
  note("restarting the process");
  const startedAgainMs = performance.now();
  await startAgain(lost.id);
  report("open-all", performance.now() - startedAgainMs, "ms", { groups: count });
  const params = { groups: count, led, electionTimeoutMs: ELECTION_TIMEOUT_MS };
  const tookMs = Math.max(...ledAtMs) - startedMs;
  report("failover-of-all", tookMs, "ms", params);
  report("failover-in-election-timeouts", tookMs / ELECTION_TIMEOUT_MS, "x", params);
}

type Note = (text: string) => void;

function counts(hosts: readonly Host[]): Promise<HostCounts[]> {
  return Promise.all(hosts.map((host) => host.call("counts", {})));
}
