// Starts, monitors and stops the processes of a local cluster.

import { setTimeout as sleep } from "node:timers/promises";
import { PlacementClient } from "../../store/client/client.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { toNodeArgs } from "../processes/node-args.js";
import { ChildNode, describeExit } from "../processes/node-process.js";
import { listenProblem } from "../processes/ports.js";
import { roleName } from "../roles.js";
import { type ClusterFile, type ClusterNode, nodeFolder, nodeLogFile } from "./cluster-file.js";
import type { NodeView } from "./cluster-view.js";

/** Long enough for a busy node, and short enough to show an unresponsive node promptly. */
const METRICS_DEADLINE_MS = 900;
export const STOP_DEADLINE_MS = 10_000;

interface RunningNode {
  readonly node: ClusterNode;
  readonly process: ChildNode;
}

export class LocalCluster {
  readonly #nodes: readonly RunningNode[];
  readonly #client: PlacementClient;

  private constructor(nodes: readonly RunningNode[]) {
    this.#nodes = nodes;
    this.#client = new PlacementClient({
      endpoints: nodes.map(({ node }) => node.listen),
      deadlineMs: METRICS_DEADLINE_MS,
    });
  }

  /**
   * Starts all nodes. Their ports must be free.
   * @throws CommandError if a node cannot start, after stopping the others
   */
  static async start(folder: string, cluster: ClusterFile): Promise<LocalCluster> {
    const nodes = cluster.nodes.map((node) => ({
      node,
      process: ChildNode.start({
        name: `node ${node.id}`,
        args: toNodeArgs({
          ...node,
          data: nodeFolder(folder, node),
          clusterId: cluster.clusterId,
          members: cluster.nodes,
        }),
        logFile: nodeLogFile(folder, node),
      }),
    }));
    const running = new LocalCluster(nodes);
    try {
      await Promise.all(nodes.map(({ process }) => process.listening));
      return running;
    } catch (error) {
      await running.stop(AbortSignal.abort());
      throw error;
    }
  }

  /** Queries the state of every node. Never throws. */
  nodeViews(): Promise<NodeView[]> {
    return Promise.all(this.#nodes.map((running) => this.#viewOf(running)));
  }

  /** Calls `notify` for every node that ends unexpectedly. */
  onUnexpectedExit(notify: (node: ClusterNode, how: string, logFile: string) => void): void {
    for (const { node, process } of this.#nodes) {
      void process.exited.then((report) => {
        if (process.diedUnexpectedly) notify(node, describeExit(report), process.logFile);
      });
    }
  }

  /** Resolves when all nodes have exited. */
  async allExited(): Promise<void> {
    await Promise.all(this.#nodes.map(({ process }) => process.exited));
  }

  /** Stops all nodes gracefully, or kills them as soon as `forceStop` is aborted. Resolves with the nodes that had to be killed. */
  async stop(forceStop: AbortSignal): Promise<ClusterNode[]> {
    const killAll = (): void => {
      for (const { process } of this.#nodes) void process.kill();
    };
    if (forceStop.aborted) killAll();
    else forceStop.addEventListener("abort", killAll, { once: true });
    const inTime = await Promise.all(this.#nodes.map(({ process }) => process.stop(STOP_DEADLINE_MS)));
    forceStop.removeEventListener("abort", killAll);
    await this.#client.close();
    return this.#nodes.filter((_, at) => inTime[at] === false).map(({ node }) => node);
  }

  async #viewOf({ node, process }: RunningNode): Promise<NodeView> {
    const { id } = node;
    try {
      // Query a node even if its process has exited: it may have been restarted from another terminal.
      const { id: found, role, term, commit, applied } = await this.#client.metrics(node.listen);
      if (found !== BigInt(id)) return { kind: "silent", id };
      return { kind: "running", id, role: roleName(role), term, commit, applied };
    } catch {
      if (process.exit !== undefined) return { kind: "stopped", id, how: describeExit(process.exit) };
      return { kind: "silent", id };
    }
  }
}

/** Calls `use` with the current state of the nodes every `periodMs`, until the signal is aborted. */
export async function watchCluster(
  cluster: LocalCluster,
  periodMs: number,
  signal: AbortSignal,
  use: (nodes: readonly NodeView[]) => void,
): Promise<void> {
  while (!signal.aborted) {
    const nodes = await cluster.nodeViews();
    if (signal.aborted) return;
    use(nodes);
    // An abort ends the loop and is not an error.
    await sleep(periodMs, undefined, { signal }).catch(() => {});
  }
}

/** @throws CommandError if one of the nodes' ports is unavailable */
export async function refuseUsedPorts(nodes: readonly ClusterNode[]): Promise<void> {
  for (const address of nodes.flatMap(({ listen, http }) => [listen, http])) {
    const { host, port } = splitAddress(address);
    const problem = await listenProblem(host, port);
    if (problem === undefined) continue;
    throw new CommandError(
      ExitStatus.failed,
      problem === "EADDRINUSE"
        ? `Port ${port} is in use: stop the program that uses it (another cluster of yours, perhaps), or run a second cluster with other ports and another folder: --port, --http-port and --data.`
        : `Cannot listen on ${address} (${problem}): choose other ports with --port and --http-port.`,
      "portInUse",
    );
  }
}

function splitAddress(address: string): { host: string; port: number } {
  const at = address.lastIndexOf(":");
  return { host: address.slice(0, at), port: Number(address.slice(at + 1)) };
}
