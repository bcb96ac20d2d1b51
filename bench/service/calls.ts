// Compares the calls of the service on each kind of machine, as a remote client, on etcd and on PostgreSQL. All clusters keep running, and take turns on each workload.

import { cpuSecondsOfTree, memoryOfTree } from "../process-usage.js";
import { median, type Report } from "../report.js";
import { type Load, type LoadCalls, NODES } from "./load.js";
import { BROKERS, type Kind, topicsFor } from "./model.js";
import type { Deployment, Processes } from "./processes.js";

/** A single turn may coincide with a snapshot or a comparison of states, also in another cluster. */
const TURNS = 5;

type Figures = Record<"rate" | "medianMs" | "cpuMs", number>;

interface Contender extends Deployment {
  readonly kind: Kind;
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

/** @param kinds has the peers first, because each kind is compared with those before it */
export async function compareCalls(
  processes: Processes,
  kinds: readonly Kind[],
  partitions: number,
  seconds: number,
  report: Report,
): Promise<void> {
  const contenders: Contender[] = [];
  for (const kind of kinds) contenders.push({ kind, ...(await deploy(processes, kind)) });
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
      for (const peer of ["etcd", "postgres", "tables"] as const) {
        const speedOfPeer = speeds.get(peer);
        if (speedOfPeer !== undefined) report(`${name}-times-${peer}`, speed / speedOfPeer, "x", params);
      }
      speeds.set(contender.kind, speed);
    }
  }
  for (const contender of contenders) {
    const bytes = sumOverProcesses(contender, memoryOfTree);
    report("memory-of-a-member", bytes / NODES / 2 ** 20, "MiB", { kind: contender.kind, partitions });
  }
}

async function deploy(processes: Processes, kind: Kind): Promise<Deployment> {
  if (kind === "etcd") return processes.onEtcd();
  if (kind === "postgres") return processes.onPostgres();
  if (kind === "remote") return processes.onDatabase();
  return { nodes: await processes.embedded<LoadCalls>("runServiceNode", kind), serverPids: [] };
}

function sumOverProcesses(
  { nodes, serverPids }: Deployment,
  usageOf: (pid: number | undefined) => number,
): number {
  return [...nodes.map(({ pid }) => pid), ...serverPids].reduce((sum: number, pid) => sum + usageOf(pid), 0);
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

async function measure(contender: Contender, load: Load): Promise<Figures> {
  const cpuMs = (): number => 1_000 * sumOverProcesses(contender, cpuSecondsOfTree);
  const [cpuBeforeMs, startedMs] = [cpuMs(), performance.now()];
  const durations = (await Promise.all(contender.nodes.map((node) => node.call("load", load)))).flat();
  return {
    rate: (1_000 * durations.length) / (performance.now() - startedMs),
    medianMs: median(durations),
    cpuMs: (cpuMs() - cpuBeforeMs) / durations.length,
  };
}
