// `npm run bench [-- NAME] [--json] [--OPTION N]` runs one benchmark, or all of them in sequence.

import { calls } from "./calls.js";
import { comparison } from "./comparison.js";
import { core } from "./core.js";
import { etcd } from "./etcd.js";
import { etcdImport } from "./etcd-import.js";
import { failover } from "./failover.js";
import { faults } from "./faults.js";
import { groups } from "./groups.js";
import { imports } from "./imports.js";
import { leases } from "./leases.js";
import { libraries } from "./libraries.js";
import { node } from "./node.js";
import { overload } from "./overload.js";
import { placement } from "./placement.js";
import { type Benchmark, jsonReport, type Lists, type Options, tableReport } from "./report.js";
import { resize } from "./resize.js";
import { service } from "./service.js";
import { steady } from "./steady.js";
import { storage } from "./storage.js";
import { store } from "./store.js";
import { tables } from "./tables.js";
import { transport } from "./transport.js";
import { views } from "./views.js";
import { zones } from "./zones.js";

// Entry points of the processes that benchmarks start from this bundle.
export { runFailoverProcess } from "./failover/child.js";
export { runFaultCase } from "./faults/child.js";
export { runGroupHost } from "./groups/child.js";
export { runTypedGroupHost } from "./groups/typed-child.js";
export { runLeaseHolders } from "./leases/holders.js";
export { runLeasesNode } from "./leases/node.js";
export { runLeaseWorkers } from "./leases/workers.js";
export { runBenchNode } from "./node/workloads.js";
export { runEchoServer } from "./node/yardsticks.js";
export { runOverloadNode } from "./overload/child.js";
export { runClientWorker } from "./placement/client-worker.js";
export { runServiceNode } from "./service/child.js";
export { runServiceOnEtcd } from "./service/etcd-child.js";
export { runExampleNode } from "./service/example.js";
export { runServiceOnPostgres } from "./service/postgres-child.js";
export { runServiceAsClient, runServiceDatabase } from "./service/remote-child.js";
export { runReshapeNode } from "./service/reshape.js";
export { runSteadyNode } from "./steady/child.js";
export { runStorageOpen } from "./storage.js";
export { runStoreNode } from "./store/child.js";
export { runTableNode } from "./tables/child.js";
export { runRowCostNode } from "./tables/row-costs.js";
export { runUnaryServer } from "./transport.js";
export { runViewsNode } from "./views/node.js";
export { runViewsReaders } from "./views/readers.js";
export { runViewsWriter } from "./views/writer.js";

const BENCHMARKS: Readonly<Record<string, Benchmark>> = {
  core,
  storage,
  node,
  calls,
  libraries,
  service,
  tables,
  views,
  leases,
  overload,
  groups,
  resize,
  failover,
  faults,
  zones,
  transport,
  placement,
  store,
  comparison,
  imports,
  etcd,
  "etcd-import": etcdImport,
  steady,
};

export async function main(args: readonly string[]): Promise<number> {
  const { names, options, lists, json, problem } = parse(args);
  if (problem !== undefined) {
    console.error(problem);
    return 2;
  }
  for (const [name, benchmark] of Object.entries(BENCHMARKS)) {
    if (names.length > 0 && !names.includes(name)) continue;
    const note = (text: string): void => console.error(`  ${text}`);
    if (!json) console.log(`${name}: ${benchmark.title}`);
    await benchmark.run(
      json ? jsonReport(name) : tableReport,
      note,
      { ...defaultsOf(benchmark.options), ...options },
      { ...defaultsOf(benchmark.lists), ...lists },
    );
  }
  return 0;
}

function defaultsOf<T>(options: Readonly<Record<string, { readonly default: T }>> = {}): Record<string, T> {
  return Object.fromEntries(Object.entries(options).map(([key, option]) => [key, option.default]));
}

interface Parsed {
  readonly names: readonly string[];
  readonly options: Options;
  readonly lists: Lists;
  readonly json: boolean;
  readonly problem?: string;
}

function parse(args: readonly string[]): Parsed {
  const names: string[] = [];
  const options: Record<string, number> = {};
  const lists: Record<string, readonly number[]> = {};
  let json = false;
  const rest = [...args];
  for (let arg = rest.shift(); arg !== undefined; arg = rest.shift()) {
    if (arg === "--json") {
      json = true;
    } else if (arg.startsWith("--")) {
      const key = arg.slice(2);
      const values = (rest.shift() ?? "").split(",").map((text) => (text === "" ? Number.NaN : Number(text)));
      const [value = Number.NaN] = values;
      const isFine = values.every((number) => number >= 0) && (isList(key) || values.length === 1);
      if (!isFine || !(isOption(key) || isList(key))) {
        return {
          names,
          options,
          lists,
          json,
          problem: `${arg} is not a known option, or its value is invalid; ${usage()}`,
        };
      }
      if (isList(key)) lists[key] = values;
      else options[key] = value;
    } else {
      if (BENCHMARKS[arg] === undefined) {
        return { names, options, lists, json, problem: `unknown benchmark "${arg}"; ${usage()}` };
      }
      names.push(arg);
    }
  }
  return { names, options, lists, json };
}

function isOption(name: string): boolean {
  return Object.values(BENCHMARKS).some(({ options = {} }) => name in options);
}

function isList(name: string): boolean {
  return Object.values(BENCHMARKS).some(({ lists = {} }) => name in lists);
}

function usage(): string {
  const each = Object.entries(BENCHMARKS).map(([name, { options = {}, lists = {} }]) => {
    const lines = [
      ...Object.entries(options).map(([key, { text, default: usual }]) => ({ key, takes: "N", text, usual })),
      ...Object.entries(lists).map(([key, { text, default: usual }]) => ({
        key,
        takes: "N,N,...",
        text,
        usual,
      })),
    ].map(({ key, takes, text, usual }) => `\n    --${key} ${takes}  ${text} (${usual})`);
    return `\n  ${name}${lines.join("")}`;
  });
  return `available benchmarks:${each.join("")}`;
}
