// Measures typed machines: their commands compared with `write`, and the restart and snapshot of a large durable state.

import type { Options, Report } from "../report.js";
import type { Latencies, Memory, WorkloadName } from "./calls.js";
import { BenchCluster, type BenchNode, sleep, until } from "./cluster.js";

const BYTES = 256;
const WARM_UP_MS = 2_000;
const MIB = 1024 * 1024;
const FILL_DEPTH = 1_024;

type Note = (text: string) => void;

/** Compares typed commands with `write`, both to a state machine that does nothing (`raw`) and to an equivalent one (`json`). */
export async function typedWrites(
  depths: readonly number[],
  report: Report,
  note: Note,
  options: Options,
): Promise<void> {
  for (const inFlight of depths.filter((depth) => depth > 0)) {
    const params = { nodes: 3, inFlight, bytes: BYTES };
    const rateOf = async (workload: WorkloadName): Promise<number> => {
      note(`${workload} writes: ${inFlight} in flight`);
      const { load, cpuSeconds } = await measure(workload, inFlight, (options["seconds"] ?? 1) * 1_000);
      if (load.failures > 0) note(`${load.failures} ${workload} writes failed`);
      report(`${workload}-write-ops-per-second`, load.ops / load.seconds, "1/s", params);
      report(`${workload}-write-p99`, load.p99Ms, "ms", params);
      report(`${workload}-write-cpu-of-all-nodes`, (cpuSeconds * 1e6) / load.ops, "µs", params);
      return load.ops / load.seconds;
    };
    const [raw, json, typed] = [await rateOf("raw"), await rateOf("json"), await rateOf("typed")];
    report("typed-rate-of-raw", typed / raw, "x", params);
    report("typed-rate-of-json", typed / json, "x", params);
  }
}

function measure(
  workload: WorkloadName,
  inFlight: number,
  ms: number,
): Promise<{ load: Latencies; cpuSeconds: number }> {
  return BenchCluster.with(3, { workload }, async (cluster) => {
    const leader = await cluster.leader();
    const run = async (forMs: number): Promise<Latencies> => {
      await leader.call("startLoad", { inFlight, bytes: BYTES });
      await sleep(forMs);
      return leader.call("endLoad", {});
    };
    const cpuSeconds = async (): Promise<number> => {
      const counts = await Promise.all([...cluster.nodes.values()].map((node) => node.call("counts", {})));
      return counts.reduce((sum, count) => sum + count.cpuSeconds, 0);
    };
    await run(WARM_UP_MS);
    const before = await cpuSeconds();
    return { load: await run(ms), cpuSeconds: (await cpuSeconds()) - before };
  });
}

/** Fills a durable machine on one node, kills and restarts that node, and lets it send its snapshot to a new one. */
export async function durableState(report: Report, note: Note, options: Options): Promise<void> {
  const keys = options["durable-keys"] ?? 0;
  if (keys === 0) return note("the durable state was not filled");
  const params = { keys, bytes: BYTES };
  const reportPeak = async (name: string, node: BenchNode): Promise<void> => {
    const peak: Memory = await node.call("peakMemory", {});
    report(`${name}-peak-rss`, peak.rssBytes / MIB, "MiB", params);
    report(`${name}-peak-own-memory`, peak.ownBytes / MIB, "MiB", params);
  };
  await BenchCluster.with(1, { workload: "durable" }, async (cluster) => {
    note(`durable state: writing ${keys} keys`);
    const first = await cluster.leader();
    await first.call("startLoad", { inFlight: FILL_DEPTH, bytes: BYTES });
    await until("the state to be filled", async () => (await first.call("position", {})).applied > keys);
    const fill = await first.call("endLoad", {});
    report("durable-write-ops-per-second", fill.ops / fill.seconds, "1/s", params);
    report("durable-write-p99", fill.p99Ms, "ms", params);
    await reportPeak("durable-fill", first);

    note("durable state: restart after SIGKILL");
    const { applied } = await first.call("position", {});
    await first.kill();
    let startedMs = performance.now();
    const restarted = await cluster.start(first.id);
    await until(
      "the state to be recovered",
      async () => (await restarted.call("position", {})).applied >= applied,
    );
    report("durable-restart-seconds", (performance.now() - startedMs) / 1_000, "s", params);
    await reportPeak("durable-restart", restarted);

    note("durable state: snapshot to a new learner");
    const [leader, learner] = [await cluster.leader(), await cluster.startSpare()];
    await reportPeak("durable-empty-node", learner);
    startedMs = performance.now();
    await leader.call("addLearner", { id: learner.id, address: learner.address });
    await cluster.caughtUp(learner, leader);
    report("durable-snapshot-seconds", (performance.now() - startedMs) / 1_000, "s", params);
    await reportPeak("durable-snapshot-leader", leader);
    await reportPeak("durable-snapshot-learner", learner);
  });
}
