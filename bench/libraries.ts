// Gives `RaftNode`, hashicorp/raft and dragonboat the same work: three processes each, a map as the state, and callers in the
// leader's process. The Go nodes are built from bench/libraries, if Go is installed. `SqliteStateMachine` is compared with a
// hand-written state machine instead.

import { spawnSync } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { loadavg, tmpdir } from "node:os";
import { join } from "node:path";
import { build } from "esbuild";
import { go, whyGoFailed } from "./go.js";
import type { LoadSettings } from "./node/calls.js";
import { BenchCluster, type ClusterOptions, measure, sleep } from "./node/cluster.js";
import { failOver } from "./node/failover.js";
import { bareFsync } from "./node/yardsticks.js";
import { projectRoot, requireBuild } from "./placement/nodes.js";
import { cpuSecondsOf, memoryOf } from "./process-usage.js";
import { type Benchmark, byPosition, median, type Params, type Report } from "./report.js";
import { mountSlowDisk } from "./slow-disk.js";

const PEERS = ["hashicorp-bolt", "hashicorp-wal", "dragonboat"];
const OURS = "raft-node";
const MIB = 1024 * 1024;
/** V8 optimizes code by how often it has run, so a warm-up counts writes. A single caller makes a batch of each. */
const WARM_UPS = [
  { load: { inFlight: 1, bytes: 256 }, writes: 2_000 },
  { load: { inFlight: 16, bytes: 256 }, writes: 10_000 },
] as const;
const MAX_WARM_UP_SECONDS = 30;
/** Lets a cluster finish the work of its turn before the next one begins. */
const REST_MS = 200;

/** Large and keyed writes come last, because they leave much work and memory behind. */
const WORKLOADS: readonly Workload[] = [
  { inFlight: 1, bytes: 256 },
  { inFlight: 16, bytes: 256 },
  { inFlight: 256, bytes: 256 },
  { inFlight: 4_096, bytes: 256 },
  { inFlight: 1, bytes: 0, reads: true },
  { inFlight: 256, bytes: 0, reads: true },
  { inFlight: 16, bytes: 4_096 },
  { inFlight: 16, bytes: 65_536 },
  { inFlight: 256, bytes: 256, keys: "new" },
  { inFlight: 1, bytes: 256, inSqlite: true },
  { inFlight: 256, bytes: 256, inSqlite: true },
];

const FAULTS = [
  { name: "killed", signal: "SIGKILL" },
  { name: "frozen", signal: "SIGSTOP" },
] as const;

const FIGURES = [
  { figure: "ops-per-second", unit: "1/s" },
  { figure: "p50", unit: "ms" },
  { figure: "p99", unit: "ms" },
  { figure: "cpu-per-op", unit: "µs" },
  { figure: "memory", unit: "MiB" },
] as const;

type Turn = Readonly<Record<(typeof FIGURES)[number]["figure"] | "failures", number>>;

interface Workload extends LoadSettings {
  /** The state is a table in SQLite, and not a map. */
  readonly inSqlite?: true;
}

interface Library {
  readonly name: string;
  readonly options: ClusterOptions;
}

interface Schedule {
  readonly workloads: readonly Workload[];
  readonly turns: number;
  /** The duration of one turn. */
  readonly seconds: number;
}

/** The clusters by the name of their library. */
type Clusters = ReadonlyMap<string, BenchCluster>;

export const libraries: Benchmark = {
  title: "RaftNode beside hashicorp/raft and dragonboat: three processes each, and callers on the leader",
  options: {
    seconds: { text: "duration of one turn", default: 1.5 },
    turns: { text: "turns of each library at each workload; 0 skips them", default: 3 },
    failovers: { text: "number of leaders to kill, and to freeze; 0 skips them", default: 3 },
  },
  lists: {
    loads: byPosition(WORKLOADS.map((load) => `${nameOf(load)} × ${load.inFlight}`)),
    "flush-ms": { text: "the time of a flush on each disk; 0 is this machine's own disk", default: [0, 2] },
  },
  async run(
    report,
    note,
    { seconds = 0, turns = 0, failovers = 0 },
    { loads = [], "flush-ms": flushTimes = [] },
  ) {
    const chosen = WORKLOADS.filter((_, at) => loads.includes(at + 1));
    const workloads = chosen.filter(({ inSqlite }) => inSqlite === undefined);
    const ofSqlite = chosen.filter(({ inSqlite }) => inSqlite);
    const needsPeers = failovers > 0 || workloads.some(({ keys }) => keys === undefined);
    const dir = await mkdtemp(join(tmpdir(), "raft-node-bench-"));
    try {
      const all = [await buildOurs(dir, "node", OURS), ...(needsPeers ? await buildPeers(dir, note) : [])];
      const onSqlite = [
        await buildOurs(dir, "sqlite-node", OURS),
        await buildOurs(dir, "sqlite-node", "store.ts"),
      ];
      report("load-average-before", loadavg()[0] ?? Number.NaN, "");
      const compareOn = async (disk: string, diskReport: Report): Promise<void> => {
        await bareFsync(diskReport, disk);
        for (const [rivals, work] of [
          [all, workloads],
          [onSqlite, ofSqlite],
        ] as const) {
          if (turns === 0 || work.length === 0) continue;
          const placed = rivals.map(({ name, options }) => ({ name, options: { ...options, disk } }));
          await withClusters(placed, (clusters) =>
            compareLoads(clusters, { workloads: work, turns, seconds }, diskReport),
          );
        }
      };
      for (const flushMs of flushTimes) {
        if (flushMs === 0) {
          await compareOn(tmpdir(), report);
          continue;
        }
        await using disk = await mountSlowDisk(dir, flushMs).catch((error: unknown) => {
          const [reason] = String(error).split("\n");
          note(
            `the slow disk was not measured. It needs a C23 compiler, libfuse3-dev, and the right to mount (${reason})`,
          );
          return undefined;
        });
        if (disk === undefined) continue;
        await compareOn(disk.dir, (name, value, unit, params) =>
          report(name, value, unit, { ...params, flushMs }),
        );
      }
      if (failovers > 0) await compareFailovers(all, failovers, report);
    } finally {
      await rm(dir, { recursive: true, force: true });
    }
  },
};

