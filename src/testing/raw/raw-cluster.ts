// A seeded group of bare RawNodes, for tests that control every tick and message.

import type { Config } from "../../raft/core/config.js";
import { MemoryStorage } from "../../raft/core/log/memory-storage.js";
import { plainOptions } from "../../raft/core/plain-options.js";
import { RawNode } from "../../raft/core/raw-node.js";
import type { LogIndex, NodeId } from "../../raft/core/types.js";
import { nodeIds, requireInteger } from "../arguments.js";
import { Random } from "../time/random.js";
import { RawNetwork } from "./raw-network.js";
import { RawTestNode } from "./raw-test-node.js";

/** The options of `rawCluster`. */
export interface RawClusterOptions {
  /** The number of voters. Their ids start at 1. Default: 3. */
  readonly size?: number | undefined;
  /** Determines the election timeouts. Default: 1. */
  readonly seed?: number | undefined;
  /** The configuration of every node. */
  readonly config?: Partial<Omit<Config, "id" | "applied" | "randomInt">> | undefined;
}

/** Creates a group of `RawNode`s without a leader. Nothing happens until the test ticks them or delivers messages. */
export function rawCluster(options: RawClusterOptions = {}): RawCluster {
  return new RawCluster(options);
}

/** `RawNode`s on a synchronous network, as returned by `rawCluster`. Its nodes, of the type `N`, are `RawTestNode`s. */
export class RawCluster extends RawNetwork {
  readonly #timeouts: Random;
  readonly #readTokens: Random;
  readonly #config: RawClusterOptions["config"];

  constructor({ size = 3, seed = 1, config }: RawClusterOptions) {
    super();
    this.#timeouts = new Random(requireInteger("seed", seed, 0));
    this.#readTokens = new Random(seed);
    this.#config = config;
    const voters = nodeIds(size);
    for (const id of voters) this.#start(id, MemoryStorage.withConfState({ voters }), 0n);
  }

  /** Starts a node with an empty log. It becomes a member when the leader commits a change that adds it. */
  start(id: NodeId | number): RawTestNode {
    if (this.nodes.some((node) => node.id === BigInt(id))) throw new RangeError(`node ${id} already exists`);
    return this.#start(BigInt(id), new MemoryStorage(), 0n);
  }

  /** Crashes a node and starts it from its storage. It keeps what it has applied, and loses the messages it has in flight. */
  restart(id: NodeId | number): RawTestNode {
    const { node, storage, committed } = this.node(id);
    const { applied } = node.raft.log;
    const restarted = this.#start(node.id, storage, applied);
    for (const entry of committed) if (entry.index <= applied) restarted.committed.push(entry);
    return restarted;
  }

  #start(id: NodeId, storage: MemoryStorage, applied: LogIndex): RawTestNode {
    // Only the range of a read's token begins at 0. It has its own generator, so that a read changes no election.
    const randomInt = (min: number, max: number): number =>
      (min === 0 ? this.#readTokens : this.#timeouts).int(min, max);
    const node = new RawTestNode(
      new RawNode({ ...plainOptions(this.#config), id, applied, randomInt }, storage),
      storage,
    );
    this.add(node);
    return node;
  }
}
