// Compares the placement center with etcd on etcd's own benchmark tool. In every round, each product gets a new cluster of
// three nodes and runs all workloads in order.

import { spawnSync } from "node:child_process";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { messageOf } from "../src/util/thrown.js";
import { type Member, prepareCluster, withEtcd } from "./etcd/nodes.js";
import { type BenchTls, withTls } from "./etcd/tls.js";
import { runWorkload, TOOL, type Workload, type WorkloadSizes, workloads } from "./etcd/workloads.js";
import { projectRoot, requireBuild, withServers } from "./placement/nodes.js";
import { cpuSecondsOf, memoryOf, writtenBytesOf } from "./process-usage.js";
import { type Benchmark, median, type Options, type Report } from "./report.js";

const NODES = 3;
const SIZES: WorkloadSizes = { keys: 100_000, valueBytes: 256, shorten: 1 };
const MIB = 1024 * 1024;
/** CPU time is the sum over all nodes. Memory and disk writes are those of the node with the most. */
const UNITS = { rate: "1/s", p99: "ms", cpu: "s", memory: "MiB", written: "MiB" } as const;

type Product = "etcd" | "raft-node";
type Figures = Readonly<Record<keyof typeof UNITS, number>>;

interface Sample {
  readonly product: Product;
  readonly workload: Workload;
  readonly figures: Figures;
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
      text: "the workloads to run, by position; the first always runs, because it fills the store",
      default: workloads(SIZES).map((_, at) => at + 1),
    },
  },
  async run(report, note, options, lists) {
    const products: readonly Product[] = options["alone"] === 1 ? ["raft-node"] : ["etcd", "raft-node"];
    const missing = [TOOL, ...(products.includes("etcd") ? ["etcd"] : [])].filter(
      (command) => spawnSync(command, ["--help"]).error !== undefined,
    );
    if (missing.length > 0) {
      note(`nothing was measured: put ${missing.join(" and ")} on the PATH (see docs/performance.md)`);
      return;
    }
    requireBuild();
    note(`raft-node on Node.js ${process.version}`);
    if (products.includes("etcd")) note(etcdVersion());
    const chosen = workloads(sizesOf(options)).filter(
      (_, at) => at === 0 || lists["workloads"]?.includes(at + 1),
    );
    const samples: Sample[] = [];
    for (let round = 1; round <= (options["rounds"] ?? 1); round += 1) {
      for (const product of products) {
        await withCluster(product, options, async (members, tls) => {
          for (const workload of chosen) {
            const step = `round ${round}: ${product}, ${workload.name}`;
            try {
              const figures = await measure(members, workload, options["follower"] === 1, tls);
              samples.push({ product, workload, figures });
              note(`${step}: ${figures.rate.toFixed(1)} per second`);
            } catch (error) {
              note(`${step} failed: ${messageOf(error)}`);
            }
          }
        });
      }
    }
    for (const workload of chosen) reportWorkload(workload, products, samples, report);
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

async function withCluster(
  product: Product,
  options: Options,
  work: (members: readonly Member[], tls: BenchTls | undefined) => Promise<void>,
): Promise<void> {
  const profileDir = options["profile"] === 1 ? join(projectRoot(), "reports", "profiles") : undefined;
  if (profileDir !== undefined) await mkdir(profileDir, { recursive: true });
  const run = (tls?: BenchTls): Promise<void> => {
    if (product === "etcd") return withEtcd(NODES, tls, (members) => work(members, tls));
    const flags = Object.entries(tls?.files ?? {}).flatMap(([name, file]) => [`--tls-${name}`, file]);
    return withServers(NODES, { profileDir, untuned: true, flags }, (members) => work(members, tls));
  };
  return options["tls"] === 1 ? withTls(run) : run();
}

async function measure(
  members: readonly Member[],
  workload: Workload,
  atFollower: boolean,
  tls: BenchTls | undefined,
): Promise<Figures> {
  const leader = await prepareCluster(members, tls);
  const target = atFollower ? (members.find((member) => member !== leader) ?? leader) : leader;
  const cpu = (): number => members.reduce((sum, { pid }) => sum + cpuSecondsOf(pid), 0);
  const cpuBefore = cpu();
  const writtenBefore = members.map(({ pid }) => writtenBytesOf(pid));
  const { perSecond, p99Ms } = await runWorkload(workload, target.endpoint, tls);
  return {
    rate: perSecond,
    p99: p99Ms,
    cpu: cpu() - cpuBefore,
    memory: Math.max(...members.map(({ pid }) => memoryOf(pid).anonymousBytes)) / MIB,
    written: Math.max(...members.map(({ pid }, at) => writtenBytesOf(pid) - (writtenBefore[at] ?? 0))) / MIB,
  };
}

function reportWorkload(
  workload: Workload,
  products: readonly Product[],
  samples: readonly Sample[],
  report: Report,
): void {
  const rates = products.map((product) => {
    const own = samples.filter((sample) => sample.workload === workload && sample.product === product);
    const middle = (figure: keyof Figures): number => median(own.map(({ figures }) => figures[figure]));
    for (const figure of ["rate", "p99", "cpu", "memory", "written"] as const) {
      // The tool prints no percentiles for few requests, and a failed workload has no figures at all.
      if (Number.isNaN(middle(figure))) continue;
      report(`${workload.name}-${figure}`, middle(figure), UNITS[figure], { product, rounds: own.length });
    }
    return middle("rate");
  });
  const [theirs, ours] = rates;
  if (theirs !== undefined && ours !== undefined) report(`${workload.name}-times-etcd`, ours / theirs, "x");
}