/**
 * The bundle of all benchmarks would add tens of megabytes to a node's memory.
 * @param name is also the program's argument
 */
async function buildOurs(dir: string, program: string, name: string): Promise<Library> {
  requireBuild();
  const cwd = projectRoot();
  const outfile = join(dir, `${program}.mjs`);
  const alias = {
    "raft-node": join(cwd, "dist", "index.js"),
    "raft-node/sqlite": join(cwd, "dist", "sqlite.js"),
  };
  await build({
    entryPoints: [join(cwd, "bench", "libraries", `${program}.ts`)],
    outfile,
    bundle: true,
    alias,
    external: Object.values(alias),
    platform: "node",
    format: "esm",
    tsconfigRaw: {},
  });
  return { name, options: { program: { file: process.execPath, args: [outfile, name], cwd } } };
}

/** If the peers cannot be built, notes the reason and returns none. */
async function buildPeers(dir: string, note: (text: string) => void): Promise<Library[]> {
  const cwd = join(projectRoot(), "bench", "libraries");
  const file = join(dir, "peer");
  try {
    await go(cwd, "build", "-o", file, ".");
    return PEERS.map((name) => ({ name, options: { program: { file, args: [name], cwd } } }));
  } catch (error) {
    note(`hashicorp/raft and dragonboat were not measured: ${whyGoFailed(error)}`);
    return [];
  }
}

function withClusters(
  [first, ...rest]: readonly Library[],
  work: (clusters: Clusters) => Promise<void>,
  started: Clusters = new Map(),
): Promise<void> {
  if (first === undefined) return work(started);
  return BenchCluster.with(3, first.options, (cluster) =>
    withClusters(rest, work, new Map([...started, [first.name, cluster]])),
  );
}

async function compareLoads(
  clusters: Clusters,
  { workloads, turns, seconds }: Schedule,
  report: Report,
): Promise<void> {
  const prefix = workloads.some(({ inSqlite }) => inSqlite) ? "sqlite-" : "";
  await reportIdleMemory(clusters, (name, ...figure) => report(prefix + name, ...figure));
  for (const [library, cluster] of clusters)
    report(`${prefix}warm-up-writes`, await warmUp(cluster), "", { library });
  for (const load of workloads) {
    if (load.keys !== undefined) {
      await compareKeys(clusters, load, { turns, seconds }, report);
      continue;
    }
    const results = await inTurns(clusters, turns, (cluster) => takeTurn(cluster, load, 1_000 * seconds));
    reportTurns(report, load, results);
  }
}

/** The peers have no keys that outlast a session, so keyed writes take turns with plain ones on our own cluster. */
async function compareKeys(
  clusters: Clusters,
  keyed: LoadSettings,
  { turns, seconds }: Omit<Schedule, "workloads">,
  report: Report,
): Promise<void> {
  const cluster = clusters.get(OURS);
  if (cluster === undefined) return;
  const loads = new Map<string, LoadSettings>([
    ["plain", { ...keyed, keys: "none" }],
    ["keyed", keyed],
  ]);
  const turnOf = (load: LoadSettings): Promise<Turn> => takeTurn(cluster, load, 1_000 * seconds);
  // The first warm-up has not run the code for keys.
  await inTurns(loads, 1, turnOf);
  const results = await inTurns(loads, turns, turnOf);
  reportTurns(report, keyed, new Map([[OURS, results.get("keyed") ?? []]]));
  const cpuOf = (name: string): number => median((results.get(name) ?? []).map((turn) => turn["cpu-per-op"]));
  const params: Params = { library: OURS, inFlight: keyed.inFlight };
  report(`${nameOf(keyed)}-cpu-ratio`, cpuOf("keyed") / cpuOf("plain"), "x", params);
}

