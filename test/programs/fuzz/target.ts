// The node that is fuzzed: a real process, whose health, memory and state are checked between inputs with valid credentials.

import { once } from "node:events";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { get as httpGet } from "node:http";
import { get as httpsGet } from "node:https";
import { createServer, type Server } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import type { Authority, Identity } from "../../raft/transport/support/certificates.js";
import { freePorts } from "../../support/ports.js";
import { TestProcess } from "../../support/test-process.js";
import { words } from "../../support/words.js";

export interface TargetOptions {
  readonly name: string;
  /** The path of the built command. */
  readonly main: string;
  readonly dir: string;
  /** The other voters, which the fuzzer impersonates. */
  readonly pretendedPeers: readonly bigint[];
  /** If set, callers authenticate with certificates of this CA, and peers have the node's own name. Otherwise they use tokens. */
  readonly authority?: Authority | undefined;
  /** Runs a database with `expose` and without tokens instead of the store. */
  readonly exposes?: boolean | undefined;
}

export const NODE_ID = 1n;
export const CLUSTER_ID = "fuzz";
export const NODE_NAME = "node-1";
/** Allowed growth over idle memory, for buffers of calls in flight, LMDB's pages and uncollected garbage. */
const MAX_GROWTH_MIB = 600;
const START_MS = 30_000;
const HEALTH_MS = 10_000;
const CANARIES = 20;
const LOG_END_CHARACTERS = 10_000;

export class TargetFailed extends Error {}

export class Target {
  readonly name: string;
  /** The path of the built command. */
  readonly main: string;
  readonly listenPort: number;
  readonly httpPort: number;
  /** The addresses of the impersonated peers. The fuzzer listens on them, and closes every connection. */
  readonly peerAddresses: readonly string[];
  readonly tokens: { readonly admin: string; readonly client: string; readonly peer: string };
  readonly logFile: string;
  readonly dataDir: string;
  readonly #options: TargetOptions;
  readonly #operator: Identity | undefined;
  readonly #peerServers: Server[] = [];
  #process: TestProcess | undefined;
  #idleMib = 0;
  #canaryVersion = 0;

  private constructor(
    options: TargetOptions,
    listenPort: number,
    httpPort: number,
    peerPorts: readonly number[],
  ) {
    this.name = options.name;
    this.main = options.main;
    this.#options = options;
    this.listenPort = listenPort;
    this.httpPort = httpPort;
    this.peerAddresses = peerPorts.map((port) => `127.0.0.1:${port}`);
    mkdirSync(options.dir, { recursive: true });
    this.dataDir = join(options.dir, "data");
    this.logFile = join(options.dir, "node.log");
    this.#operator = options.authority?.issue("operator");
    const made = (["admin", "client", "peer"] as const).map((role) => createToken(role, [role]));
    writeFileSync(join(options.dir, "tokens.toml"), made.flatMap(tokenLines).join("\n"));
    const [admin = "", client = "", peer = ""] = made.map(({ token }) => token);
    this.tokens = { admin, client, peer };
    writeFileSync(join(options.dir, "peer.token"), peer, { mode: 0o600 });
  }

  static async start(options: TargetOptions): Promise<Target> {
    const [listenPort = 0, httpPort = 0, ...peerPorts] = await freePorts(2 + options.pretendedPeers.length);
    const target = new Target(options, listenPort, httpPort, peerPorts);
    for (const port of peerPorts) {
      const server = createServer((socket) => socket.destroy()).unref();
      target.#peerServers.push(server);
      await once(server.listen(port, "127.0.0.1"), "listening");
    }
    await target.#spawn();
    if (!target.#isAlone) return target;
    await target.#writeCanaries();
    target.#idleMib = target.rssMib();
    return target;
  }

  /** Whether the node serves without peers. */
  get #isAlone(): boolean {
    return this.#options.pretendedPeers.length === 0;
  }

  rssMib(): number {
    try {
      const status = readFileSync(`/proc/${this.#process?.child.pid}/status`, "utf8");
      return Number(/^VmRSS:\s+(\d+) kB/m.exec(status)?.[1] ?? 0) / 1024;
    } catch {
      // This is not Linux, or the process has exited, which is detected elsewhere.
      return 0;
    }
  }

  /** Summarises the state that unauthorized callers must not change. */
  async fingerprint(): Promise<string> {
    const client = this.#client();
    try {
      const { term, commit, membership } = await client.metrics(`127.0.0.1:${this.listenPort}`);
      const { revision } = this.#options.exposes ? {} : await client.range({ prefix: "" }, { limit: 1 });
      return JSON.stringify({
        term: `${term}`,
        commit: `${commit}`,
        membership: `${membership?.index}`,
        revision: `${revision}`,
      });
    } finally {
      await client.close();
    }
  }

