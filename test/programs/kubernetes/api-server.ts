// Runs kube-apiserver from the PATH on the loopback, and sends requests to it as an administrator.

import { generateKeyPairSync, randomUUID } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { request } from "node:https";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { TestProcess } from "../../support/test-process.js";

const HOST = "127.0.0.1";
const WAIT_MS = 240_000;

/** The fields of Kubernetes objects and lists that the checks read. */
export interface Resource {
  readonly metadata: {
    readonly name?: string;
    readonly resourceVersion?: string;
    readonly continue?: string;
  };
  readonly items?: readonly Resource[];
  readonly data?: Readonly<Record<string, string>>;
}

export interface ResourceEvent {
  readonly type: string;
  readonly object: Resource;
}

export async function waitUntil(what: string, condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = AbortSignal.timeout(WAIT_MS);
  while (!(await condition())) {
    if (deadline.aborted) throw new Error(`timed out after ${WAIT_MS / 1_000} s waiting until ${what}`);
    await sleep(250);
  }
}

export class ApiServer {
  readonly logFile: string;
  readonly #token = randomUUID();
  #process: TestProcess | undefined;

  constructor(
    private readonly dir: string,
    private readonly port: number,
    private readonly endpoints: readonly string[],
  ) {
    this.logFile = join(dir, "kube-apiserver.log");
    const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
    writeFileSync(join(dir, "accounts.key"), privateKey.export({ type: "sec1", format: "pem" }));
    writeFileSync(join(dir, "tokens.csv"), `${this.#token},admin,admin,system:masters\n`);
  }

  /** Resolves when the server is ready, by which time it has listed every resource. */
  async start(): Promise<void> {
    const flags = {
      "etcd-servers": this.endpoints.map((endpoint) => `http://${endpoint}`).join(","),
      "etcd-compaction-interval": "15s",
      "event-ttl": "10s",
      "lease-reuse-duration-seconds": 1,
      "bind-address": HOST,
      "advertise-address": HOST,
      "secure-port": this.port,
      "endpoint-reconciler-type": "none",
      "service-cluster-ip-range": "10.0.0.0/24",
      "cert-dir": this.dir,
      "token-auth-file": join(this.dir, "tokens.csv"),
      "service-account-issuer": `https://${HOST}:${this.port}`,
      "service-account-key-file": join(this.dir, "accounts.key"),
      "service-account-signing-key-file": join(this.dir, "accounts.key"),
    };
    const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    const server = new TestProcess("kube-apiserver", args, { logFile: this.logFile });
    this.#process = server;
    await waitUntil("kube-apiserver is ready", async () => {
      if (server.exit !== undefined) throw new Error(`kube-apiserver ended with ${server.exit}`);
      return (await this.statusOf("GET", "/readyz").catch(() => 0)) === 200;
    });
  }

  async kill(): Promise<void> {
    await this.#process?.kill();
  }

  async statusOf(method: string, path: string, body?: object): Promise<number | undefined> {
    return (await this.#send(method, path, body)).resume().statusCode;
  }

  /** @throws unless the request succeeds */
  async call(method: string, path: string, body?: object): Promise<Resource> {
    const response = await this.#send(method, path, body);
    const json = await text(response);
    if ((response.statusCode ?? 500) < 300) return JSON.parse(json);
    throw new Error(`${method} ${path}: status ${response.statusCode}, ${json.slice(0, 300)}`);
  }

  /** Returns a list that grows with the events after the collection's current version. */
  async watch(collection: string): Promise<readonly ResourceEvent[]> {
    const { metadata } = await this.call("GET", `${collection}?limit=1`);
    const response = await this.#send(
      "GET",
      `${collection}?watch=true&resourceVersion=${metadata.resourceVersion}`,
    );
    const events: ResourceEvent[] = [];
    // The connection breaks when the server is killed.
    createInterface(response)
      .on("line", (line) => events.push(JSON.parse(line)))
      .on("error", () => {});
    return events;
  }

  #send(method: string, path: string, body?: object): Promise<IncomingMessage> {
    return new Promise((resolve, reject) => {
      const headers = { authorization: `Bearer ${this.#token}`, "content-type": "application/json" };
      const ca = readFileSync(join(this.dir, "apiserver.crt"));
      request({ host: HOST, port: this.port, method, path, headers, ca }, resolve)
        .on("error", reject)
        .end(body && JSON.stringify(body));
    });
  }
}