/** Returns the number of writes. */
async function warmUp(cluster: BenchCluster): Promise<number> {
  let total = 0;
  for (const { load, writes } of WARM_UPS) {
    const goal = total + writes;
    for (let second = 0; second < MAX_WARM_UP_SECONDS && total < goal; second += 1)
      total += (await measure(await cluster.leader(), load, 1_000)).ops;
  }
  return total;
}

/** The speed of a machine drifts, so the libraries take short turns. Every second round reverses their order. */
async function inTurns<Subject, Result>(
  subjects: ReadonlyMap<string, Subject>,
  turns: number,
  step: (subject: Subject) => Promise<Result>,
): Promise<Map<string, Result[]>> {
  const order = [...subjects];
  const results = new Map<string, Result[]>();
  for (let turn = 0; turn < turns; turn += 1) {
    for (const [library, subject] of order) {
      results.set(library, [...(results.get(library) ?? []), await step(subject)]);
    }
    order.reverse();
  }
  return results;
}

async function reportIdleMemory(clusters: Clusters, report: Report): Promise<void> {
  for (const [library, cluster] of clusters) {
    await cluster.leader();
    report("idle-memory", largestMemory(cluster), "MiB", { library });
  }
  const { stdout } = spawnSync(process.execPath, ["--print", 'fs.readFileSync("/proc/self/status", "utf8")']);
  const [, kib] = /^RssAnon:\s+(\d+)/m.exec(String(stdout)) ?? [];
  report("idle-memory", Number(kib) / 1024, "MiB", { library: "bare Node.js" });
}

function largestMemory({ nodes }: BenchCluster): number {
  return Math.max(...[...nodes.values()].map(({ pid }) => memoryOf(pid).anonymousBytes)) / MIB;
}

async function takeTurn(cluster: BenchCluster, load: LoadSettings, ms: number): Promise<Turn> {
  const leader = await cluster.leader();
  const pids = [...cluster.nodes.values()].map(({ pid }) => pid);
  const cpuSeconds = (): number => pids.reduce((sum: number, pid) => sum + cpuSecondsOf(pid), 0);
  const cpuBefore = cpuSeconds();
  const { ops, seconds, p50Ms, p99Ms, failures } = await measure(leader, load, ms);
  for (const follower of cluster.others(leader)) await cluster.caughtUp(follower, leader);
  await sleep(REST_MS);
  return {
    "ops-per-second": ops / seconds,
    p50: p50Ms,
    p99: p99Ms,
    "cpu-per-op": (1e6 * (cpuSeconds() - cpuBefore)) / ops,
    memory: largestMemory(cluster),
    failures,
  };
}

function reportTurns(report: Report, load: Workload, results: ReadonlyMap<string, Turn[]>): void {
  const name = nameOf(load);
  const rateOf = (turns: readonly Turn[] = []): number => median(turns.map((turn) => turn["ops-per-second"]));
  for (const [library, turns] of results) {
    const params: Params = { library, inFlight: load.inFlight };
    for (const { figure, unit } of FIGURES) {
      report(`${name}-${figure}`, median(turns.map((turn) => turn[figure])), unit, params);
    }
    const failures = turns.reduce((sum, turn) => sum + turn.failures, 0);
    report(`${name}-failures`, failures, "", params);
    if (library === OURS) continue;
    report(`${name}-speed-ratio`, rateOf(results.get(OURS)) / rateOf(turns), "x", params);
  }
}

/** Each failover gets a new cluster. Otherwise, a vote can be lost on a connection to the former process of a restarted node. */
async function compareFailovers(all: readonly Library[], failovers: number, report: Report): Promise<void> {
  const byName = new Map(all.map(({ name, options }) => [name, options]));
  for (const { name, signal } of FAULTS) {
    const results = await inTurns(byName, failovers, (options) =>
      BenchCluster.with(3, options, (cluster) => failOver(cluster, signal)),
    );
    for (const [library, times] of results) {
      const tookMs = times.map(({ appliedMs }) => appliedMs);
      const params: Params = { library, failovers };
      report(`failover-${name}-min`, Math.min(...tookMs), "ms", params);
      report(`failover-${name}-p50`, median(tookMs), "ms", params);
      report(`failover-${name}-max`, Math.max(...tookMs), "ms", params);
    }
  }
}

function nameOf({ reads, bytes, keys, inSqlite }: Workload): string {
  if (inSqlite) return `sqlite-write-${bytes}`;
  if (reads) return "read";
  return keys === "new" ? `keyed-write-${bytes}` : `write-${bytes}`;
}
