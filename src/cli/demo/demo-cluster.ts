// Starts, kills and restarts the demo's processes by id, in a temporary folder that is removed with them.

import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { ClusterNode } from "../cluster/cluster-file.js";
import { toNodeArgs } from "../processes/node-args.js";
import { ChildNode } from "../processes/node-process.js";
import { findFreePorts } from "../processes/ports.js";

const HOST = "127.0.0.1";
const STOP_DEADLINE_MS = 10_000;
const LOG_LINES_SHOWN = 20;

export class DemoCluster {
  readonly #folder = mkdtempSync(join(tmpdir(), "placement-center-demo-"));
  readonly #nodes: readonly ClusterNode[];
  readonly #initialNodes: readonly ClusterNode[];
  readonly #processes = new Map<number, ChildNode>();

  private constructor(nodes: readonly ClusterNode[], initialNodes: number) {
    this.#nodes = nodes;
    this.#initialNodes = nodes.slice(0, initialNodes);
  }

  /** Picks addresses for `count` nodes without starting any. The first `initialNodes` bootstrap the cluster. */
  static async prepare(count: number, initialNodes: number): Promise<DemoCluster> {
    const ports = await findFreePorts(HOST, 2 * count);
    const nodes = Array.from({ length: count }, (_, at) => ({
      id: at + 1,
      listen: `${HOST}:${ports[2 * at]}`,
      http: `${HOST}:${ports[2 * at + 1]}`,
    }));
    return new DemoCluster(nodes, initialNodes);
  }

  get ids(): number[] {
    return this.#nodes.map(({ id }) => id);
  }

  /** Returns the address of a node for clients and peers, whether or not it is running. */
  address(id: number): string {
    return this.#node(id).listen;
  }

  /** Starts a node, with its previous data if it has any. Resolves when it is listening. */
  async start(id: number): Promise<void> {
    const node = this.#node(id);
    const process = ChildNode.start({
      name: `node ${id}`,
      args: toNodeArgs({
        ...node,
        data: join(this.#folder, `node-${id}`),
        clusterId: "demo",
        members: this.#initialNodes.includes(node) ? this.#initialNodes : undefined,
      }),
      logFile: this.#logFile(id),
    });
    this.#processes.set(id, process);
    await process.listening;
  }

  /** Kills a node with SIGKILL. */
  async kill(id: number): Promise<void> {
    await this.#processes.get(id)?.kill();
  }

  async stop(id: number): Promise<void> {
    await this.#processes.get(id)?.stop(STOP_DEADLINE_MS);
  }

  /** The ids of nodes that exited without being stopped. */
  get unexpectedExit(): number[] {
    return [...this.#processes].filter(([, process]) => process.diedUnexpectedly).map(([id]) => id);
  }

  /** Kills all processes and removes all files. */
  async destroy(): Promise<void> {
    await Promise.all([...this.#processes.values()].map((process) => process.kill()));
    rmSync(this.#folder, { recursive: true, force: true, maxRetries: 5 });
  }

  /** Returns the last lines of each node's log, to help diagnose a failure. */
  lastLogLines(): string[] {
    return [...this.#processes.keys()].flatMap((id) => {
      const lines = readFileSync(this.#logFile(id), "utf8").trimEnd().split("\n");
      return [`--- end of the log of node ${id}`, ...lines.slice(-LOG_LINES_SHOWN)];
    });
  }

  #logFile(id: number): string {
    return join(this.#folder, "logs", `node-${id}.jsonl`);
  }

  #node(id: number): ClusterNode {
    const node = this.#nodes.find((candidate) => candidate.id === id);
    if (node === undefined) throw new Error(`the demo has no node ${id}`);
    return node;
  }
}