  /**
   * Throws TargetFailed if the node is unhealthy. Set `mayHaveChanged` if clients had access since the last check and may have
   * deleted every key.
   */
  async check(mayHaveChanged = false): Promise<void> {
    if (this.#exit !== undefined) {
      if (this.#isAlone || !this.#reportsDataLoss()) {
        throw new TargetFailed(`the process ended with ${this.#exit}; its log is ${this.logFile}`);
      }
      rmSync(this.dataDir, { recursive: true });
      await this.restart();
    }
    const status = await this.#probe().catch(async (error: unknown) => {
      // An exiting process closes its listeners first.
      for (let waits = 0; waits < 50 && this.#exit === undefined; waits += 1) await sleep(100);
      if (this.#exit === undefined) throw new TargetFailed(`/livez does not respond: ${String(error)}`);
      return undefined;
    });
    if (this.#exit !== undefined) return this.check(mayHaveChanged);
    if (status !== 200) throw new TargetFailed(`/livez responds with ${status}`);
    if (this.#idleMib === 0) this.#idleMib = this.rssMib();
    const growth = this.rssMib() - this.#idleMib;
    if (growth > MAX_GROWTH_MIB) throw new TargetFailed(`the node's memory grew by ${growth.toFixed(0)} MiB`);
    if (!this.#isAlone) return;
    if (mayHaveChanged) {
      await this.#revokeLeases();
      await this.#writeCanaries();
    }
    await this.#requireCanaries();
  }

  /** A member can claim that this node acknowledged entries it does not have. The node must then stop. */
  #reportsDataLoss(): boolean {
    return readFileSync(this.logFile, "utf8")
      .slice(-LOG_END_CHARACTERS)
      .includes('"type":"DataLossDetected"');
  }

  #probe(): Promise<number | undefined> {
    return new Promise((resolve, reject) => {
      const get = this.#operator === undefined ? httpGet : httpsGet;
      const options = {
        host: "127.0.0.1",
        port: this.httpPort,
        path: "/livez",
        ...this.#operator,
        agent: false,
        signal: AbortSignal.timeout(HEALTH_MS),
      };
      get(options, (response) => {
        response.resume();
        resolve(response.statusCode);
      }).once("error", reject);
    });
  }

  /** A lease makes the node write checkpoints by itself, which would look like the work of the next unauthorized caller. */
  async #revokeLeases(): Promise<void> {
    await this.#withClient(async (client) => {
      const call = { deadlineMs: HEALTH_MS };
      for (const { id } of await client.leases(call)) await client.revokeLease(id, call);
    });
  }

  async #writeCanaries(): Promise<void> {
    this.#canaryVersion += 1;
    await this.#withClient(async (client) => {
      const call = { deadlineMs: HEALTH_MS };
      for (let at = 0; at < CANARIES; at += 1)
        await client.set(`canary/${at}`, `${this.#canaryVersion}`, call);
    });
  }

  async #requireCanaries(): Promise<void> {
    await this.#withClient(async (client) => {
      const { entries } = await client.range({ prefix: "canary/" }, { deadlineMs: HEALTH_MS });
      const good = entries.filter(({ value }) => Buffer.from(value).toString() === `${this.#canaryVersion}`);
      if (good.length === CANARIES) return;
      throw new TargetFailed(`only ${good.length} of ${CANARIES} canary keys are intact`);
    });
  }

  async #withClient(run: (client: PlacementClient) => Promise<void>): Promise<void> {
    const client = this.#client();
    try {
      await run(client);
    } catch (error) {
      if (error instanceof TargetFailed) throw error;
      throw new TargetFailed(`the node does not serve requests: ${String(error)}`);
    } finally {
      await client.close();
    }
  }

  /** Kills and restarts the node. Nothing that it was made to write may keep it from opening its data. */
  async restart(): Promise<void> {
    await this.#process?.kill();
    await this.#spawn();
  }

  async close(): Promise<void> {
    await this.#process?.kill();
    for (const server of this.#peerServers) server.close();
  }

  #client(): PlacementClient {
    const endpoints = [`127.0.0.1:${this.listenPort}`];
    return new PlacementClient(
      this.#operator === undefined
        ? { endpoints, token: this.tokens.admin }
        : { endpoints, tls: this.#operator },
    );
  }

  #accessFlags(): readonly string[] {
    const { dir, authority, exposes } = this.#options;
    if (exposes) return [];
    if (authority === undefined) {
      return ["--tokens", join(dir, "tokens.toml"), "--peer-token-file", join(dir, "peer.token")];
    }
    const { cert, key, ca } = authority.issue(NODE_NAME);
    const write = (name: string, pem: string): string => {
      writeFileSync(join(dir, name), pem);
      return join(dir, name);
    };
    return words`--tls-cert ${write("node.crt", cert)} --tls-key ${write("node.key", key)}
      --tls-ca ${write("ca.crt", ca)} --tls-peer-names ${NODE_NAME}`;
  }

  async #spawn(): Promise<void> {
    const { pretendedPeers, exposes } = this.#options;
    const main = exposes ? join(this.main, "../../../test/programs/fuzz/exposing-node.mjs") : this.main;
    const address = `127.0.0.1:${this.listenPort}`;
    const peers = pretendedPeers.map((id, at) => `${id}=${this.peerAddresses[at]}`);
    const members = [`${NODE_ID}=${address}`, ...peers].join(",");
    const args = words`${main} start --id ${NODE_ID} --cluster-id ${CLUSTER_ID} --data ${this.dataDir}
      --listen ${address} --http 127.0.0.1:${this.httpPort} --members ${members} --log-level warn`;
    this.#process = new TestProcess(process.execPath, [...args, ...this.#accessFlags()], {
      logFile: this.logFile,
      ipc: true,
    });
    const { child } = this.#process;
    await new Promise<void>((resolve, reject) => {
      const late = setTimeout(
        () => reject(new TargetFailed(`the node did not start within ${START_MS} ms: see ${this.logFile}`)),
        START_MS,
      );
      child.once("message", () => {
        clearTimeout(late);
        resolve();
      });
      child.once("close", () => {
        clearTimeout(late);
        reject(new TargetFailed(`the node exited while starting: see ${this.logFile}`));
      });
    });
  }

  get #exit(): NodeJS.Signals | number | undefined {
    return this.#process?.exit;
  }
}
