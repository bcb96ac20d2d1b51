// Runs a real etcd from the PATH, and other programs, on the loopback.

import { execFile } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { freePorts } from "../../support/ports.js";
import { TestProcess } from "../../support/test-process.js";
import { words } from "../../support/words.js";

const WAIT_LIMIT_MS = 60_000;

export interface EtcdMember {
  readonly endpoint: string;
  /** The path of its database file. */
  readonly db: string;
  readonly process: TestProcess;
}

/** A temporary folder and the processes that use it. */
export class Sandbox {
  readonly #children: TestProcess[] = [];
  readonly #ended = new AbortController();
  readonly signal = this.#ended.signal;

  private constructor(readonly dir: string) {}

  static async run<T>(work: (sandbox: Sandbox) => Promise<T>): Promise<T> {
    const sandbox = new Sandbox(await mkdtemp(join(tmpdir(), "etcd-migration-")));
    try {
      return await work(sandbox);
    } finally {
      sandbox.#ended.abort();
      await Promise.all(sandbox.#children.map((child) => child.kill()));
      await rm(sandbox.dir, { recursive: true, force: true });
    }
  }

  spawn(program: string, args: readonly string[]): TestProcess {
    const started = new TestProcess(program, args);
    // etcd and etcdctl log to stderr all the time. A node only writes there why it cannot start.
    if (program === process.execPath) started.child.stderr?.pipe(process.stderr);
    this.#children.push(started);
    return started;
  }

  async startEtcd(size: number, flags: readonly string[] = []): Promise<readonly EtcdMember[]> {
    const addresses = (await freePorts(2 * size)).map((port) => `127.0.0.1:${port}`);
    const peerUrls = addresses.slice(size).map((address) => `http://${address}`);
    const cluster = peerUrls.map((url, at) => `etcd-${at}=${url}`).join(",");
    const members = addresses.slice(0, size).map((endpoint, at) => {
      const dataDir = join(this.dir, `etcd-${at}`);
      const peerUrl = `http://${addresses[size + at]}`;
      const args = words`--name=etcd-${at} --data-dir=${dataDir} --initial-cluster=${cluster}
        --listen-client-urls=http://${endpoint} --advertise-client-urls=http://${endpoint}
        --listen-peer-urls=${peerUrl} --initial-advertise-peer-urls=${peerUrl}`;
      return {
        endpoint,
        db: join(dataDir, "member", "snap", "db"),
        process: this.spawn("etcd", [...args, ...flags]),
      };
    });
    for (const { endpoint } of members) {
      await eventually(() => run("etcdctl", `--endpoints=${endpoint}`, "endpoint", "health"));
    }
    return members;
  }
}

/** Returns the standard output. @throws if the exit status is not 0 */
export async function run(program: string, ...args: readonly string[]): Promise<string> {
  return (await promisify(execFile)(program, args)).stdout;
}

/** Repeats an attempt until it succeeds, for at most a minute. */
export async function eventually<T>(attempt: () => T | Promise<T>): Promise<T> {
  for (const deadline = performance.now() + WAIT_LIMIT_MS; ; await sleep(100)) {
    try {
      return await attempt();
    } catch (error) {
      if (performance.now() > deadline) throw error;
    }
  }
}
