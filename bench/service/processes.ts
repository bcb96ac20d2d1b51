// Starts the processes of the benchmark, and removes them and their data afterwards.

import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findFreePorts } from "../../src/cli/processes/ports.js";
import { BenchProcess, type CallMap, type ProcessSettings } from "../bench-process.js";
import { Cluster } from "../etcd/cluster.js";
import { type LoadCalls, NODES } from "./load.js";
import type { MachineKind } from "./model.js";

const HOST = "127.0.0.1";

export const PATIENT = { deadlineMs: 60_000 };

export interface NodeSettings extends ProcessSettings {
  readonly kind: MachineKind;
  readonly node: {
    id: number;
    clusterId: string;
    dataDir: string;
    members: { id: number; address: string }[];
  };
}

export class Processes {
  readonly #cleanups: (() => Promise<void>)[] = [];

  static async with(work: (processes: Processes) => Promise<void>): Promise<void> {
    const processes = new Processes();
    try {
      await work(processes);
    } finally {
      for (const cleanup of processes.#cleanups.toReversed()) await cleanup();
    }
  }

  /** @param run the name of the bundle's export that each process runs */
  async embedded<Calls extends CallMap>(
    run: string,
    kind: MachineKind,
    size = NODES,
  ): Promise<BenchProcess<Calls>[]> {
    const dir = await mkdtemp(join(tmpdir(), "service-bench-"));
    this.#cleanups.push(() => rm(dir, { recursive: true, force: true }));
    const ports = await findFreePorts(HOST, size);
    const members = ports.map((port, at) => ({ id: at + 1, address: `${HOST}:${port}` }));
    const settings = ports.map((port, at): NodeSettings => {
      const id = at + 1;
      return { id, port, kind, node: { id, clusterId: "service", dataDir: join(dir, `${id}`), members } };
    });
    return this.#start(run, settings);
  }

  /** Starts a cluster of etcd, and a process of the service for each of its nodes. */
  async onEtcd(): Promise<{ nodes: BenchProcess<LoadCalls>[]; etcd: Cluster }> {
    const etcd = await Cluster.start("etcd", { size: NODES });
    this.#cleanups.push(() => etcd.close());
    await etcd.write();
    const settings = etcd.members.map(({ id, endpoint }) => ({ id, port: Number(endpoint.split(":")[1]) }));
    return { nodes: await this.#start("runServiceOnEtcd", settings), etcd };
  }

  async #start<Calls extends CallMap>(
    run: string,
    all: readonly ProcessSettings[],
  ): Promise<BenchProcess<Calls>[]> {
    const started: BenchProcess<Calls>[] = [];
    for (const settings of all) {
      const child = await BenchProcess.start<Calls>(run, settings);
      this.#cleanups.push(() => child.kill());
      started.push(child);
    }
    return started;
  }
}
