// The way from a holder to the nodes, in place of the remote client. A request may arrive long after its caller has given up.

import type { LeaseId } from "../../../../../src/database/protocol/leases/lease-id.js";
import type { LeaseSource } from "../../../../../src/database/protocol/leases/lease-source.js";
import { CommandRejected } from "../../../../../src/protocol/command-rejected.js";
import type { HolderClock } from "../../../../../src/protocol/lease-holder.js";
import type { StateCallOptions } from "../../../../../src/raft/routing/local-client.js";
import { RaftNodeError } from "../../../../../src/raft/runtime/errors.js";
import type { TestReplica } from "../../../../../src/testing/cluster/test-replica.js";
import type { Random } from "../../../../../src/testing/time/random.js";
import { delay, endsWithin } from "../../../../../src/util/delay.js";
import type { ObservedWorld } from "../observed-world.js";
import type { Judge } from "./judge.js";
import type { LeaseNode, Nodes } from "./nodes.js";
import { TABLE } from "./registry.js";
import { sourceOf } from "./sources.js";

export interface LeaseParts {
  readonly world: ObservedWorld;
  readonly random: Random;
  readonly nodes: Nodes;
  readonly judge: Judge;
}

export const MAX_DELAY_MS = 4_000;

export class Link implements LeaseSource {
  readonly table = TABLE;
  readonly deadlineMs = 2_500;
  readonly stopped = new AbortController().signal;
  isCut = false;
  /** The share of requests and responses that are delayed. */
  delayedShare = 0;
  #node: LeaseNode | undefined;

  constructor(
    readonly clock: HolderClock,
    private readonly parts: LeaseParts,
    private readonly onlyNode?: LeaseNode,
  ) {}

  random(): number {
    return this.parts.random.float();
  }

  warn(message: string, lease: string): void {
    this.parts.world.note(lease, message);
  }

  renew(lease: LeaseId, options: StateCallOptions): Promise<number> {
    const { world, judge } = this.parts;
    return this.#call(options, async (replica) => {
      const receivedMs = world.time.nowMs;
      try {
        const ttlMs = await sourceOf(replica, TABLE).renew(lease, options);
        judge.renewed(lease.epoch, receivedMs, ttlMs);
        return ttlMs;
      } catch (error) {
        if (error instanceof CommandRejected) judge.reportedGone(lease.epoch, "notFound");
        throw error;
      }
    });
  }

  renewBatch(leases: readonly LeaseId[], options: StateCallOptions): Promise<readonly number[]> {
    const { world, judge } = this.parts;
    return this.#call(options, async (replica) => {
      const receivedMs = world.time.nowMs;
      const ttls = await sourceOf(replica, TABLE).renewBatch(leases, options);
      for (const [at, { epoch }] of leases.entries()) judge.renewed(epoch, receivedMs, ttls[at] ?? 0);
      if (leases.length > 1) world.count("shared renewal");
      return ttls;
    });
  }

  release(lease: LeaseId, options: StateCallOptions): Promise<void> {
    const { judge } = this.parts;
    judge.releases.add(lease.epoch);
    return this.#call(options, async (replica) => {
      await sourceOf(replica, TABLE).release(lease, options);
      judge.reportedGone(lease.epoch, "a completed release");
    });
  }

  command(name: string, input: unknown): Promise<unknown> {
    return this.#call({}, async ({ commands }) => commands[name]?.(input));
  }

  /** Mostly stays with its node, and prefers one that claims to lead, because that may be a former leader. */
  #nextNode(): LeaseNode | undefined {
    const { random, nodes } = this.parts;
    if (this.#node?.process.alive === true && random.chance(0.8)) return this.#node;
    const choices = nodes.leaders.length > 0 && random.chance(0.6) ? nodes.leaders : nodes.running;
    this.#node = choices.length === 0 ? undefined : random.pick(choices);
    return this.#node;
  }

  async #call<T>(options: StateCallOptions, request: (replica: TestReplica) => Promise<T>): Promise<T> {
    const response = this.#exchange(request);
    if (await endsWithin(this.clock, options.deadlineMs ?? this.deadlineMs, response)) return response;
    throw new RaftNodeError("outcomeUnknown", "there was no response before the deadline");
  }

  async #exchange<T>(request: (replica: TestReplica) => Promise<T>): Promise<T> {
    const { world, nodes } = this.parts;
    try {
      await delay(world.clock, this.#delayMs());
      const node = this.onlyNode ?? this.#nextNode();
      if (node === undefined || this.isCut) throw new RaftNodeError("noLeader", "no node can be reached");
      return await nodes.deliver(node, () => request(node.replica));
    } finally {
      await delay(this.clock, this.#delayMs());
    }
  }

  #delayMs(): number {
    const { random } = this.parts;
    return random.between(0.1, random.chance(this.delayedShare) ? MAX_DELAY_MS : 2);
  }
}
