// Compares the placement center with etcd on etcd's own benchmark tool. A cluster of each product runs all the time, and they take
// turns on each workload, because the speed of a shared machine changes within minutes.

import { spawnSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { messageOf } from "../src/util/thrown.js";
import { Cluster, type ClusterOptions, type Product } from "./etcd/cluster.js";
import { countSteps, type Figures, measureLoad, measureRestart, UNITS } from "./etcd/measurements.js";
import { type BenchTls, withTls } from "./etcd/tls.js";
import {
  everydayWorkloads,
  peakWorkloads,
  TOOL,
  type Workload,
  type WorkloadSizes,
} from "./etcd/workloads.js";
import { projectRoot, requireBuild } from "./placement/nodes.js";
import { type Benchmark, median, type Options, type Report } from "./report.js";

const NODES = 3;
const SIZES: WorkloadSizes = { keys: 100_000, valueBytes: 256, shorten: 1 };
const MISSED_WRITES = 20_000;

interface Step {
  readonly name: string;
  readonly measure: (cluster: Cluster) => Promise<Figures>;
}

/** The figures of one step, which the products have run one after the other. */
interface Turn {
  readonly name: string;
  readonly results: Map<Product, Figures>;
}

export const etcd: Benchmark = {
  title: "etcd's own benchmark tool against three nodes of etcd and three of the placement center",
  options: {
    rounds: { text: "number of rounds; the median is reported", default: 3 },
    "store-keys": { text: "number of keys in the store", default: SIZES.keys },
    "value-bytes": { text: "size of the values in the store", default: SIZES.valueBytes },
    shorten: { text: "divides the number of keys and of requests", default: SIZES.shorten },
    tls: { text: "1: use mutual TLS for clients and peers", default: 0 },
    follower: { text: "1: send the requests to a follower instead of the leader", default: 0 },
    alone: { text: "1: skip etcd", default: 0 },
    profile: { text: "1: write CPU profiles of the nodes to reports/profiles", default: 0 },
  },
  lists: {
    workloads: {
      text: "the workloads to run, by position: 1 to 14 at full load, where 1 fills the store; the others on an ordinary day",
      default: Object.values(stepsOf({}))
        .flat()
        .map((_, at) => at + 1),
    },
  },
  async run(report, note, options, lists) {
    const products: readonly Product[] = options["alone"] === 1 ? ["raft-node"] : ["etcd", "raft-node"];
    const missing = [TOOL, ...(products.includes("etcd") ? ["etcd"] : [])].filter(
      (command) => spawnSync(command, ["--help"]).error !== undefined,
    );
    if (missing.length > 0) {
      note(`nothing was measured: put ${missing.join(" and ")} on the PATH (see bench/README.md)`);
      return;
    }
    requireBuild();
    note(`raft-node on Node.js ${process.version}`);
    if (products.includes("etcd")) note(etcdVersion());
    const { peak, everyday } = stepsOf(options);
    const chosen = [...peak, ...everyday].filter((_, at) => lists["workloads"]?.includes(at + 1));
    const needsKeys = peak.some((step) => chosen.includes(step));
    const series = [
      everyday.filter((step) => chosen.includes(step)),
      peak.filter((step, at) => (at === 0 ? needsKeys : chosen.includes(step))),
    ].filter((steps) => steps.length > 0);
    const turns: Turn[] = [];
    const runRounds = async (tls?: BenchTls): Promise<void> => {
      const settings = { size: NODES, tls, nodeFlags: nodeFlagsOf(options) };
      for (let round = 1; round <= (options["rounds"] ?? 1); round += 1) {
        const order = round % 2 === 1 ? products : products.toReversed();
        for (const steps of series)
          turns.push(...(await takeTurns(order, settings, steps, (text) => note(`round ${round}: ${text}`))));
      }
    };
    await (options["tls"] === 1 ? withTls(runRounds) : runRounds());
    for (const name of new Set(turns.map((turn) => turn.name)))
      reportStep(
        name,
        turns.filter((turn) => turn.name === name),
        products,
        report,
      );
  },
};

function etcdVersion(): string {
  return spawnSync("etcd", ["--version"], { encoding: "utf8" }).stdout.split("\n")[0] ?? "";
}

function sizesOf(options: Options): WorkloadSizes {
  const shorten = Math.max(1, options["shorten"] ?? SIZES.shorten);
  const keys = Math.ceil((options["store-keys"] ?? SIZES.keys) / shorten);
  return { keys, valueBytes: options["value-bytes"] ?? SIZES.valueBytes, shorten };
}

function stepsOf(options: Options): Record<"peak" | "everyday", readonly Step[]> {
  const sizes = sizesOf(options);
  const role = options["follower"] === 1 ? "follower" : "leader";
  const load = (workload: Workload): Step => ({
    name: workload.name,
    measure: (cluster) => measureLoad(cluster, workload, role),
  });
  return {
    peak: peakWorkloads(sizes).map(load),
    everyday: [
      ...everydayWorkloads(sizes).map(load),
      { name: "steps-of-a-put", measure: countSteps },
      { name: "restart-to-first-read", measure: (cluster) => measureRestart(cluster, 0) },
      {
        name: "catch-up",
        measure: (cluster) => measureRestart(cluster, Math.ceil(MISSED_WRITES / sizes.shorten)),
      },
    ],
  };
}

function nodeFlagsOf(options: Options): string[] {
  const probe = `--import=${pathToFileURL(join(projectRoot(), "bench", "etcd", "step-probe.mjs"))}`;
  if (options["profile"] !== 1) return [probe];
  const profileDir = join(projectRoot(), "reports", "profiles");
  mkdirSync(profileDir, { recursive: true });
  return [probe, "--cpu-prof", `--cpu-prof-dir=${profileDir}`];
}

/** Runs the steps on new clusters. */
async function takeTurns(
  products: readonly Product[],
  settings: ClusterOptions,
  steps: readonly Step[],
  note: (text: string) => void,
): Promise<Turn[]> {
  const clusters: Cluster[] = [];
  const start: Turn = { name: "start-to-first-write", results: new Map() };
  const turns = [start];
  try {
    for (const product of products) {
      const startedMs = performance.now();
      const cluster = await Cluster.start(product, settings);
      clusters.push(cluster);
      await cluster.write();
      start.results.set(product, { duration: performance.now() - startedMs });
    }
    for (const { name, measure } of steps) {
      note(name);
      const results = new Map<Product, Figures>();
      turns.push({ name, results });
      for (const cluster of clusters) {
        try {
          results.set(cluster.product, await measure(cluster));
        } catch (error) {
          note(`${name} failed on ${cluster.product}: ${messageOf(error)}`);
        }
      }
    }
    return turns;
  } finally {
    await Promise.all(clusters.map((cluster) => cluster.close()));
  }
}

/** Reports medians. Each ratio is taken within one turn, and is above 1 if raft-node is better. */
function reportStep(
  name: string,
  turns: readonly Turn[],
  products: readonly Product[],
  report: Report,
): void {
  const figures = turns.flatMap(({ results }) => [...results.values()].flatMap(Object.keys));
  for (const figure of new Set(figures)) {
    // The tool prints no percentiles for few requests, and a failed workload has no figures at all.
    const figureOf = ({ results }: Turn, product: Product): number =>
      results.get(product)?.[figure] ?? Number.NaN;
    for (const product of products) {
      const values = turns.map((turn) => figureOf(turn, product)).filter(Number.isFinite);
      if (values.length > 0)
        report(`${name}-${figure}`, median(values), UNITS[figure] ?? "count", {
          product,
          rounds: values.length,
        });
    }
    const isRate = figure === "rate";
    const ratios = turns
      .map((turn) => figureOf(turn, "raft-node") / figureOf(turn, "etcd"))
      .map((ratio) => (isRate ? ratio : 1 / ratio))
      .filter(Number.isFinite);
    if (ratios.length > 0)
      report(isRate ? `${name}-times-etcd` : `${name}-${figure}-ratio`, median(ratios), "x");
  }
}
