// One run: starts the nodes, runs clients while faults are injected, repairs everything, waits until all members agree, and
// checks what the clients recorded.

import { setMaxListeners } from "node:events";
import { mkdirSync, readFileSync } from "node:fs";
import { createClient } from "@connectrpc/connect";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { ConnectDialer } from "../../../src/protocol/connect-dialer.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { Random } from "../../../src/testing/time/random.js";
import { type CheckResult, checkRecord, type FinalState } from "./checker.js";
import { Cluster } from "./cluster.js";
import { DatabaseWorkload } from "./database-workload.js";
import { Nemesis } from "./nemesis.js";
import { Record } from "./record.js";
import { StoreWorkload } from "./store-workload.js";
import type { WorkerContext } from "./workers.js";
import { CALL_DEADLINE_MS, type Workload } from "./workload.js";

export interface RunOptions {
  /** With an even seed, the nodes run a database instead of the key-value store. */
  readonly seed: number;
  /** The duration of fault injection, excluding startup, repair and checking. */
  readonly seconds: number;
  readonly size: number;
  /** Injects only faults of names and thread pools. Default false. */
  readonly onlySurroundings?: boolean;
  /** The path of the built command. */
  readonly main: string;
  /** The folder for data and logs. The caller removes it. */
  readonly dir: string;
  readonly log: (line: string) => void;
}

export interface Report extends CheckResult {
  readonly seed: number;
  readonly seconds: number;
  readonly faults: Readonly<{ [fault: string]: number }>;
  readonly counts: Readonly<{ [event: string]: number }>;
  /** How long it took after each fault of the surroundings alone until every member served again. */
  readonly recoveriesMs: readonly number[];
  readonly latencyMs: { readonly p50: number; readonly p99: number; readonly max: number };
}

const CONVERGE_MS = 60_000;
const RETRY_MS = 250;

export async function runOnce(options: RunOptions): Promise<Report> {
  const { seed, seconds, size, dir, log } = options;
  const random = new Random(seed);
  mkdirSync(dir, { recursive: true });
  const record = new Record();
  const faults = new Map<string, number>();
  const isDatabase = seed % 2 === 0;
  const cluster = new Cluster({ main: options.main, isDatabase, dir, random: random.fork("cluster") });
  const workload: Workload = isDatabase
    ? new DatabaseWorkload(cluster, random.fork("nodes to ask"), record)
    : new StoreWorkload(cluster, random.fork("nodes to ask"));
  let administrator: PlacementClient | undefined;
  const workOver = new AbortController();
  // Every worker waits on it.
  setMaxListeners(0, workOver.signal);
  const watchOver = new AbortController();
  const beganMs = performance.now();
  try {
    await cluster.start(size);
    await workload.open();
    log(
      `${size} nodes are serving ${isDatabase ? "a database" : "the store"}; injecting faults for ${seconds} s, seed ${seed}`,
    );

    const contextFor = (name: string, stop: AbortSignal): WorkerContext => ({
      record,
      random: random.fork(name),
      stop,
      pause: (ms) => pause(ms, stop),
    });
    const watchers = [1, 2, 3].map((number) => {
      const name = `watcher-${number}`;
      return workload.watch(name, contextFor(name, watchOver.signal));
    });
    const work = workload.work((name) => contextFor(name, workOver.signal));
    administrator = cluster.client(CALL_DEADLINE_MS);
    const nemesisOver = AbortSignal.timeout(seconds * 1_000);
    const nemesis = new Nemesis({
      cluster,
      size,
      client: administrator,
      random: random.fork("nemesis"),
      stop: nemesisOver,
      pause: (ms) => pause(ms, nemesisOver),
      log: (fault, details) => {
        faults.set(fault, (faults.get(fault) ?? 0) + 1);
        const at = ((performance.now() - beganMs) / 1_000).toFixed(1);
        log(`${at.padStart(7)} s  ${fault}${details === "" ? "" : `: ${details}`}`);
      },
    });
    if (options.onlySurroundings !== true) await nemesis.run();
    await cluster.listening();
    const recoveriesMs: number[] = [];
    await nemesis.disturbSurroundings(
      async () => void recoveriesMs.push(await untilWhole(cluster, workload, record)),
    );
    log("all faults have ended; waiting for the members to converge");
    workOver.abort();
    await Promise.all(work);
    const finals = await finalStates(cluster, workload, record);
    if (finals.length > 0) await checkDigests(cluster, finals, record);
    await watchersArrive(record, finals);
    watchOver.abort();
    await Promise.all(watchers);
    const ends = [...cluster.all, ...cluster.dismissed].filter(({ unforeseenEnds }) => unforeseenEnds > 0);
    for (const { id, logFile } of ends) record.problem(`node ${id} exited unexpectedly: see ${logFile}`);
    log("checking the history");
    return {
      ...checkRecord(record, finals),
      seed,
      seconds,
      faults: sorted(faults),
      counts: sorted(record.counts),
      recoveriesMs,
      latencyMs: percentiles(record.latenciesMs),
    };
  } finally {
    workOver.abort();
    watchOver.abort();
    await Promise.all([workload.close(), administrator?.close()]);
    await cluster.close();
  }
}

