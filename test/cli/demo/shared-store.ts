// Fake nodes for the demo, in simulated time. They share one log, which each node applies with a short delay.

import { existsSync } from "node:fs";
import { dirname } from "node:path";
import { Code, ConnectError, createRouterTransport, type Transport } from "@connectrpc/connect";
import { onTestFinished, vi } from "vitest";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { ReadConsistency } from "../../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { delay } from "../../../src/util/delay.js";
import { systemClock } from "../../../src/util/system-clock.js";
import { callInMemory } from "../called-nodes.js";
import { type StandIn, standInForNodes, standInForPorts } from "../stand-ins.js";
import { simulateTime } from "../surroundings.js";

/**
 * The time a node needs to respond after starting, and a follower to get an entry or be elected. Catching up after a start takes
 * three times as long.
 */
export const STEP_MS = 100;
const WRITE_MS = 10;

export interface Troubles {
  /**
   * Returns the value that a node holds instead of the written one, or "" for a missing record. Node 0 stands for the whole
   * cluster.
   */
  readonly loss?: (node: number, key: string) => string | undefined;
  /** Runs before each change other than a write, and may reject it by throwing. */
  readonly before?: (change: string, nodes: readonly StandIn[]) => void | Promise<void>;
  /** If true, the change is acknowledged but has no effect, as if another leader had undone it. */
  readonly isUndone?: (change: string) => boolean;
  /** If true, the change takes effect but the response is an error. */
  readonly losesResponse?: (change: string) => boolean;
}

export class SharedStore {
  readonly nodes: readonly StandIn[];
  readonly #log: { readonly atMs: number; readonly key?: string; readonly value?: Uint8Array }[] = [];
  readonly #startedAtMs = new Map<StandIn, number>();
  #members = [1, 2, 3];
  #wanted: number;
  #term = 2n;
  #electedAtMs = 0;

  /** @param happened is called for each change other than a write */
  constructor(
    firstLeader: number,
    private readonly happened: (what: string) => void,
    private readonly troubles: Troubles = {},
  ) {
    simulateTime();
    standInForPorts(() => undefined);
    this.#wanted = firstLeader;
    this.nodes = standInForNodes({
      started: (node) => {
        this.#startedAtMs.set(node, performance.now());
        happened(`node ${node.id} ${node.args.includes("--join") ? "joins" : "starts"}`);
        node.child.once("exit", () => {
          if (!existsSync(dirname(node.after("--data")))) happened(`node ${node.id} has outlived its folder`);
        });
        node.say({ kind: "listening" });
      },
      stopped: (node) => {
        happened(`node ${node.id} stops`);
        node.end(0);
      },
    });
    const transports = new Map<StandIn, Transport>();
    // Acts like an unrelated server at the address, so that clients fail without waiting.
    const unrelated = createRouterTransport(() => {});
    callInMemory((endpoint) => {
      const node = this.#responding().find(({ listen }) => listen === endpoint);
      if (node === undefined) return unrelated;
      if (!transports.has(node)) transports.set(node, this.#serve(node));
      return transports.get(node);
    });
    onTestFinished(() => void vi.restoreAllMocks());
  }

  /** Returns the ids of running nodes that have not applied every write. */
  lagging(): number[] {
    const written = this.#log.findLastIndex(({ key }) => key !== undefined) + 1;
    const lags = (node: StandIn) => node.ending === undefined && this.#appliedBy(node) < written;
    return this.nodes.filter(lags).map(({ id }) => id);
  }

  #ageMs(node: StandIn): number {
    return performance.now() - (this.#startedAtMs.get(node) ?? Number.POSITIVE_INFINITY);
  }

  #responding(): StandIn[] {
    return this.nodes.filter((node) => node.ending === undefined && this.#ageMs(node) >= STEP_MS);
  }

  /** Replaces a killed leader with the first of the other nodes. */
  #electIfKilled(): void {
    if (this.nodes.findLast(({ id }) => id === this.#wanted)?.ending === undefined) return;
    this.#wanted = this.#responding()[0]?.id ?? 0;
    this.#electedAtMs = performance.now() + STEP_MS;
    this.#term += 1n;
  }

  #leader(): StandIn | undefined {
    this.#electIfKilled();
    return this.#responding().find(({ id }) => id === this.#wanted);
  }

  #appliedBy(node: StandIn): number {
    if (node === this.#leader()) return this.#log.length;
    if (!this.#members.includes(node.id) || this.#ageMs(node) < 3 * STEP_MS) return 0;
    return this.#log.filter(({ atMs }) => atMs + STEP_MS <= performance.now()).length;
  }

  #membership() {
    const addressOf = (id: number) => this.nodes.find((node) => node.id === id)?.listen ?? "";
    return { members: this.#members.map((id) => ({ id: BigInt(id), address: addressOf(id) })) };
  }

  async #change(change: string, apply: () => void = () => {}) {
    await this.troubles.before?.(change, this.nodes);
    if (this.troubles.isUndone?.(change) === true) return { membership: this.#membership() };
    this.happened(change);
    apply();
    this.#log.push({ atMs: performance.now() });
    if (this.troubles.losesResponse?.(change) === true) throw new ConnectError("lost", Code.PermissionDenied);
    return { membership: this.#membership() };
  }

  #serve(node: StandIn): Transport {
    return createRouterTransport(({ service }) => {
      service(KvService, {
        exists: () => ({ revision: 1n }),
        set: async ({ key, value }) => {
          this.#electIfKilled();
          await delay(systemClock, Math.max(WRITE_MS, this.#electedAtMs - performance.now()));
          return { revision: BigInt(this.#log.push({ atMs: performance.now(), key, value })) };
        },
        get: ({ key, consistency }) => {
          const isOwn = consistency === ReadConsistency.SERIALIZABLE;
          const had = this.troubles.loss?.(isOwn ? node.id : 0, key);
          const log = isOwn ? this.#log.slice(0, this.#appliedBy(node)) : this.#log;
          const value = had === undefined ? log.find((entry) => entry.key === key)?.value : Buffer.from(had);
          return value === undefined || had === "" ? {} : { found: true, value };
        },
      });
      service(RaftMetricsService, {
        metrics: () => {
          const leads = node === this.#leader();
          const applied = BigInt(this.#appliedBy(node));
          // Node 3 acts as a stale leader whenever another node leads.
          const isDeposed = node.id === 3 && !leads && this.#leader() !== undefined;
          return {
            id: BigInt(node.id),
            applied,
            commit: BigInt(this.#log.length),
            membership: this.#membership(),
            term: isDeposed ? 1n : this.#term,
            role: leads || isDeposed ? Role.LEADER : Role.FOLLOWER,
          };
        },
      });
      service(RaftAdminService, {
        addLearner: ({ nodeId, address }) => {
          const there = this.nodes.find(({ listen }) => listen === address);
          return this.#change(`add ${nodeId} where node ${there?.id} is`, () => {
            this.#members = [...this.#members, Number(nodeId)];
          });
        },
        promoteLearner: ({ nodeId }) => this.#change(`promote ${nodeId}`),
        removeNode: ({ nodeId }) =>
          this.#change(`remove ${nodeId}`, () => {
            this.#members = this.#members.filter((member) => member !== Number(nodeId));
          }),
        transferLeader: async ({ nodeId }) => {
          await this.#change(`transfer to ${nodeId}`, () => {
            this.#wanted = Number(nodeId);
            this.#term += 1n;
          });
          return { leaderId: nodeId };
        },
      });
    });
  }
}
