// Measures what three nodes still complete when they are offered a multiple of their capacity, while a follower serves queries.

import { Cluster, hasEtcd, type Product } from "./etcd/cluster.js";
import type { OverloadCalls } from "./overload/child.js";
import { EtcdCaller, PUTS_PER_TRANSACTION } from "./overload/etcd-caller.js";
import {
  capacityOf,
  type Overload,
  overloadWith,
  queryDuring,
  type Tally,
  type WriteFigures,
} from "./overload/load.js";
import { requireBuild } from "./placement/nodes.js";
import type { Benchmark, Params, Report } from "./report.js";
import { Processes } from "./service/processes.js";

type ServiceCase = {
  readonly caller: "leader" | "follower";
  readonly handlerMs: number;
  readonly factor: number;
};
type StoreCase = { readonly product: Product; readonly factor: number };

const CASES: readonly (ServiceCase | StoreCase)[] = [
  { caller: "leader", handlerMs: 10, factor: 2 },
  { caller: "leader", handlerMs: 1, factor: 5 },
  { caller: "follower", handlerMs: 1, factor: 5 },
  { caller: "leader", handlerMs: 0, factor: 2 },
  { caller: "follower", handlerMs: 0, factor: 4 },
  { product: "raft-node", factor: 2 },
  { product: "etcd", factor: 2 },
];
const STORE_CALLERS = 64;

export const overload: Benchmark = {
  title: "an embedded service, the store and etcd under more load than they can serve",
  options: { "counted-seconds": { text: "duration of the measured part of each overload", default: 8 } },
  lists: {
    cases: {
      text: "the cases to run, by position: 1 to 5 are the service, 6 is the store, and 7 is etcd",
      default: CASES.map((_, at) => at + 1),
    },
  },
  async run(report, note, options, lists) {
    const countedMs = 1_000 * (options["counted-seconds"] ?? 1);
    for (const each of CASES.filter((_, at) => lists["cases"]?.includes(at + 1))) {
      if ("caller" in each) await overloadService(each, countedMs, report);
      else if (each.product === "raft-node" || hasEtcd(note)) await overloadStore(each, countedMs, report);
    }
  },
};

function overloadService(params: ServiceCase, countedMs: number, report: Report): Promise<void> {
  const { caller, handlerMs, factor } = params;
  return Processes.with(async (processes) => {
    const nodes = await processes.embedded<OverloadCalls>("runOverloadNode", "memory");
    const before = await Promise.all(nodes.map((node) => node.call("status", {})));
    const writer = nodes[before.findIndex(({ isLeader }) => isLeader === (caller === "leader"))];
    const reader = nodes[before.findLastIndex(({ isLeader }) => !isLeader)];
    if (writer === undefined || reader === undefined) throw new Error("the cluster has no leader");
    const capacity = await writer.call("capacity", { handlerMs });
    const load = { perSecond: factor * capacity, capacity, countedMs };
    const { term } = await reader.call("status", {});
    const [writes, queries] = await Promise.all([
      writer.call("write", { ...load, handlerMs }),
      reader.call("query", load),
    ]);
    reportFigures(report, params, load, writes, queries);
    report("elections", (await reader.call("status", {})).term - term, "count", params);
  });
}

async function overloadStore(params: StoreCase, countedMs: number, report: Report): Promise<void> {
  requireBuild();
  const cluster = await Cluster.start(params.product, { size: 3 });
  const callers: EtcdCaller[] = [];
  try {
    await cluster.write();
    const writer = new EtcdCaller((await cluster.find("leader")).endpoint);
    const reader = new EtcdCaller((await cluster.find("follower")).endpoint);
    callers.push(writer, reader);
    const capacity = await capacityOf(writer.write, STORE_CALLERS);
    const load = { perSecond: params.factor * capacity, capacity, countedMs };
    const [writes, queries] = await Promise.all([
      overloadWith(writer.write, load),
      queryDuring(reader.read, load),
    ]);
    reportFigures(report, { ...params, puts: PUTS_PER_TRANSACTION }, load, writes, queries);
  } finally {
    for (const caller of callers) caller.close();
    await cluster.close();
  }
}

function reportFigures(
  report: Report,
  params: Params,
  { capacity, countedMs }: Overload,
  { during, after }: WriteFigures,
  queries: Tally,
): void {
  const percent = (part: number, { ok, refused, unknown }: Tally): number =>
    (100 * part) / (ok + refused + unknown);
  report("capacity", capacity, "1/s", params);
  report("completed", (100 * during.ok) / ((capacity * countedMs) / 1_000), "%", params);
  report("latency-p50", during.medianMs, "ms", params);
  report("unknown-outcomes", percent(during.unknown, during), "%", params);
  report("failed-queries", percent(queries.refused + queries.unknown, queries), "%", params);
  report("query-latency-p50", queries.medianMs, "ms", params);
  report("afterwards-failed", percent(after.refused + after.unknown, after), "%", params);
  report("afterwards-latency-p50", after.medianMs, "ms", params);
}
