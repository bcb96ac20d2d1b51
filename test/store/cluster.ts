// A multi-node placement center inside the test process, with real LMDB files and real HTTP/2 on local ports.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { onTestFinished } from "vitest";
import type { PlacementConfig } from "../../src/store/config.js";
import { type PlacementCenter, startPlacementCenter } from "../../src/store/server.js";
import { freePorts } from "../support/ports.js";
import { skipHandOver } from "../support/teardown.js";

export class TestCluster {
  readonly #dir = mkdtempSync(join(tmpdir(), "raft-node-placement-"));
  readonly #running = new Map<bigint, PlacementCenter>();

  private constructor(
    /** The addresses of all nodes that the test may start, including non-members. */
    readonly addresses: ReadonlyMap<bigint, string>,
    private readonly members: ReadonlyMap<bigint, string>,
    private readonly overrides: (id: bigint) => Partial<PlacementConfig>,
  ) {}

  /** Starts nodes 1 to `count`, and reserves addresses for `spare` more. Everything stops when the test ends. */
  static async start(
    onTestFinished: (run: () => Promise<void>) => void,
    count: number,
    options: {
      readonly spare?: number;
      readonly overrides?: Partial<PlacementConfig>;
      readonly perNode?: (id: bigint) => Partial<PlacementConfig>;
    } = {},
  ): Promise<TestCluster> {
    const ports = await freePorts(count + (options.spare ?? 0));
    const addresses = new Map(ports.map((port, at) => [BigInt(at + 1), `127.0.0.1:${port}`]));
    const members = new Map([...addresses].slice(0, count));
    const cluster = new TestCluster(addresses, members, (id) => ({
      ...options.overrides,
      ...options.perNode?.(id),
    }));
    onTestFinished(() => cluster.#end());
    await Promise.all([...members.keys()].map((id) => cluster.startNode(id)));
    return cluster;
  }

  get endpoints(): string[] {
    return [...this.members.values()];
  }

  get nodes(): readonly PlacementCenter[] {
    return [...this.#running.values()];
  }

  address(id: bigint): string {
    const address = this.addresses.get(id);
    if (address === undefined) throw new Error(`node ${id} has no address`);
    return address;
  }

  dataDir(id: bigint): string {
    return join(this.#dir, `node-${id}`);
  }

  node(id: bigint): PlacementCenter {
    const center = this.#running.get(id);
    if (center === undefined) throw new Error(`node ${id} does not run`);
    return center;
  }

  /** With `join`, the node waits to be added. `at` overrides its reserved address. */
  async startNode(
    id: bigint,
    options: { readonly join?: boolean; readonly at?: string } = {},
  ): Promise<PlacementCenter> {
    const { limits, ...overrides } = this.overrides(id);
    const center = await startPlacementCenter({
      id,
      clusterId: "test",
      dataDir: this.dataDir(id),
      listen: options.at ?? this.address(id),
      members: options.join === true ? undefined : this.members,
      tickIntervalMs: 50,
      // Keeps calls without a deadline from failing on a busy machine.
      limits: { defaultDeadlineMs: 60_000, ...limits },
      ...overrides,
    });
    this.#running.set(id, center);
    return center;
  }

  async stopNode(id: bigint): Promise<void> {
    const center = this.node(id);
    this.#running.delete(id);
    await center.stop();
  }

  /** Resolves with the id of the leader that every running node knows. */
  async leader(): Promise<bigint> {
    for (;;) {
      const known = await Promise.all(this.nodes.map(({ node }) => node.leaderKnown({ deadlineMs: 15_000 })));
      const [first] = known;
      if (first !== undefined && known.every((id) => id === first) && this.#running.has(first)) return first;
      await new Promise((resolve) => setImmediate(resolve));
    }
  }

  /** Resolves with a node that is not the leader. */
  async follower(): Promise<PlacementCenter> {
    const leader = await this.leader();
    const follower = this.nodes.find(({ node }) => node.id !== leader);
    if (follower === undefined) throw new Error("the cluster has no follower");
    return follower;
  }

  async #end(): Promise<void> {
    for (const center of this.nodes) skipHandOver(center);
    await Promise.allSettled([...this.#running.keys()].map((id) => this.stopNode(id)));
    rmSync(this.#dir, { recursive: true, force: true });
  }
}

/** Starts a cluster of one node, and waits until it leads. With `members: undefined`, it takes them from its `dataDir`. */
export async function startStore(overrides: Partial<PlacementConfig> = {}) {
  const cluster = await TestCluster.start(onTestFinished, 1, {
    overrides: { tickIntervalMs: 20, ...overrides },
  });
  await cluster.leader();
  const center = cluster.node(1n);
  return {
    center,
    address: `127.0.0.1:${center.address.port}`,
    http: `127.0.0.1:${center.httpAddress?.port}`,
  };
}
