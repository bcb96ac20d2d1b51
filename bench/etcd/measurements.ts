// The measurements that the comparison with etcd takes on a running cluster.

import { once } from "node:events";
import { connect } from "node:http2";
import { text } from "node:stream/consumers";
import { cpuSecondsOf, ioCallsOf, memoryOf, wakeUpsOf, writtenBytesOf } from "../process-usage.js";
import type { Cluster } from "./cluster.js";
import { urlOf } from "./tls.js";
import { concurrentPuts, runWorkload, steadyPuts, type Workload } from "./workloads.js";

const MIB = 1024 * 1024;
const COUNTED_PUTS = 300;

/** Memory and disk writes are those of the node with the most. CPU time and counts are sums over all nodes. */
export const UNITS: Readonly<Record<string, string>> = {
  rate: "1/s",
  p50: "ms",
  p99: "ms",
  duration: "ms",
  cpu: "s",
  memory: "MiB",
  written: "MiB",
  allocated: "bytes",
};

/** A figure that is not in `UNITS` is a count. */
export type Figures = Record<string, number>;

export async function measureLoad(
  cluster: Cluster,
  workload: Workload,
  role: "leader" | "follower",
): Promise<Figures> {
  const { endpoint } = await cluster.find(role);
  const endpoints = workload.usesAllNodes === true ? cluster.endpoints : [endpoint];
  const [cpu, written] = [growthOf(cluster, cpuSecondsOf), growthOf(cluster, writtenBytesOf)];
  const { perSecond, p50Ms, p99Ms } = await runWorkload(workload, endpoints, cluster.options.tls);
  return {
    rate: perSecond,
    p50: p50Ms,
    p99: p99Ms,
    cpu: sum(cpu()),
    memory: Math.max(...cluster.pids.map((pid) => memoryOf(pid).anonymousBytes)) / MIB,
    written: Math.max(...written()) / MIB,
  };
}

/** Kills a follower, and measures the time from its restart to its first linearizable read. */
export async function measureRestart(cluster: Cluster, missedWrites: number): Promise<Figures> {
  const follower = await cluster.find("follower");
  await cluster.stop(follower);
  const others = cluster.endpoints.filter((endpoint) => endpoint !== follower.endpoint);
  if (missedWrites > 0) await runWorkload(concurrentPuts(missedWrites), others, cluster.options.tls);
  const startedMs = performance.now();
  cluster.start(follower);
  await cluster.read(follower);
  return { duration: performance.now() - startedMs };
}

/** Counts the steps of one put at a steady rate, including its share of the heartbeats. */
export async function countSteps(cluster: Cluster): Promise<Figures> {
  const put = (): Promise<unknown> =>
    runWorkload(steadyPuts(COUNTED_PUTS), cluster.endpoints, cluster.options.tls);
  const [wakeUps, ioCalls] = [growthOf(cluster, wakeUpsOf), growthOf(cluster, ioCallsOf)];
  await put();
  const totals: Figures = { "wake-ups": sum(wakeUps()), "io-calls": sum(ioCalls()) };
  if (cluster.product === "raft-node") {
    const messagesBefore = await messagesOf(cluster);
    await switchCounter(cluster, "allocations");
    await put();
    Object.assign(totals, await switchCounter(cluster, "none"));
    totals["messages"] = (await messagesOf(cluster)) - messagesBefore;
    await switchCounter(cluster, "tasks");
    await put();
    Object.assign(totals, await switchCounter(cluster, "none"));
  }
  return Object.fromEntries(Object.entries(totals).map(([name, total]) => [name, total / COUNTED_PUTS]));
}

/** Starts a counter of step-probe.mjs on all nodes, and returns the totals of the previous one. */
async function switchCounter(
  { members }: Cluster,
  counter: "allocations" | "tasks" | "none",
): Promise<Figures> {
  const totals: Figures = {};
  for (const child of members.flatMap((member) => member.process ?? [])) {
    child.send({ counter });
    const [counts = {}]: Figures[] = await once(child, "message");
    for (const [name, count] of Object.entries(counts)) totals[name] = (totals[name] ?? 0) + count;
  }
  return totals;
}

async function messagesOf({ endpoints, options: { tls } }: Cluster): Promise<number> {
  let total = 0;
  for (const endpoint of endpoints) {
    const session = connect(urlOf(endpoint, tls), tls?.pem);
    await once(session, "connect");
    const page = await text(session.request({ ":path": "/metrics" })).finally(() => session.close());
    for (const [, count] of page.matchAll(/^\w+_peer_sent_messages_total\S* (\d+)/gm)) total += Number(count);
  }
  return total;
}

/** Returns a function that reports how much a counter of each node has grown since this call. */
function growthOf({ pids }: Cluster, counterOf: (pid: number | undefined) => number): () => number[] {
  const before = pids.map(counterOf);
  return () => pids.map((pid, at) => counterOf(pid) - (before[at] ?? 0));
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