/** Waits until every member accepts a write, which a follower must forward, and a linearizable read. Returns how long that took. */
async function untilWhole(cluster: Cluster, workload: Workload, record: Record): Promise<number> {
  const startedMs = performance.now();
  const deadline = AbortSignal.timeout(CONVERGE_MS);
  for (; ; await pause(RETRY_MS, deadline)) {
    try {
      await Promise.all((await currentMembers(cluster)).map((address) => workload.serve(address)));
      break;
    } catch (error) {
      if (!deadline.aborted) continue;
      record.problem(
        `a member does not serve ${CONVERGE_MS} ms after the surroundings healed: ${String(error)}`,
      );
      break;
    }
  }
  return Math.round(performance.now() - startedMs);
}

/** Reads each member's local state once all have reached the same revision. */
async function finalStates(
  cluster: Cluster,
  workload: Workload,
  record: Record,
): Promise<readonly FinalState[]> {
  const deadline = AbortSignal.timeout(CONVERGE_MS);
  for (;;) {
    try {
      const states = await Promise.all(
        (await currentMembers(cluster)).map((address) => workload.stateOf(address)),
      );
      const revisions = new Set(states.map(({ revision }) => revision));
      if (revisions.size === 1 || deadline.aborted) return states;
    } catch (error) {
      if (deadline.aborted) {
        record.problem(`a member's final state cannot be read: ${String(error)}`);
        return [];
      }
    }
    await pause(RETRY_MS, deadline);
  }
}

/** Returns the members' addresses from the node that has applied the most. A node that waits to be added knows no members. */
async function currentMembers(cluster: Cluster): Promise<readonly string[]> {
  const views = await Promise.all(
    cluster.running.map(async ({ address }) => {
      const client = new PlacementClient({ endpoints: [address], deadlineMs: CALL_DEADLINE_MS });
      return client.members().finally(() => client.close());
    }),
  );
  const [newest] = views.toSorted((a, b) => Number(b.index - a.index));
  return (newest?.members ?? []).map(({ address }) => address);
}

/** The members must agree now, and none may have raised an alarm during the faults. */
async function checkDigests(cluster: Cluster, finals: readonly FinalState[], record: Record): Promise<void> {
  const dialer = new ConnectDialer({});
  const client = createClient(RaftMetricsService, dialer.dial(finals[0]?.member ?? ""));
  const deadline = AbortSignal.timeout(CONVERGE_MS);
  let agreeing = 0;
  for (; agreeing < finals.length && !deadline.aborted; await pause(RETRY_MS, deadline)) {
    const compared = await client.compareStates({}, { timeoutMs: CALL_DEADLINE_MS }).catch(() => undefined);
    agreeing = compared?.majority.length ?? 0;
  }
  await dialer.close();
  if (agreeing < finals.length)
    record.problem(`only ${agreeing} of ${finals.length} members have equal digests`);
  for (const { id, logFile } of [...cluster.all, ...cluster.dismissed]) {
    if (readFileSync(logFile, "utf8").includes("state diff"))
      record.problem(`node ${id} reported a divergence: see ${logFile}`);
  }
}

async function watchersArrive(record: Record, finals: readonly FinalState[]): Promise<void> {
  const deadline = AbortSignal.timeout(CONVERGE_MS);
  const last = finals[0]?.revision ?? 0n;
  const late = () => record.watches.filter(({ upTo }) => upTo < last);
  while (late().length > 0 && !deadline.aborted) await pause(RETRY_MS, deadline);
  for (const { name, upTo } of late()) {
    record.problem(`${name} received nothing after revision ${upTo}; the store is at ${last}`);
  }
}

/** Never rejects, so callers must check the signal. */
function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) return resolve();
    const end = (): void => {
      clearTimeout(timer);
      signal.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, ms);
    signal.addEventListener("abort", end, { once: true });
  });
}

function sorted(counts: ReadonlyMap<string, number>): Readonly<{ [name: string]: number }> {
  return Object.fromEntries([...counts].sort(([a], [b]) => (a < b ? -1 : 1)));
}

function percentiles(values: readonly number[]): Report["latencyMs"] {
  const ordered = [...values].sort((a, b) => a - b);
  const at = (share: number) => Math.round(ordered[Math.floor(share * (ordered.length - 1))] ?? 0);
  return { p50: at(0.5), p99: at(0.99), max: at(1) };
}
