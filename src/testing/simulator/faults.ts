// The faults of a simulation. Process faults and network faults run side by side, so they overlap. Each fault repairs its damage,
// and every run includes each of them at least once.

import type { NodeId } from "../../raft/core/types.js";
import { NodeRemoved, RaftNodeError } from "../../raft/runtime/errors.js";
import type { TestCluster } from "../cluster/test-cluster.js";
import type { TestNode } from "../cluster/test-node.js";
import { TestReplica } from "../cluster/test-replica.js";
import type { Random } from "../time/random.js";
import type { Mistakes } from "./mistakes.js";

type Fault = () => Promise<unknown>;

export class Faults {
  readonly #size: number;
  readonly #isTyped: boolean;
  /** The stages of a rolling upgrade that have not ended yet. */
  readonly #rollout: Fault[];

  constructor(
    private readonly cluster: TestCluster<TestNode>,
    private readonly random: Random,
    private readonly mistakes: Mistakes,
    isUpgrade: boolean,
  ) {
    this.#size = cluster.nodes.length;
    this.#isTyped = cluster.nodes[0] instanceof TestReplica;
    this.#rollout = isUpgrade ? this.#rolloutStages() : [];
  }

  get isUpgrading(): boolean {
    return this.#rollout.length > 0;
  }

  /** Each list is to be run one fault at a time. */
  get lanes(): readonly (readonly Fault[])[] {
    return [
      [
        () => this.#crash([this.#victim()]),
        () => this.#crash(this.random.shuffled(this.cluster.nodes).slice(this.random.int(0, 2))),
        () => this.#restartFromSnapshot(),
        () => this.#replaceMember(),
        ...(this.#isTyped
          ? [() => this.#wrongClock(), () => this.mistakes.startWrongReleases(this.cluster, this.#victim())]
          : []),
      ].map((fault) => () => (this.isUpgrading ? this.#advanceRollout().then(fault) : fault())),
      [
        () => this.#partition(),
        () => this.#leaveBehind(),
        () => this.#loseMessages(),
        () => this.#transferLeadership(),
      ],
    ];
  }

  /** Sometimes the first commands already meet a wrong clock, when no earlier time shows which one is right. */
  async begin(): Promise<void> {
    if (this.#isTyped && this.random.chance(0.3)) await this.#wrongClock();
  }

  /** Runs the faults of one lane in random order, round after round, until `isOver` returns true at the end of a round. */
  async run(lane: readonly Fault[], isOver: () => boolean): Promise<void> {
    do {
      for (const fault of this.random.shuffled(lane)) {
        await this.#wait(15, 40);
        if (this.cluster.nodes.length > 0) await unlessUnavailable(fault());
      }
    } while (!isOver());
  }

  /** A member keeps the earlier release until the last stage, because a version that is enabled cannot be rolled back. */
  #rolloutStages(): Fault[] {
    const upgraded = new Set<NodeId>();
    const roll = async (direction: "upgrade" | "downgrade", count?: number): Promise<void> => {
      const nodes = this.cluster.nodes.filter(({ id }) => upgraded.has(id) === (direction === "downgrade"));
      for (const { id } of this.random.shuffled(nodes).slice(0, count)) {
        if (!upgraded.delete(id)) upgraded.add(id);
        await unlessUnavailable(this.cluster[direction](id));
        await this.#wait(0, 6);
      }
    };
    return [
      () => roll("upgrade", this.random.int(1, this.#size)),
      () => roll("downgrade"),
      () => roll("upgrade", this.#size - 1),
      () => roll("upgrade"),
    ];
  }

  async #advanceRollout(): Promise<void> {
    await this.#rollout[0]?.();
    this.#rollout.shift();
  }

  async #crash(nodes: readonly TestNode[], minDownTicks = 0): Promise<void> {
    // A slow disk leaves writes for the crash to lose.
    for (const { log } of nodes) log.held = true;
    await this.#wait(0, 3);
    for (const { id } of nodes) this.cluster.crash(id);
    await this.#wait(minDownTicks, minDownTicks + 20);
    for (const { id } of nodes) await unlessUnavailable(this.cluster.restart(id));
  }

  async #wrongClock(): Promise<void> {
    const [wrong, ...others] = this.random.shuffled(this.cluster.nodes);
    if (wrong !== undefined)
      await this.mistakes.withWrongClock(wrong, () => this.#crash(others.slice(0, 1), 20));
  }

  async #restartFromSnapshot(): Promise<void> {
    const node = this.#victim();
    await compact([node]);
    await this.cluster.restart(node.id);
  }

  async #replaceMember(): Promise<void> {
    await this.cluster.add();
    await this.#wait(0, 10);
    const { voters } = (await this.cluster.leader()).raft.membership;
    if (voters.length > this.#size) await this.cluster.remove(this.random.pick(voters));
  }

  async #partition(): Promise<void> {
    const others = this.cluster.nodes.filter(() => this.random.chance(0.2));
    this.cluster.partition([...new Set([this.#victim(), ...others])].map(({ id }) => id));
    await this.#wait(5, 30);
    this.cluster.heal();
  }

  /** The isolated node needs a snapshot afterwards, which replaces a state that is not empty. */
  async #leaveBehind(): Promise<void> {
    const { id } = this.random.pick(this.cluster.nodes);
    this.cluster.partition([id]);
    await this.#wait(15, 30);
    await compact(this.cluster.nodes.filter((node) => node.id !== id));
    this.cluster.heal();
  }

  async #loseMessages(): Promise<void> {
    const loss = this.random.between(0.05, 0.4);
    this.cluster.network.filter = () => !this.random.chance(loss);
    await this.#wait(5, 30);
    this.cluster.heal();
  }

  #transferLeadership(): Promise<unknown> {
    const { raft } = this.#victim();
    return this.cluster.run(raft.transferLeadership(undefined, { deadlineMs: 1_000 }));
  }

  /** Prefers the leader, whose loss disturbs the most. */
  #victim(): TestNode {
    const { nodes } = this.cluster;
    const leader = nodes.find(({ raft }) => raft.isLeader);
    return leader !== undefined && this.random.chance(0.6) ? leader : this.random.pick(nodes);
  }

  #wait(minTicks: number, maxTicks: number): Promise<void> {
    return this.cluster.tick(this.random.int(minTicks, maxTicks + 1));
  }
}

/** A snapshot can fail because the leader's replaces it. The audit reports a state machine whose `snapshot` throws. */
async function compact(nodes: readonly TestNode[]): Promise<void> {
  await Promise.allSettled(nodes.map((node) => node.compact()));
}

/** An operation may fail because of a fault in the other lane. */
async function unlessUnavailable(operation: Promise<unknown>): Promise<void> {
  try {
    await operation;
  } catch (error) {
    if (!(error instanceof RaftNodeError || error instanceof NodeRemoved)) throw error;
  }
}
