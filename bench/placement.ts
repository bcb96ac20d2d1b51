// Measures the placement center from its clients' side. Each node is a process started from the command line, and clients run in
// worker threads. Covers one, three and five nodes, every kind of operation, and a store with a million keys.

import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { newLatencies, percentileMs } from "../src/cli/load/load.js";
import { OPERATION_KINDS, type OperationKind } from "../src/cli/load/operations.js";
import { PlacementClient } from "../src/store/client/client.js";
import { sleep } from "./node/cluster.js";
import { bareHttp2 } from "./node/yardsticks.js";
import { ClientThreads, type Order } from "./placement/client-worker.js";
import {
  leaderOf,
  projectRoot,
  requireBuild,
  type Server,
  type ServerOptions,
  withServers,
} from "./placement/nodes.js";
import { bareLmdbPuts } from "./placement/yardsticks.js";
import type { Benchmark, Options, Report } from "./report.js";

const BYTES = 256;
const DEPTHS = [1, 16, 32, 64, 256, 1_024];
/** The number of bisection steps in the search for the highest throughput within a latency limit. */
const BISECTIONS = 3;
const YARDSTICK_DEPTHS = [1, 64, 1_024];
/** The number of keys that the loads use. All are written before measuring starts. */
const KEYS = 10_000;
const WARM_UP_MS = 1_500;
const FILL_IN_FLIGHT = 16;
const FILL_PER_TXN = 128;
const MIB = 1024 * 1024;
const JOIN_LIMIT_MS = 120_000;
const JOIN_POLL_MS = 50;
const MEMORY_SAMPLE_MS = 50;

/** The minimum writes per second and the maximum p99 latency, by cluster size. */
const TARGETS: Readonly<Record<number, { readonly writes: number; readonly p99Ms: number }>> = {
  1: { writes: 1_000, p99Ms: 10 },
  3: { writes: 500, p99Ms: 50 },
  5: { writes: 300, p99Ms: 100 },
};

export const placement: Benchmark = {
  title: `the placement center: nodes and clients in separate processes and threads, values of ${BYTES} bytes`,
  options: {
    seconds: { text: "duration of each measurement", default: 2 },
    keys: { text: "number of keys in the large store; 0 skips it", default: 1_000_000 },
    clients: { text: "number of client threads", default: 2 },
    profile: { text: "1: write CPU profiles of the nodes to reports/profiles", default: 0 },
  },
  lists: { nodes: { text: "sizes of the clusters", default: [1, 3, 5] } },
  async run(report, note, options, lists) {
    requireBuild();
    const profileDir = options["profile"] === 1 ? join(projectRoot(), "reports", "profiles") : undefined;
    if (profileDir !== undefined) await mkdir(profileDir, { recursive: true });
    const durationMs = seconds(options) * 1_000;
    if (durationMs > 0) {
      await bareLmdbPuts(report, YARDSTICK_DEPTHS, BYTES, durationMs);
      await bareHttp2(report, YARDSTICK_DEPTHS);
      for (const size of lists["nodes"] ?? []) await operations(size, report, note, options, { profileDir });
    }
    await largeStore(report, note, options, { profileDir });
  },
};

