// Three nodes of the example and their brokers, behind proxies that can cut any process off from any node.

import assert from "node:assert/strict";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished } from "vitest";
import { PlacementService } from "../../../examples/placement-center/gen/placement_pb.js";
import { clusterTransport } from "../../../src/client.js";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { readLocalToken } from "../../../src/server/security/local-token.js";
import { Random } from "../../../src/testing/time/random.js";
import { Links } from "../../programs/jepsen/links.js";
import { SocketOwners } from "../../programs/jepsen/socket-owner.js";
import { freePorts } from "../../support/ports.js";
import type { TestProcess } from "../../support/test-process.js";
import { Storage } from "./storage.js";
import {
  connect,
  eventually,
  installExample,
  type Language,
  nodeVariables,
  run,
  runBroker,
} from "./support.js";

const HOST = "127.0.0.1";

export interface Node {
  /** The port and the address of its proxy. */
  readonly port: number;
  readonly address: string;
  readonly listenPort: number;
  program?: TestProcess;
}

export interface Broker {
  readonly id: number;
  readonly session: number;
  readonly program: TestProcess;
}

export class Deployment {
  readonly storage: Storage;
  /** The brokers whose rows no node has been seen to lack. */
  readonly leased = new Set<Broker>();
  readonly #endpoints: string[];
  readonly #programs: TestProcess[] = [];
  readonly #links: Links;
  readonly #transport: ReturnType<typeof clusterTransport>;
  #isClosed = false;

  static async start(): Promise<Deployment> {
    const [folder, ports] = await Promise.all([installExample(), freePorts(6)]);
    const nodes = ports
      .slice(3)
      .map((port, at) => ({ port, address: `${HOST}:${port}`, listenPort: ports[at] ?? 0 }));
    const deployment = new Deployment(folder, nodes);
    for (const node of nodes) {
      await deployment.#links.openBefore(node.port, node.listenPort, { host: HOST, port: node.port });
      void deployment.#recordEnds(node);
    }
    await Promise.all(nodes.map((node) => deployment.startNode(node)));
    await expect.poll(() => deployment.#voters()).toHaveLength(nodes.length);
    return deployment;
  }

  private constructor(
    private readonly folder: string,
    readonly nodes: readonly Node[],
  ) {
    const owners = new SocketOwners({ dualStack: true });
    const pids = () => [process.pid, ...this.#programs.flatMap(({ child }) => child.pid ?? [])];
    this.storage = new Storage(join(folder, "storage.log"));
    this.#endpoints = nodes.map(({ address }) => address);
    this.#links = new Links((port, proxy) => owners.ownerOf(port, proxy, pids()), new Random(1));
    this.#transport = clusterTransport({ endpoints: this.#endpoints, deadlineMs: 60_000 });
    onTestFinished(async () => {
      this.#isClosed = true;
      this.#transport.close();
      await this.#links.close();
      await owners.close();
    });
  }

  async startNode(node: Node): Promise<void> {
    node.program = run(this.folder, ["main.mjs"], {
      ...nodeVariables(node.address, this.#endpoints),
      LISTEN: `${HOST}:${node.listenPort}`,
      BROKER_TIMEOUT_MS: "8000",
    });
    this.#programs.push(node.program);
    await node.program.says(/listens on port/);
  }

  async startBroker(language: Language, id: number): Promise<Broker> {
    const env = {
      ID: `${id}`,
      ENDPOINTS: this.#endpoints.join(),
      CLUSTER_ID: "brokers",
      STORAGE: this.storage.file,
    };
    const program = runBroker(language, this.folder, env);
    this.#programs.push(program);
    const [, epoch] = await program.says(/registered with epoch (\d+)\n/);
    const broker = { id, session: Number(epoch), program };
    this.leased.add(broker);
    return broker;
  }

  async createTopic(name: string, partitions: number): Promise<void> {
    await createClient(PlacementService, this.#transport).createTopic({ name, partitions });
  }

  leader(): Promise<Node> {
    return eventually(async () => {
      const { leaderId } = await createClient(RaftMetricsService, this.#transport).leader({});
      const member = (await this.#voters()).find(({ id }) => id === leaderId);
      return this.nodes.find(({ address }) => address === member?.address) ?? assert.fail("no leader");
    });
  }

  /** Holds back the traffic on all connections that `from` opens to the nodes. */
  cut(from: Node | Broker, nodes: readonly Node[]): void {
    for (const { port } of nodes) this.#links.rule(from.program?.child.pid ?? 0, port, { kind: "cut" });
  }

  heal(): void {
    this.#links.heal();
  }

  async #voters(): Promise<{ id: bigint; address: string }[]> {
    const { membership } = await createClient(RaftMetricsService, this.#transport).members({});
    return membership?.members.filter(({ learner }) => !learner) ?? [];
  }

  async #recordEnds({ listenPort }: Node): Promise<void> {
    const admin = createClient(RaftAdminService, connect(`${HOST}:${listenPort}`));
    // A page is not atomic, so it may lack a row that was added after the page before it.
    let knownIndex = 0n;
    for (; !this.#isClosed; await sleep(50)) {
      const headers = { authorization: `Bearer ${readLocalToken()}` };
      const page = await admin.readState({ path: ["brokers"] }, { headers }).catch(() => undefined);
      for (const broker of this.leased) {
        if (page === undefined || knownIndex < broker.session || this.#isClosed) continue;
        if (page.rows.some(({ key }) => key === `${broker.id}`)) continue;
        this.storage.recordEnd(broker.session);
        this.leased.delete(broker);
      }
      knownIndex = page?.appliedIndex ?? 0n;
    }
  }
}
