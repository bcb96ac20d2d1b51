// A cluster of real processes, each with one node, LMDB files and loopback sockets.

import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { BenchProcess, type Program } from "../bench-process.js";
import type { Calls, Latencies, LoadSettings, NodeSettings, WorkloadName } from "./calls.js";

const SETTLE_POLL_MS = 5;
const SETTLE_LIMIT_MS = 600_000;

export type BenchNode = BenchProcess<Calls>;

export interface ClusterOptions {
  readonly workload?: WorkloadName;
  readonly stateBytes?: number;
  readonly durableState?: boolean;
  /** Runs the nodes of another program instead. */
  readonly program?: Program;
  /** The folder in which the nodes keep their files. Default: the temporary folder of the system. */
  readonly disk?: string;
}

export class BenchCluster {
  readonly nodes = new Map<number, BenchNode>();

  private constructor(
    private readonly dir: string,
    private readonly members: NodeSettings["members"],
    private readonly spareAddress: string,
    private readonly options: ClusterOptions,
  ) {}

  /** Runs `work` with a new cluster, then stops the cluster and deletes its data. */
  static async with<Result>(
    size: number,
    options: ClusterOptions,
    work: (cluster: BenchCluster) => Promise<Result>,
  ): Promise<Result> {
    const dir = await mkdtemp(join(options.disk ?? tmpdir(), "raft-node-bench-"));
    const addresses = await freeAddresses(size + 1);
    const members = addresses.slice(0, size).map((address, at) => ({ id: at + 1, address }));
    const cluster = new BenchCluster(dir, members, addresses.at(-1) ?? "", options);
    try {
      await Promise.all(members.map(({ id }) => cluster.start(id)));
      return await work(cluster);
    } finally {
      await Promise.all([...cluster.nodes.values()].map((node) => node.kill()));
      await rm(dir, { recursive: true, force: true });
    }
  }

  async start(id: number): Promise<BenchNode> {
    const member = this.members.find((one) => one.id === id);
    const settings: NodeSettings = {
      id,
      dataDir: join(this.dir, `node-${id}`),
      port: Number((member?.address ?? this.spareAddress).split(":")[1]),
      members: member === undefined ? [] : this.members,
      workload: this.options.workload ?? "propose",
      stateBytes: this.options.stateBytes ?? 0,
      durableState: this.options.durableState ?? true,
    };
    const node = await BenchProcess.start<Calls>(this.options.program ?? "runBenchNode", settings);
    this.nodes.set(id, node);
    return node;
  }

  /** Starts an empty node that waits to be added. */
  startSpare(): Promise<BenchNode> {
    return this.start(this.members.length + 1);
  }

  async leader(): Promise<BenchNode> {
    let leader: BenchNode | undefined;
    await until("a leader", async () => {
      for (const node of this.nodes.values()) {
        if ((await node.call("position", {})).leads) leader = node;
      }
      return leader !== undefined;
    });
    if (leader === undefined) throw new Error("there is no leader");
    return leader;
  }

  others(node: BenchNode): BenchNode[] {
    return [...this.nodes.values()].filter((other) => other !== node);
  }

  /** Resolves when `node` has reached the current applied index of `source`. */
  async caughtUp(node: BenchNode, source: BenchNode): Promise<void> {
    const { applied } = await source.call("position", {});
    await until(
      `node ${node.id} at ${applied}`,
      async () => (await node.call("position", {})).applied >= applied,
    );
  }
}

export async function measure(leader: BenchNode, load: LoadSettings, ms: number): Promise<Latencies> {
  await leader.call("startLoad", load);
  await sleep(ms);
  return leader.call("endLoad", {});
}

export async function until(description: string, condition: () => Promise<boolean>): Promise<void> {
  const startedMs = performance.now();
  while (!(await condition())) {
    if (performance.now() - startedMs > SETTLE_LIMIT_MS)
      throw new Error(`timed out waiting for ${description}`);
    await sleep(SETTLE_POLL_MS);
  }
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

export async function freeAddresses(count: number): Promise<string[]> {
  const servers = Array.from({ length: count }, () => createServer());
  const addresses = await Promise.all(
    servers.map(
      (server) =>
        new Promise<string>((resolve, reject) => {
          server.once("error", reject);
          server.listen({ host: "127.0.0.1", port: 0 }, () => {
            const address = server.address();
            if (address === null || typeof address === "string") reject(new Error("no port"));
            else resolve(`127.0.0.1:${address.port}`);
          });
        }),
    ),
  );
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return addresses;
}
