// Compares the calls of the service on each kind of machine and on etcd. All clusters keep running, and take turns on each workload.

import type { BenchProcess } from "../bench-process.js";
import { cpuSecondsOf, memoryOf } from "../process-usage.js";
import { median, type Report } from "../report.js";
import { type Load, type LoadCalls, NODES } from "./load.js";
import { BROKERS, type Kind, topicsFor } from "./model.js";
import type { Processes } from "./processes.js";

/** A single turn may coincide with a snapshot or a comparison of states, also in another cluster. */
const TURNS = 5;

type Figures = Record<"rate" | "medianMs" | "cpuMs", number>;

interface Contender {
  readonly kind: Kind;
  readonly nodes: readonly BenchProcess<LoadCalls>[];
  /** Includes the nodes of etcd. */
  readonly pids: readonly (number | undefined)[];
}

function workloads(topics: number, seconds: number): Record<string, Load> {
  const busy = { callers: 16, seconds };
  const paced = { callers: 1, seconds: seconds / 2, pauseMs: 25 };
  return {
    "create-topic": { operation: "createTopic", range: topics, callers: 4 },
    "write-broker": { operation: "writeBroker", range: BROKERS, ...busy },
    "write-broker-paced": { operation: "writeBroker", range: BROKERS, ...paced },
    "change-partition": { operation: "changePartition", range: topics, ...busy },
    "change-partition-paced": { operation: "changePartition", range: topics, ...paced },
    "next-id": { operation: "nextId", range: 1, ...busy },
    "read-broker": { operation: "readBroker", range: BROKERS, ...busy },
    "read-broker-paced": { operation: "readBroker", range: BROKERS, ...paced },
    "read-topic": { operation: "readTopic", range: topics, ...busy },
    "scan-all": { operation: "countLed", range: TURNS, callers: 1 },
  };
}

/** @param kinds has etcd first, if at all */
export async function compareCalls(
  processes: Processes,
  kinds: readonly Kind[],
  partitions: number,
  seconds: number,
  report: Report,
): Promise<void> {
  const contenders: Contender[] = [];
  for (const kind of kinds) contenders.push(await start(processes, kind));
  for (const contender of contenders)
    await measure(contender, { operation: "writeBroker", range: BROKERS, callers: 4 });

  for (const [name, load] of Object.entries(workloads(topicsFor(partitions), seconds))) {
    const speeds = new Map<Kind, number>();
    for (const [contender, { rate, medianMs, cpuMs }] of await takeTurns(contenders, load)) {
      const params = { kind: contender.kind, partitions };
      // The rate of a single caller mostly shows its pauses.
      const speed = load.callers > 1 ? rate : 1 / medianMs;
      if (load.callers > 1) report(`${name}-rate`, rate, "1/s", params);
      report(`${name}-median`, medianMs, "ms", params);
      report(`${name}-cpu`, cpuMs, "ms", params);
      for (const peer of ["etcd", "tables"] as const) {
        const speedOfPeer = speeds.get(peer);
        if (speedOfPeer !== undefined) report(`${name}-times-${peer}`, speed / speedOfPeer, "x", params);
      }
      speeds.set(contender.kind, speed);
    }
  }
  for (const { kind, pids } of contenders) {
    const bytes = pids.reduce((sum: number, pid) => sum + memoryOf(pid).anonymousBytes, 0);
    report("memory-of-a-member", bytes / NODES / 2 ** 20, "MiB", { kind, partitions });
  }
}

async function start(processes: Processes, kind: Kind): Promise<Contender> {
  const { nodes, etcd } =
    kind === "etcd"
      ? await processes.onEtcd()
      : { nodes: await processes.embedded<LoadCalls>("runServiceNode", kind), etcd: undefined };
  return { kind, nodes, pids: [...nodes.map(({ pid }) => pid), ...(etcd?.pids ?? [])] };
}

/** Returns the medians of each contender's turns. A load that uses each argument once is divided among them. */
async function takeTurns(contenders: readonly Contender[], load: Load): Promise<[Contender, Figures][]> {
  const samples = contenders.map((contender): [Contender, Figures[]] => [contender, []]);
  const firstOf = (turn: number): number => Math.floor((turn * load.range) / TURNS);
  for (let turn = 0; turn < TURNS; turn += 1) {
    const part =
      load.seconds === undefined ? { ...load, first: firstOf(turn), range: firstOf(turn + 1) } : load;
    for (const [contender, figures] of samples) figures.push(await measure(contender, part));
  }
  return samples.map(([contender, figures]) => {
    const medianOf = (name: keyof Figures): number => median(figures.map((each) => each[name]));
    return [contender, { rate: medianOf("rate"), medianMs: medianOf("medianMs"), cpuMs: medianOf("cpuMs") }];
  });
}

async function measure({ nodes, pids }: Contender, load: Load): Promise<Figures> {
  const cpuMs = (): number => pids.reduce((sum: number, pid) => sum + 1_000 * cpuSecondsOf(pid), 0);
  const [cpuBeforeMs, startedMs] = [cpuMs(), performance.now()];
  const durations = (await Promise.all(nodes.map((node) => node.call("load", load)))).flat();
  return {
    rate: (1_000 * durations.length) / (performance.now() - startedMs),
    medianMs: median(durations),
    cpuMs: (cpuMs() - cpuBeforeMs) / durations.length,
  };
}
