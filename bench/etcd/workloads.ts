// The workloads of the comparison with etcd, as arguments of etcd's own `benchmark` tool, and the code that runs the tool.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { type BenchTls, urlOf } from "./tls.js";

export const TOOL = "etcd-benchmark";
const TIMEOUT_MS = 600_000;
const MAX_OUTPUT_BYTES = 256 * 1024 * 1024;

export interface Workload {
  readonly name: string;
  readonly args: string;
  /** Whether the clients list all nodes, as they normally do. Default: they call one node. */
  readonly usesAllNodes?: boolean;
}

export interface WorkloadResult {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

export interface WorkloadSizes {
  readonly keys: number;
  readonly valueBytes: number;
  /** Divides the number of requests of every workload but the first. */
  readonly shorten: number;
}

/** The first workload fills the store with `keys` keys, which the others read and overwrite. */
export function peakWorkloads({ keys, valueBytes, shorten }: WorkloadSizes): readonly Workload[] {
  const share = (requests: number): number => Math.ceil(requests / shorten);
  const data = `--key-size 16 --val-size ${valueBytes} --key-space-size ${keys}`;
  const put = `put ${data} --sequential-keys`;
  return [
    { name: "put-new-keys", args: `${put} --total ${keys} --conns 8 --clients 256` },
    { name: "put-one-by-one", args: `${put} --total ${share(4000)}` },
    { name: "put-16-clients", args: `${put} --total ${share(15000)} --conns 4 --clients 16` },
    { name: "put-random-keys", args: `put ${data} --total ${share(40000)} --conns 8 --clients 256` },
    { name: "get-one-by-one", args: `range a --total ${share(5000)}` },
    { name: "get-256-clients", args: `range a --total ${share(60000)} --conns 8 --clients 256` },
    { name: "list-first-500", args: `range --prefix --limit 500 --total ${share(60)} --conns 2 --clients 4` },
    { name: "list-all", args: `range --prefix --total ${share(5)}` },
    { name: "count", args: `range --prefix --count-only --total ${share(40)}` },
    {
      name: "txn-of-16-puts",
      args: `txn-put --txn-ops 16 ${data} --total ${share(4000)} --conns 4 --clients 32`,
    },
    {
      name: "stm",
      args: `stm --keys 10000 --keys-per-txn 4 --val-size 64 --total ${share(6000)} --conns 4 --clients 32`,
    },
    {
      name: "put-64-kib",
      args: `put --key-size 12 --val-size 65536 --key-space-size 1000 --sequential-keys --total ${share(2000)} --conns 4 --clients 16`,
    },
    { name: "lease-keep-alive", args: `lease-keepalive --total ${share(30000)} --conns 4 --clients 64` },
    {
      name: "events-to-1000-watches",
      args: `watch --streams 10 --watch-per-stream 100 --put-total ${share(500)} --put-rate 5000 --conns 4 --clients 10`,
    },
  ];
}

const RANDOM_PUTS = "put --key-size 32 --key-space-size 50000 --val-size 1024";

export function steadyPuts(total: number): Omit<Workload, "name"> {
  return { args: `${RANDOM_PUTS} --rate 100 --total ${total} --conns 3 --clients 16`, usesAllNodes: true };
}

export function concurrentPuts(total: number): Omit<Workload, "name"> {
  return { args: `${RANDOM_PUTS} --total ${total} --conns 6 --clients 64`, usesAllNodes: true };
}

/** The first workload needs nodes that have just started, and the second one warms them up. */
export function everydayWorkloads({ shorten }: WorkloadSizes): readonly Workload[] {
  const share = (requests: number): number => Math.ceil(requests / shorten);
  return [
    { name: "cold-100-puts-a-second", ...steadyPuts(share(600)) },
    { name: "put-64-clients-all-nodes", ...concurrentPuts(share(25000)) },
    { name: "warm-100-puts-a-second", ...steadyPuts(share(600)) },
    {
      name: "hot-keys-with-compaction",
      args: `put --key-size 32 --key-space-size 500 --val-size 2048 --total ${share(10000)} --conns 3 --clients 32 --compact-interval 2s`,
      usesAllNodes: true,
    },
    {
      name: "events-to-200-watches",
      args: `watch-latency --put-total ${share(500)} --put-rate 100 --streams 10 --watchers-per-stream 20 --val-size 1024`,
      usesAllNodes: true,
    },
  ];
}

/** @throws if any request fails: the tool itself counts failed requests into its rate, and exits with 0 */
export async function runWorkload(
  { args }: Pick<Workload, "args">,
  endpoints: readonly string[],
  tls: BenchTls | undefined,
): Promise<WorkloadResult> {
  const identity =
    tls === undefined ? [] : ["--cacert", tls.files.ca, "--cert", tls.files.cert, "--key", tls.files.key];
  const connection = [
    "--precise",
    "--endpoints",
    endpoints.map((endpoint) => urlOf(endpoint, tls)).join(),
    ...identity,
  ];
  const { stdout } = await promisify(execFile)(TOOL, [...connection, ...args.split(" ")], {
    timeout: TIMEOUT_MS,
    maxBuffer: MAX_OUTPUT_BYTES,
  });
  const [, errors] = /Error distribution:\s+(.*)/.exec(stdout) ?? [];
  if (errors !== undefined) throw new Error(errors);
  // `watch` prints two reports. The last one is about the events.
  const last = (pattern: RegExp): number => Number([...stdout.matchAll(pattern)].at(-1)?.[1]);
  return {
    perSecond: last(/Requests\/sec:\s+([\d.e+]+)/g),
    p50Ms: 1000 * last(/\s50% in ([\d.e-]+)/g),
    p99Ms: 1000 * last(/\s99% in ([\d.e-]+)/g),
  };
}
