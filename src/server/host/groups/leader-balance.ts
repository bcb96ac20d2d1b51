// Spreads the leaders of many groups over the processes. A group's preferred leader is derived from its id, so all processes
// agree without exchanging messages. Each process hands over the groups that it leads but that prefer another process.

import type { ProgressStatus } from "../../../raft/core/status.js";
import type { GroupId, NodeId } from "../../../raft/core/types.js";
import type { CallOptions } from "../../../raft/runtime/calls/calls.js";
import type { Membership } from "../../../raft/runtime/membership/membership.js";
import type { NodeInternals } from "../../../raft/runtime/node-internals.js";
import type { PeerLiveness } from "../../../raft/runtime/ports/transport.js";
import { canTakeOver } from "../../../raft/runtime/requests/transfer.js";
import type { NodeStatus } from "../../../raft/runtime/status/status.js";
import type { GroupQueue } from "../../../raft/shared/group-queue.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { isSameAddress } from "../../../util/same-address.js";
import { preferredLeader } from "../../group/preferred-leader.js";

/** The part of RaftNode that balancing needs. */
export interface BalancedNode {
  readonly isLeader: boolean;
  readonly membership: Pick<Membership, "voters" | "votersOutgoing" | "addresses">;
  status(): Pick<NodeStatus, "commit" | "firstIndex" | "transferringTo"> & {
    readonly progress: readonly Pick<ProgressStatus, "id" | "state" | "matched" | "committedIndex">[];
  };
  /** @internal */
  readonly internals: Pick<NodeInternals, "acceptsLeadership">;
  transferLeadership(to: NodeId, options: CallOptions): Promise<NodeId>;
}

export interface BalancedGroup {
  readonly id: GroupId;
  readonly node: BalancedNode;
}

export interface LeaderBalanceOptions {
  readonly self: NodeId;
  readonly groups: () => readonly BalancedGroup[];
  /** Returns the addresses of the other processes. */
  readonly addresses: () => ReadonlyMap<NodeId, string>;
  /** Periodic rounds wait while replicas move, because each move may change a group's preferred leader again. */
  readonly areReplicasMoving?: () => boolean;
  readonly liveness: PeerLiveness;
  readonly queue: Pick<GroupQueue, "run">;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** The outcome of one round of leader balancing. */
export interface BalanceResult {
  /** The number of groups whose leadership was transferred. */
  readonly moved: number;
  /** The number of groups that were not transferred because their preferred leader was not ready. */
  readonly waiting: number;
}

const ROUND_INTERVAL_MS = 5_000;
/** A process that has just started is busy catching up, and may stop again. */
const SETTLE_MS = 10_000;
const TRANSFER_DEADLINE_MS = 2_000;

export class LeaderBalance {
  readonly #options: LeaderBalanceOptions;
  readonly #aliveSinceMs = new Map<NodeId, number>();
  readonly #startedMs: number;
  readonly #unwatch: Cancel;
  #stopRounds: Cancel | undefined;
  #running: Promise<BalanceResult> | undefined;
  #stopped = false;

  constructor(options: LeaderBalanceOptions) {
    const { clock, liveness } = options;
    this.#options = options;
    this.#startedMs = clock.nowMs();
    this.#unwatch = liveness.watch((id, isAlive) => {
      if (isAlive) this.#aliveSinceMs.set(id, clock.nowMs());
      else this.#aliveSinceMs.delete(id);
    });
  }

  /** Starts periodic rounds, which are skipped while the process has only just started. */
  start(): void {
    if (this.#stopped) return;
    const { clock, liveness } = this.#options;
    this.#stopRounds = clock.every(ROUND_INTERVAL_MS, () => {
      if (this.#options.areReplicasMoving?.() === true || !this.#isSettled(this.#startedMs)) return;
      void this.#run((id) => liveness.isAlive(id) && this.#isSettled(this.#aliveSinceMs.get(id) ?? 0));
    });
  }

  /** Runs one round now and transfers every group that it can. A call during a round joins that round. */
  run(): Promise<BalanceResult> {
    return this.#run((id) => this.#options.liveness.isAlive(id));
  }

  stop(): void {
    this.#stopped = true;
    this.#stopRounds?.();
    this.#unwatch();
  }

  #isSettled(sinceMs: number): boolean {
    return this.#options.clock.nowMs() - sinceMs >= SETTLE_MS;
  }

  #run(mayLead: (id: NodeId) => boolean): Promise<BalanceResult> {
    this.#running ??= this.#round(mayLead).finally(() => {
      this.#running = undefined;
    });
    return this.#running;
  }

  async #round(mayLead: (id: NodeId) => boolean): Promise<BalanceResult> {
    const { self, groups, queue, logger } = this.#options;
    let moved = 0;
    let waiting = 0;
    const addresses = this.#options.addresses();
    const targetOf = ({ id, node }: BalancedGroup): NodeId | undefined => {
      if (!node.isLeader || this.#stopped) return undefined;
      const to = preferredLeader(id, node.membership.voters, (voter) => voter === self || mayLead(voter));
      return to === self ? undefined : to;
    };
    const transfer = async (group: BalancedGroup): Promise<void> => {
      const { node } = group;
      const to = targetOf(group);
      if (to === undefined) return;
      // Followers forward writes to the address in the membership, which is outdated until a move has reached this group.
      const hasMoved = !isSameAddress(node.membership.addresses.get(to), addresses.get(to));
      if (!hasMoved && isReady(node, to) && (await this.#move(node, to))) moved += 1;
      else waiting += 1;
    };
    const misplaced = groups().filter((group) => targetOf(group) !== undefined);
    await Promise.all(misplaced.map((group) => queue.run("routine", () => transfer(group))));
    if (moved > 0) logger.info({ moved, waiting }, "transferred leadership of groups to balance the leaders");
    return { moved, waiting };
  }

  async #move(node: BalancedNode, to: NodeId): Promise<boolean> {
    try {
      await node.transferLeadership(to, { deadlineMs: TRANSFER_DEADLINE_MS });
      return true;
    } catch {
      // The next round checks again which process leads the group.
      return false;
    }
  }
}

/**
 * Whether the target can take over at once: it has all committed entries and accepts leadership, and no transfer or membership change is
 * in progress.
 */
export function isReady(node: BalancedNode, to: NodeId): boolean {
  const { progress, commit, firstIndex, transferringTo } = node.status();
  const target = progress.find(({ id }) => id === to);
  const isCaughtUp = target !== undefined && canTakeOver(target, firstIndex) && target.matched >= commit;
  return (
    isCaughtUp &&
    node.internals.acceptsLeadership(to) &&
    transferringTo === undefined &&
    node.membership.votersOutgoing.length === 0
  );
}
