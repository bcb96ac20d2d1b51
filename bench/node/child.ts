// A process that embeds one node, as an application would, and serves the benchmark's calls over IPC.

import { readFileSync } from "node:fs";
import { type Handlers, ownSettings, serveCalls } from "../bench-process.js";
import type { Calls, LoadSettings, Memory, NodeSettings } from "./calls.js";
import { Load, type Writer } from "./load.js";
import type { NodeOptions, Workload } from "./workloads.js";

const MEMORY_SAMPLE_MS = 50;

/** Runs until the process is killed or its parent disconnects. */
export async function serveBenchNode(
  startWorkload: (options: NodeOptions, settings: NodeSettings) => Promise<Workload>,
): Promise<void> {
  const settings = ownSettings<NodeSettings>();
  // The durable workload also reports peak memory during startup.
  const memory = new PeakMemory();
  if (settings.workload === "durable") memory.take();
  const options = {
    dataDir: settings.dataDir,
    id: BigInt(settings.id),
    clusterId: "bench",
    listen: { host: "127.0.0.1", port: settings.port },
    members: settings.members.map(({ id, address }) => ({ id: BigInt(id), address })),
  };
  const embedded = await startWorkload(options, settings);
  void embedded.node.fatal.then((error) => {
    console.error(`node ${settings.id} failed`, error);
    process.exit(1);
  });
  serveCalls<Calls>(handlersOf(embedded, memory));
}

function writerFor(workload: Workload, { reads, keys, method }: LoadSettings): Writer | undefined {
  if (reads) return { propose: () => workload.node.readIndex() };
  if (method !== undefined) return workload.writersByMethod?.[method];
  return keys === undefined ? workload.writer : workload.writersByKeys?.[keys];
}

function handlersOf(workload: Workload, memory: PeakMemory): Handlers<Calls> {
  const { node, metrics, follow } = workload;
  const readers = new Map<AbortController, Promise<number>>();
  let load: Load | undefined;
  let waiting = false;
  return {
    startLoad: async (settings) => {
      const writer = writerFor(workload, settings);
      if (writer === undefined) throw new Error("this workload cannot run that load");
      load = new Load([writer], settings.inFlight, settings.bytes);
      return true;
    },
    endLoad: async () => {
      if (load === undefined) throw new Error("no load was started");
      return await load.end();
    },
    startReaders: async ({ count }) => {
      if (follow === undefined) throw new Error("this workload has no readers");
      while (readers.size < count) {
        const controller = new AbortController();
        readers.set(controller, follow(controller.signal));
      }
      return true;
    },
    endReaders: async () => {
      for (const controller of readers.keys()) controller.abort();
      const changes = await Promise.all(readers.values());
      readers.clear();
      return changes.reduce((sum, seen) => sum + seen, 0);
    },
    counts: async () => {
      const { user, system } = process.cpuUsage();
      const { log, transport } = metrics();
      return {
        cpuSeconds: (user + system) / 1e6,
        fsyncs: log.batches,
        rpcs: transport.peers.reduce((sum, { sendRaftMessage }) => sum + sendRaftMessage.calls, 0),
      };
    },
    position: async () => ({ leads: node.isLeader, applied: Number(node.status().applied) }),
    peakMemory: async () => memory.take(),
    proposeWhenLeading: async () => {
      for (waiting = true; waiting;) {
        if (node.isLeader) {
          const ledAtMs = Date.now();
          try {
            await node.propose(new Uint8Array(256));
            return { ledAtMs, appliedAtMs: Date.now() };
          } catch {
            // The node lost leadership, but may be elected again.
          }
        }
        await new Promise((resolve) => setTimeout(resolve, 1));
      }
      return "cancelled";
    },
    stopWaiting: async () => {
      waiting = false;
      return true;
    },
    addLearner: async ({ id, address }) => {
      await node.addLearner(BigInt(id), address);
      return true;
    },
  };
}

class PeakMemory {
  #peak: Memory = { rssBytes: 0, ownBytes: 0 };
  #timer: NodeJS.Timeout | undefined;

  /** Returns the peak since the last call. Sampling starts with the first call, because a sample can cost a millisecond. */
  take(): Memory {
    const peak = higher(this.#peak, memoryNow());
    this.#timer ??= setInterval(() => {
      this.#peak = higher(this.#peak, memoryNow());
    }, MEMORY_SAMPLE_MS);
    this.#peak = memoryNow();
    return peak;
  }
}

/** Reads the memory use from Linux. On other systems, all resident memory counts as `ownBytes`. */
export function memoryNow(): Memory {
  const rssBytes = process.memoryUsage.rss();
  if (process.platform !== "linux") return { rssBytes, ownBytes: rssBytes };
  const [, kib = "0"] = /^RssAnon:\s+(\d+)/m.exec(readFileSync("/proc/self/status", "utf8")) ?? [];
  return { rssBytes, ownBytes: Number(kib) * 1024 };
}

function higher(a: Memory, b: Memory): Memory {
  return { rssBytes: Math.max(a.rssBytes, b.rssBytes), ownBytes: Math.max(a.ownBytes, b.ownBytes) };
}
