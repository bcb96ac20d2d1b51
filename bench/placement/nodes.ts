// Runs placement center nodes as an operator would: one `raft-node start` process each.

import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { findFreePorts } from "../../src/cli/processes/ports.js";
import { PlacementClient } from "../../src/store/client/client.js";
import { folderBytes } from "../folder-size.js";
import { cpuSecondsOf, memoryOf } from "../process-usage.js";

const CLUSTER_ID = "bench";
const STOP_LIMIT_MS = 30_000;
const LEADER_LIMIT_MS = 60_000;

export interface ServerOptions {
  /** The directory to which each node writes a CPU profile when it stops. */
  readonly profileDir?: string | undefined;
}

export class Server {
  #process: ChildProcess | undefined;

  constructor(
    readonly id: number,
    readonly endpoint: string,
    readonly dataDir: string,
    /** The value of `--members`. If undefined, the node waits to be added. */
    private readonly members: string | undefined,
    private readonly options: ServerOptions,
  ) {}

  /** Resolves when the node listens. */
  async start(): Promise<void> {
    const { profileDir } = this.options;
    const profile = profileDir === undefined ? [] : ["--cpu-prof", `--cpu-prof-dir=${profileDir}`];
    const origin = this.members === undefined ? ["--join"] : ["--members", this.members];
    const settings = ["--cluster-id", CLUSTER_ID, ...origin, "--log-level", "error"];
    const place = ["--id", String(this.id), "--listen", this.endpoint, "--data", this.dataDir];
    const child = spawn(process.execPath, [...profile, commandFile(), "start", ...place, ...settings], {
      stdio: ["ignore", "ignore", "inherit", "ipc"],
    });
    this.#process = child;
    await new Promise<void>((resolve, reject) => {
      child.once("message", () => resolve());
      child.once("error", reject);
      child.once("exit", (code) => reject(new Error(`node ${this.id} ended with ${code} while starting`)));
    });
  }

  /** Stops the node gracefully, and kills it if that takes too long. */
  async stop(): Promise<void> {
    const child = this.#process;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const exited = new Promise((resolve) => child.once("exit", resolve));
    child.kill("SIGTERM");
    const timer = setTimeout(() => child.kill("SIGKILL"), STOP_LIMIT_MS);
    await exited;
    clearTimeout(timer);
  }

  get pid(): number | undefined {
    return this.#process?.pid;
  }

  kill(signal: NodeJS.Signals): void {
    this.#process?.kill(signal);
  }

  /** CPU time since the process started. */
  cpuSeconds(): number {
    return cpuSecondsOf(this.#process?.pid);
  }

  memory(): ReturnType<typeof memoryOf> {
    return memoryOf(this.#process?.pid);
  }

  diskBytes(): number {
    return folderBytes(this.dataDir);
  }
}

/**
 * Runs `work` with a new cluster, then stops the cluster and deletes its data. `startAnother` starts a node that waits to be
 * added.
 */
export async function withServers<Result>(
  size: number,
  options: ServerOptions,
  work: (servers: readonly Server[], startAnother: () => Promise<Server>) => Promise<Result>,
): Promise<Result> {
  const dir = await mkdtemp(join(tmpdir(), "placement-center-bench-"));
  const ports = await findFreePorts("127.0.0.1", size + 1);
  const endpoints = ports.map((port) => `127.0.0.1:${port}`);
  const members = endpoints.slice(0, size).map((endpoint, at) => `${at + 1}=${endpoint}`);
  const all = endpoints.map((endpoint, at) => {
    const origin = at < size ? members.join(",") : undefined;
    return new Server(at + 1, endpoint, join(dir, `node-${at + 1}`), origin, options);
  });
  const servers = all.slice(0, size);
  const [another] = all.slice(size);
  try {
    await Promise.all(servers.map((server) => server.start()));
    return await work(servers, async () => {
      if (another === undefined) throw new Error("there is no other node");
      await another.start();
      return another;
    });
  } finally {
    await Promise.all(all.map((server) => server.stop()));
    await rm(dir, { recursive: true, force: true });
  }
}

/** Resolves with the leader once it has served a linearizable read. */
export async function leaderOf(servers: readonly Server[]): Promise<Server> {
  const client = new PlacementClient({ endpoints: servers.map(({ endpoint }) => endpoint) });
  try {
    await client.get("-", { deadlineMs: LEADER_LIMIT_MS });
    const { id } = await client.leader({ deadlineMs: LEADER_LIMIT_MS });
    const leader = servers.find((server) => BigInt(server.id) === id);
    if (leader === undefined) throw new Error(`the leader ${id} is not one of the started nodes`);
    return leader;
  } finally {
    await client.close();
  }
}

/** The nodes run from dist/, so it must be up to date with the sources. */
export function requireBuild(): void {
  const script = join(projectRoot(), "scripts", "ensure-built.mjs");
  const { status } = spawnSync(process.execPath, [script], { stdio: ["ignore", "ignore", "inherit"] });
  if (status !== 0) throw new Error("dist/ could not be built");
}

export function commandFile(): string {
  return join(projectRoot(), "dist", "cli", "main.js");
}

/** Searches upwards from the bundle, which is inside the project. */
export function projectRoot(): string {
  let dir = dirname(fileURLToPath(import.meta.url));
  while (!existsSync(join(dir, "package.json"))) dir = dirname(dir);
  return dir;
}
