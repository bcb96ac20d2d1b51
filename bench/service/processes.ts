// Starts the processes of the benchmark, and removes them and their data afterwards.

import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { findFreePorts } from "../../src/cli/processes/ports.js";
import { BenchProcess, type CallMap, type Launch, type ProcessSettings } from "../bench-process.js";
import { Cluster } from "../etcd/cluster.js";
import { type LoadCalls, NODES } from "./load.js";
import type { MachineKind } from "./model.js";
import { type PostgresSettings, SCHEMA } from "./postgres-child.js";
import { PostgresCluster } from "./postgres-cluster.js";
import type { RemoteSettings } from "./remote-child.js";

const HOST = "127.0.0.1";
const STOP_SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

export const PATIENT = { deadlineMs: 60_000 };

export interface NodeSettings extends ProcessSettings {
  readonly node: {
    id: number;
    clusterId: string;
    dataDir: string;
    members: { id: number; address: string }[];
  };
}

export interface MachineSettings extends NodeSettings {
  readonly kind: MachineKind;
}

/** The processes of the service, and those of the servers that it uses. */
export interface Deployment {
  readonly nodes: readonly BenchProcess<LoadCalls>[];
  readonly serverPids: readonly (number | undefined)[];
}

export class Processes {
  readonly #cleanups: (() => Promise<void>)[] = [];

  /** Cleans up when the work ends or fails. A signal ends this process only after that. */
  static async with(work: (processes: Processes) => Promise<void>): Promise<void> {
    const processes = new Processes();
    const stop = new AbortController();
    const onSignal = (signal: NodeJS.Signals): void => stop.abort(signal);
    for (const signal of STOP_SIGNALS) process.on(signal, onSignal);
    try {
      await Promise.race([once(stop.signal, "abort"), work(processes)]);
    } finally {
      // Interrupted work may still add a cleanup.
      while (processes.#cleanups.length > 0) await processes.#cleanups.pop()?.();
      for (const signal of STOP_SIGNALS) process.off(signal, onSignal);
      if (stop.signal.aborted) process.kill(process.pid, stop.signal.reason);
    }
  }

  /** @param run the name of the bundle's export that each process runs */
  async embedded<Calls extends CallMap>(
    run: string,
    kind: MachineKind,
    size = NODES,
  ): Promise<BenchProcess<Calls>[]> {
    const settings = (await this.planNodes(size)).map((each): MachineSettings => ({ ...each, kind }));
    return this.#start(run, settings);
  }

  async folder(): Promise<string> {
    const dir = await mkdtemp(join(tmpdir(), "service-bench-"));
    this.#cleanups.push(() => rm(dir, { recursive: true, force: true }));
    return dir;
  }

  /** Chooses the ports and the data folders of a cluster. */
  async planNodes(size = NODES): Promise<NodeSettings[]> {
    const dir = await this.folder();
    const ports = await findFreePorts(HOST, size);
    const members = ports.map((port, at) => ({ id: at + 1, address: `${HOST}:${port}` }));
    return ports.map((port, at): NodeSettings => {
      const id = at + 1;
      return { id, port, node: { id, clusterId: "service", dataDir: join(dir, `${id}`), members } };
    });
  }

  async etcd(): Promise<Cluster> {
    const etcd = await Cluster.start("etcd", { size: NODES });
    this.#cleanups.push(() => etcd.close());
    await etcd.write();
    return etcd;
  }

  /** Starts a cluster of etcd, and a process of the service for each of its nodes. */
  async onEtcd(): Promise<Deployment> {
    const etcd = await this.etcd();
    const settings = etcd.members.map(({ id, endpoint }) => ({ id, port: Number(endpoint.split(":")[1]) }));
    return { nodes: await this.#start("runServiceOnEtcd", settings), serverPids: etcd.pids };
  }

  /** Starts PostgreSQL, and the processes of the service, which all use its primary. */
  async onPostgres(): Promise<Deployment> {
    const postgres = new PostgresCluster();
    this.#cleanups.push(() => postgres.close());
    const login = await postgres.start(SCHEMA);
    const settings = Array.from(
      { length: NODES },
      (_, at): PostgresSettings => ({ id: at + 1, port: login.port, login }),
    );
    return { nodes: await this.#start("runServiceOnPostgres", settings), serverPids: postgres.pids };
  }

  /** Starts the nodes of a database, and as many processes of the service, which are its clients. */
  async onDatabase(): Promise<Deployment> {
    const servers = await this.embedded("runServiceDatabase", "database");
    const endpoints = servers.map(({ address }) => address);
    const settings = servers.map(({ id }): RemoteSettings => ({ id, port: 0, endpoints }));
    return {
      nodes: await this.#start("runServiceAsClient", settings),
      serverPids: servers.map(({ pid }) => pid),
    };
  }

  async child<Calls extends CallMap>(
    run: string,
    settings: ProcessSettings,
    launch?: Launch,
  ): Promise<BenchProcess<Calls>> {
    const child = await BenchProcess.start<Calls>(run, settings, launch);
    this.#cleanups.push(() => child.kill());
    return child;
  }

  async #start<Calls extends CallMap>(
    run: string,
    all: readonly ProcessSettings[],
  ): Promise<BenchProcess<Calls>[]> {
    const started: BenchProcess<Calls>[] = [];
    for (const settings of all) started.push(await this.child(run, settings));
    return started;
  }
}