async function operations(
  size: number,
  report: Report,
  note: (text: string) => void,
  options: Options,
  serverOptions: ServerOptions,
): Promise<void> {
  await withServers(size, serverOptions, async (servers) => {
    const leader = await leaderOf(servers);
    const endpoints = servers.map(({ endpoint }) => endpoint);
    // Clients find the leader by themselves. Serializable reads are spread over all nodes.
    const direct = new ClientThreads(options["clients"] ?? 1, [leader.endpoint], false);
    const spread = new ClientThreads(options["clients"] ?? 1, endpoints, true);
    try {
      await direct.run([fillOrder(0, KEYS)]);
      const measure = async (kind: OperationKind, inFlight: number): Promise<Tried> => {
        note(`${size} nodes, ${kind}, ${inFlight} in flight`);
        const before = cpuOf(servers);
        const threads = kind === "get-serializable" ? spread : direct;
        const outcome = await load(threads, kind, inFlight, seconds(options) * 1_000);
        const cpu = cpuOf(servers).map((after, at) => after - (before[at] ?? Number.NaN));
        const params = { nodes: size, inFlight, bytes: BYTES };
        const perSecond = outcome.latencies.count / outcome.seconds;
        report(`${kind}-ops-per-second`, perSecond, "1/s", params);
        report(`${kind}-p50`, percentileMs(outcome.latencies, 50), "ms", params);
        const p99Ms = percentileMs(outcome.latencies, 99);
        report(`${kind}-p99`, p99Ms, "ms", params);
        const per1000 = (cpuSeconds: number) => (cpuSeconds * 1_000) / outcome.latencies.count;
        const atLeader = per1000(cpu[servers.indexOf(leader)] ?? Number.NaN);
        report(`${kind}-leader-cpu-seconds-per-1000-ops`, atLeader, "s", params);
        report(`${kind}-all-cpu-seconds-per-1000-ops`, per1000(sum(cpu)), "s", params);
        report(`${kind}-client-busy`, outcome.busy, "", params);
        if (outcome.failures.length > 0) note(`failed: ${JSON.stringify(outcome.failures)}`);
        return { inFlight, perSecond, p99Ms };
      };
      for (const kind of OPERATION_KINDS) {
        await load(kind === "get-serializable" ? spread : direct, kind, 64, WARM_UP_MS);
        const tried: Tried[] = [];
        for (const inFlight of DEPTHS) tried.push(await measure(kind, inFlight));
        const target = TARGETS[size];
        if (kind !== "set" || target === undefined) continue;
        const best = await mostWithin(target.p99Ms, tried, (inFlight) => measure(kind, inFlight));
        const params = { nodes: size, bytes: BYTES, p99LimitMs: target.p99Ms };
        report("set-within-p99-limit-ops-per-second", best.perSecond, "1/s", params);
        report("set-times-required", best.perSecond / target.writes, "x", params);
        report("set-within-p99-limit-p99", best.p99Ms, "ms", params);
        report("set-within-p99-limit-in-flight", best.inFlight, "", params);
      }
    } finally {
      await Promise.all([direct.close(), spread.close()]);
    }
  });
}

interface Tried {
  readonly inFlight: number;
  readonly perSecond: number;
  readonly p99Ms: number;
}

/**
 * Finds the highest throughput with a p99 below the limit, by bisecting between the last load within the limit and the first
 * beyond it. `tried` must be in ascending order.
 */
async function mostWithin(
  limitMs: number,
  tried: readonly Tried[],
  measure: (inFlight: number) => Promise<Tried>,
): Promise<Tried> {
  let best: Tried = { inFlight: 0, perSecond: 0, p99Ms: Number.NaN };
  const take = (one: Tried): boolean => {
    const isWithin = one.p99Ms < limitMs;
    if (isWithin && one.perSecond > best.perSecond) best = one;
    return isWithin;
  };
  let beyond = tried.find((one) => !take(one))?.inFlight ?? 0;
  for (let step = 0; step < BISECTIONS && beyond > best.inFlight + 1; step += 1) {
    const between = Math.round((best.inFlight + beyond) / 2);
    if (!take(await measure(between))) beyond = between;
  }
  return best;
}

/** Measures one node with many keys: fill rate, memory and disk use, and restart time. */
async function largeStore(
  report: Report,
  note: (text: string) => void,
  options: Options,
  serverOptions: ServerOptions,
): Promise<void> {
  const keys = options["keys"] ?? 0;
  if (keys === 0) return note("the large store was not created");
  await withServers(1, serverOptions, async (servers, startAnother) => {
    const server = await leaderOf(servers);
    const params = { nodes: 1, keys, bytes: BYTES };
    const empty = server.memory();
    report("empty-store-rss", empty.rssBytes / MIB, "MiB", params);
    const threads = new ClientThreads(options["clients"] ?? 1, [server.endpoint], false);
    try {
      note(`writing ${keys} keys, ${FILL_PER_TXN} in a transaction`);
      const beforeCpu = server.cpuSeconds();
      const startedMs = performance.now();
      const share = Math.ceil(keys / threads.count);
      const orders = Array.from({ length: threads.count }, (_, nth) =>
        fillOrder(nth * share, Math.min(keys, (nth + 1) * share)),
      );
      await threads.run(orders);
      const filledInMs = performance.now() - startedMs;
      report("fill-keys-per-second", (keys * 1_000) / filledInMs, "1/s", params);
      report(
        "fill-cpu-seconds-per-1000-keys",
        ((server.cpuSeconds() - beforeCpu) * 1_000) / keys,
        "s",
        params,
      );
      reportMemory(report, "filled-store", server, params);
      for (const kind of ["set", "get", "range"] as const) {
        await load(threads, kind, 64, WARM_UP_MS, keys);
        const outcome = await load(threads, kind, 64, seconds(options) * 1_000, keys);
        const loadParams = { ...params, inFlight: 64 };
        report(
          `large-store-${kind}-ops-per-second`,
          outcome.latencies.count / outcome.seconds,
          "1/s",
          loadParams,
        );
        report(`large-store-${kind}-p99`, percentileMs(outcome.latencies, 99), "ms", loadParams);
      }
      reportMemory(report, "used-store", server, params);
      report("large-store-disk", server.diskBytes() / MIB, "MiB", params);
    } finally {
      await threads.close();
    }
    note("restarting the node");
    await timed(report, "large-store-stop", params, () => server.stop());
    await timed(report, "large-store-restart", params, async () => {
      await server.start();
      await leaderOf(servers);
    });
    report("large-store-restart-cpu-seconds", server.cpuSeconds(), "s", params);
    reportMemory(report, "restarted-store", server, params);
    note("a second node joins");
    const newNode = await startAnother();
    const peaks = watchMemory({ leader: server, newNode });
    await timed(report, "large-store-join", params, () => joined(server, newNode));
    for (const [role, growth] of Object.entries(peaks())) {
      report(`large-store-join-${role}-rss-growth`, growth / MIB, "MiB", params);
    }
  });
}

