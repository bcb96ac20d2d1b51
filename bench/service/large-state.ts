// Measures how the work on a large state holds up three nodes that keep writing.

import type { BenchProcess } from "../bench-process.js";
import type { Report } from "../report.js";
import type { NodeCalls, Observation } from "./child.js";
import { durationOf } from "./load.js";
import { type MachineKind, topicsFor } from "./model.js";
import type { Processes } from "./processes.js";

const FEEDS = 1_000;
const MIB = 2 ** 20;

export const STEPS = ["snapshot", "restore", "feeds", "migration"] as const;

type Step = (typeof STEPS)[number];
type Node = BenchProcess<NodeCalls>;

/** Resolves with the duration of the migration, if that is among the steps. */
export async function measureLargeState(
  processes: Processes,
  kind: MachineKind,
  partitions: number,
  steps: readonly Step[],
  report: Report,
): Promise<number | undefined> {
  const nodes = await processes.embedded<NodeCalls>("runServiceNode", kind);
  const onAll = <Name extends keyof NodeCalls>(name: Name, args: NodeCalls[Name]["args"]) =>
    Promise.all(nodes.map((node) => node.call(name, args)));
  const topics = topicsFor(partitions);
  const params = { kind, partitions };
  await (await find(nodes, "leader")).call("fill", { topics });
  await onAll("settle", {});

  /** Returns the duration of the step. */
  async function run(step: Step): Promise<number> {
    if (step === "migration") {
      await onAll("close", {});
      return Math.max(...(await onAll("migrate", { topics })));
    }
    const node = await find(nodes, step === "restore" ? "follower" : "leader");
    await onAll("observe", { topics });
    return durationOf(() => node.call(step, { feeds: FEEDS }));
  }

  let migrationMs: number | undefined;
  for (const step of steps) {
    const durationMs = await run(step);
    if (step === "migration") migrationMs = durationMs;
    report(`${step}-duration`, durationMs / 1_000, "s", params);
    const observations = await onAll("endObservation", {});
    const most = (figure: keyof Observation): number => Math.max(...observations.map((seen) => seen[figure]));
    report(`${step}-longest-turn`, most("longestTurnMs"), "ms", params);
    report(`${step}-longest-collection`, most("longestCollectionMs"), "ms", params);
    report(`${step}-slowest-write`, most("slowestWriteMs"), "ms", params);
    report(`${step}-elections`, most("elections"), "count", params);
    if (step !== "snapshot") continue;
    // Each sample forces a collection, so the heap is measured in a snapshot of its own, and not on the leader.
    const { stateBytes, extraBytes } = await (await find(nodes, "follower")).call("heapOfSnapshot", {});
    report("heap-of-state", stateBytes / MIB, "MiB", params);
    report("snapshot-extra-heap", extraBytes / MIB, "MiB", params);
    if (kind === "memory")
      report("snapshot-extra-heap-of-state", (100 * extraBytes) / stateBytes, "%", params);
  }
  return migrationMs;
}

/** Runs the same loop over all partitions as a query and in `replica.read`. */
export async function measureScan(
  processes: Processes,
  kind: MachineKind,
  partitions: number,
  report: Report,
): Promise<void> {
  const node = await find(await processes.embedded<NodeCalls>("runServiceNode", kind, 1), "leader");
  await node.call("fill", { topics: topicsFor(partitions) });
  await node.call("settle", {});
  const { queryMs, readMs } = await node.call("scan", {});
  report("scan-by-query", queryMs, "ms", { kind, partitions });
  report("scan-by-read", readMs, "ms", { kind, partitions });
  report("scan-query-times-read", queryMs / readMs, "x", { kind, partitions });
}

async function find(nodes: readonly Node[], role: "leader" | "follower"): Promise<Node> {
  for (const node of nodes) if ((await node.call("isLeader", {})) === (role === "leader")) return node;
  throw new Error(`the cluster has no ${role}`);
}
