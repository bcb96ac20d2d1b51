// Runs a cluster of etcd or of the placement center with default settings, and calls it through etcd's API.

import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient, type Transport } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { findFreePorts } from "../../src/cli/processes/ports.js";
import { KV, Maintenance } from "../../src/gen/etcd/rpc_pb.js";
import { commandFile } from "../placement/nodes.js";
import { type BenchTls, urlOf } from "./tls.js";

const HOST = "127.0.0.1";
const READY_TIMEOUT_MS = 120_000;
const CALL_TIMEOUT_MS = 500;
const POLL_MS = 30;
/** The `get` workloads read this key. */
const KEY = Buffer.from("a");
/** The memory settings of deploy/Dockerfile. */
const IMAGE_ENV = { MALLOC_ARENA_MAX: "2", NODE_OPTIONS: "--max-semi-space-size=16" };

export type Product = "etcd" | "raft-node";

export interface ClusterOptions {
  readonly size: number;
  readonly tls?: BenchTls | undefined;
  readonly nodeFlags?: readonly string[];
  /** Returns the address at which peers reach a node that listens on `address`. By default they connect directly. */
  readonly route?: (address: string) => Promise<string>;
}

export interface Member {
  readonly id: number;
  readonly endpoint: string;
  /** Only etcd has a separate port for its peers. */
  readonly peerUrl: string;
  /** The address that its peers connect to. */
  readonly advertised: string;
  process?: ChildProcess;
}

/** Notes the version of etcd, or that it is missing. */
export function hasEtcd(note: (text: string) => void): boolean {
  const { error, stdout } = spawnSync("etcd", ["--version"], { encoding: "utf8" });
  note(error === undefined ? (stdout.split("\n")[0] ?? "") : "etcd was not measured: put it on the PATH");
  return error === undefined;
}

export class Cluster {
  private constructor(
    readonly product: Product,
    readonly members: readonly Member[],
    readonly options: ClusterOptions,
    private readonly dir: string,
  ) {}

  /** Starts the processes, and does not wait for them. */
  static async start(product: Product, options: ClusterOptions): Promise<Cluster> {
    const { size, tls } = options;
    const ports = await findFreePorts(HOST, 2 * size);
    const members: Member[] = [];
    for (let at = 0; at < size; at += 1) {
      const endpoint = `${HOST}:${ports[at]}`;
      const forPeers = product === "etcd" ? `${HOST}:${ports[size + at]}` : endpoint;
      const advertised = (await options.route?.(forPeers)) ?? forPeers;
      members.push({ id: at + 1, endpoint, peerUrl: urlOf(forPeers, tls), advertised });
    }
    const cluster = new Cluster(product, members, options, await mkdtemp(join(tmpdir(), "etcd-bench-")));
    for (const member of members) cluster.start(member);
    return cluster;
  }

  get endpoints(): string[] {
    return this.members.map(({ endpoint }) => endpoint);
  }

  get pids(): (number | undefined)[] {
    return this.members.map((member) => member.process?.pid);
  }

  start(member: Member): void {
    member.process =
      this.product === "etcd"
        ? spawn("etcd", this.#etcdArguments(member), { stdio: "ignore" })
        : spawn(process.execPath, this.#ownArguments(member), {
            env: { ...IMAGE_ENV, ...process.env },
            stdio: ["ignore", "ignore", "inherit", "ipc"],
          });
    // The report that a node listens would stay queued, and be taken for a response of the step probe.
    member.process.on("message", () => {});
  }

  async stop({ process: child }: Member, signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    if (child?.kill(signal) === true) await once(child, "exit");
  }

  /** Stops the cluster and deletes its data. */
  async close(): Promise<void> {
    // Node.js writes a CPU profile only when it exits normally.
    const signal = this.product === "etcd" ? "SIGKILL" : "SIGTERM";
    await Promise.all(this.members.map((member) => this.stop(member, signal)));
    await rm(this.dir, { recursive: true, force: true });
  }

  /** Resolves when every node has accepted a write. */
  async write(): Promise<void> {
    for (const member of this.members)
      await this.#retry(member, (transport) => createClient(KV, transport).put({ key: KEY, value: KEY }));
  }

  /** Resolves when the node has served a linearizable read. */
  async read(member: Member): Promise<void> {
    await this.#retry(member, (transport) => createClient(KV, transport).range({ key: KEY }));
  }

  async status(member: Member): Promise<{ isLeader: boolean; term: number }> {
    await this.read(member);
    const status = await this.#retry(member, (transport) => createClient(Maintenance, transport).status({}));
    return { isLeader: status.leader === status.header?.memberId, term: Number(status.raftTerm) };
  }

  async find(role: "leader" | "follower"): Promise<Member> {
    for (const member of this.members)
      if ((await this.status(member)).isLeader === (role === "leader")) return member;
    throw new Error(`the cluster has no ${role}`);
  }

  async #retry<T>({ endpoint }: Member, call: (transport: Transport) => Promise<T>): Promise<T> {
    const { tls } = this.options;
    const baseUrl = urlOf(endpoint, tls);
    const deadline = performance.now() + READY_TIMEOUT_MS;
    for (;;) {
      const sessionManager = new Http2SessionManager(baseUrl, undefined, tls?.pem);
      try {
        return await call(
          createGrpcTransport({ baseUrl, sessionManager, defaultTimeoutMs: CALL_TIMEOUT_MS }),
        );
      } catch (cause) {
        if (performance.now() > deadline) throw new Error(`${endpoint} does not serve calls`, { cause });
      } finally {
        sessionManager.abort();
      }
      await sleep(POLL_MS);
    }
  }

  #etcdArguments({ id, endpoint, peerUrl, advertised }: Member): string[] {
    const { tls } = this.options;
    const identity = tls && {
      "cert-file": tls.files.cert,
      "key-file": tls.files.key,
      "trusted-ca-file": tls.files.ca,
      "client-cert-auth": "true",
    };
    const settings = {
      name: `node-${id}`,
      "data-dir": join(this.dir, `node-${id}`),
      "log-level": "error",
      "listen-client-urls": urlOf(endpoint, tls),
      "advertise-client-urls": urlOf(endpoint, tls),
      "listen-peer-urls": peerUrl,
      "initial-advertise-peer-urls": urlOf(advertised, tls),
      "initial-cluster": this.members
        .map((member) => `node-${member.id}=${urlOf(member.advertised, tls)}`)
        .join(),
    };
    return [...flagsOf(settings), ...flagsOf(identity), ...flagsOf(identity, "peer-")];
  }

  #ownArguments({ id, endpoint }: Member): string[] {
    const { tls, nodeFlags = [] } = this.options;
    const settings = {
      id,
      "cluster-id": "bench",
      data: join(this.dir, `node-${id}`),
      "log-level": "error",
      listen: endpoint,
      members: this.members.map((member) => `${member.id}=${member.advertised}`).join(),
    };
    return [...nodeFlags, commandFile(), "start", ...flagsOf(settings), ...flagsOf(tls?.files, "tls-")];
  }
}

function flagsOf(settings: object = {}, prefix = ""): string[] {
  return Object.entries(settings).map(([name, value]) => `--${prefix}${name}=${value}`);
}
