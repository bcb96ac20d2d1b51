// A process with one node of the benchmark `steady`. It runs the callers, and reports its sizes and counts.

import { RaftNodeError } from "../../src/raft/runtime/errors.js";
import type { RaftNode } from "../../src/raft/runtime/raft-node.js";
import { messageOf } from "../../src/util/thrown.js";
import { ownSettings, type ProcessSettings, serveCalls } from "../bench-process.js";
import { sleep } from "../node/cluster.js";
import { type NodeSettings, PATIENT } from "../service/processes.js";
import type { SteadyLoad } from "./loads.js";
import { type Service, startService } from "./services.js";

const FAILURE_PAUSE_MS = 100;
/** A forced garbage collection pauses the load, which lets a cleaner catch up. */
const COLLECTION_INTERVAL_MS = 3_000;

export interface SteadySettings extends ProcessSettings, Pick<NodeSettings, "node"> {
  readonly load: SteadyLoad;
}

/** The counts are totals of all groups, since the process started. */
export interface NodeSample {
  /** The heap and the buffers that remain after a garbage collection. */
  readonly memoryBytes: number;
  readonly deadEntries: number | undefined;
  readonly leases: number | undefined;
  readonly applied: number;
  readonly compactions: number;
  readonly snapshotsInstalled: number;
  readonly writes: number;
  readonly failedWrites: number;
  readonly lastFailure: string | undefined;
  readonly ranOutOfSpace: boolean;
}

export type SteadyCalls = {
  /** Waits until every group serves reads. Returns the number of groups that this node leads. */
  led: { args: object; response: number };
  /** The callers run until the process is killed. */
  startCallers: { args: { readonly count: number }; response: undefined };
  sample: { args: object; response: NodeSample };
};

export async function runSteadyNode(): Promise<void> {
  const { node, port, load } = ownSettings<SteadySettings>();
  const service = await startService({ ...node, listen: `127.0.0.1:${port}` }, load);
  const callers = new Callers(service, load.writesPerSecond);
  const memory = new LiveMemory();
  const total = (count: (node: RaftNode) => number | bigint): number =>
    service.nodes.reduce((sum, each) => sum + Number(count(each)), 0);
  serveCalls<SteadyCalls>({
    led: async () => {
      await Promise.all(service.nodes.map((each) => each.readIndex(PATIENT)));
      return service.nodes.filter(({ isLeader }) => isLeader).length;
    },
    startCallers: async ({ count }) => void callers.start(count),
    sample: async () => {
      const applied = total((each) => each.status().applied);
      const { writes, failedWrites, lastFailure, ranOutOfSpace } = callers;
      return {
        memoryBytes: memory.bytes(),
        deadEntries: service.deadEntries?.(),
        leases: await service.leases?.(),
        applied,
        compactions: total(({ metrics }) => metrics.counters.compactions),
        snapshotsInstalled: total(({ metrics }) => metrics.counters.snapshotsInstalled),
        writes,
        failedWrites,
        lastFailure,
        ranOutOfSpace,
      };
    },
  });
}

class LiveMemory {
  #bytes = 0;
  #dueMs = 0;

  bytes(): number {
    if (performance.now() < this.#dueMs) return this.#bytes;
    globalThis.gc?.();
    const { heapUsed, arrayBuffers } = process.memoryUsage();
    this.#bytes = heapUsed + arrayBuffers;
    this.#dueMs = performance.now() + COLLECTION_INTERVAL_MS;
    return this.#bytes;
  }
}

/** Unlike `Load`, it keeps no latencies, which would look like a leak. */
class Callers {
  writes = 0;
  failedWrites = 0;
  lastFailure: string | undefined;
  ranOutOfSpace = false;
  /** When the next write is due, if the rate is limited. */
  #dueMs = 0;

  constructor(
    private readonly service: Pick<Service, "write">,
    private readonly writesPerSecond = Number.POSITIVE_INFINITY,
  ) {}

  start(count: number): void {
    this.#dueMs = performance.now();
    for (let started = 0; started < count; started += 1) void this.#run();
  }

  async #run(): Promise<void> {
    for (;;) {
      this.#dueMs += 1_000 / this.writesPerSecond;
      const earlyMs = this.#dueMs - performance.now();
      if (earlyMs > 1) await sleep(earlyMs);
      try {
        await this.service.write();
        this.writes += 1;
      } catch (error) {
        this.failedWrites += 1;
        this.lastFailure = messageOf(error);
        this.ranOutOfSpace ||= error instanceof RaftNodeError && error.code === "noSpace";
        await sleep(FAILURE_PAUSE_MS);
      }
    }
  }
}