/** Resolves when the new node has caught up. */
async function joined(leader: Server, newNode: Server): Promise<void> {
  const clients = [leader, newNode].map(({ endpoint }) => new PlacementClient({ endpoints: [endpoint] }));
  const [there, here] = clients;
  try {
    await there?.addLearner(BigInt(newNode.id), newNode.endpoint);
    // A linearizable read succeeds only once the node has caught up. It fails at once until the node learns that it was added.
    for (const startedMs = performance.now(); ;) {
      try {
        await here?.get("-", { deadlineMs: JOIN_LIMIT_MS });
        return;
      } catch (error) {
        if (performance.now() - startedMs > JOIN_LIMIT_MS) throw error;
        await sleep(JOIN_POLL_MS);
      }
    }
  } finally {
    await Promise.all(clients.map((client) => client.close()));
  }
}

/** Starts sampling. The returned function stops it and returns each server's peak memory growth in bytes. */
function watchMemory(servers: Readonly<Record<string, Server>>): () => Readonly<Record<string, number>> {
  const watched = Object.entries(servers).map(([name, server]) => {
    const { rssBytes } = server.memory();
    return { name, server, beforeBytes: rssBytes, peakBytes: rssBytes };
  });
  const timer = setInterval(() => {
    for (const one of watched) one.peakBytes = Math.max(one.peakBytes, one.server.memory().rssBytes);
  }, MEMORY_SAMPLE_MS).unref();
  return () => {
    clearInterval(timer);
    return Object.fromEntries(watched.map((one) => [one.name, one.peakBytes - one.beforeBytes]));
  };
}

function reportMemory(report: Report, name: string, server: Server, params: Parameters<Report>[3]): void {
  const { rssBytes, anonymousBytes } = server.memory();
  report(`${name}-rss`, rssBytes / MIB, "MiB", params);
  report(`${name}-rss-without-mapped-files`, anonymousBytes / MIB, "MiB", params);
}

async function timed(
  report: Report,
  name: string,
  params: Parameters<Report>[3],
  work: () => Promise<void>,
): Promise<void> {
  const startedMs = performance.now();
  await work();
  report(`${name}-seconds`, (performance.now() - startedMs) / 1_000, "s", params);
}

function fillOrder(first: number, end: number): Order {
  return { task: "fill", first, end, inFlight: FILL_IN_FLIGHT, perTxn: FILL_PER_TXN, valueBytes: BYTES };
}

async function load(
  threads: ClientThreads,
  kind: OperationKind,
  inFlight: number,
  durationMs: number,
  keys = KEYS,
) {
  const count = Math.min(threads.count, inFlight);
  const orders = Array.from({ length: count }, (_, nth): Order => {
    const share = Math.floor(inFlight / count) + (nth < inFlight % count ? 1 : 0);
    return { task: "load", kind, inFlight: share, durationMs, keys, valueBytes: BYTES };
  });
  const outcomes = await threads.run(orders);
  const latencies = newLatencies();
  for (const outcome of outcomes) latencies.add(outcome.latencies);
  return {
    latencies,
    seconds: Math.max(...outcomes.map((outcome) => outcome.seconds)),
    busy: Math.max(...outcomes.map((outcome) => outcome.busy)),
    failures: outcomes.flatMap((outcome) => outcome.failures),
  };
}

function cpuOf(servers: readonly Server[]): number[] {
  return servers.map((server) => server.cpuSeconds());
}

function seconds(options: Options): number {
  return options["seconds"] ?? 0;
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
