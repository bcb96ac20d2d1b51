// Runs leadership transfers for callers. A transfer that the core aborts is retried until the target is the leader or the
// deadline has passed.

import type { RawNode } from "../../core/raw-node.js";
import type { ProgressStatus, Status } from "../../core/status.js";
import type { LogIndex, NodeId } from "../../core/types.js";
import type { Call, CallOptions } from "../calls/calls.js";
import { invalid, RaftNodeError } from "../errors.js";
import { isVoter } from "../membership/membership.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { EventHub } from "../status/events.js";
import { notLeader } from "./request-errors.js";

interface Transfer {
  readonly to: NodeId;
  readonly waiting: Set<Call<NodeId>>;
  askedMs: number;
}

export class Transfers {
  #current: Transfer | undefined;

  constructor(
    private readonly context: NodeContext,
    /** The retry interval. The core aborts a transfer after an election timeout. */
    private readonly retryMs: number,
    /** The index of the last membership change that this node has applied. */
    private readonly membershipIndex: () => LogIndex,
  ) {}

  get inProgress(): boolean {
    return this.#current !== undefined;
  }

  /** The next leader. Undefined if no transfer is in progress. */
  get target(): NodeId | undefined {
    return this.#current?.to;
  }

  /** Fails the transfer in progress, so that another one can start. */
  abandon(why: string): void {
    for (const call of [...(this.#current?.waiting ?? [])])
      call.reject(new RaftNodeError("proposalDropped", why, { reason: "transferInProgress" }));
  }

  /** @throws RaftNodeError `proposalDropped` while leadership is being transferred to another node. */
  submit(to: NodeId, callOptions: CallOptions | undefined): Promise<NodeId> {
    if (this.#current !== undefined && this.#current.to !== to) {
      throw new RaftNodeError(
        "proposalDropped",
        `leadership is being transferred to node ${this.#current.to}`,
        {
          reason: "transferInProgress",
        },
      );
    }
    const call: Call<NodeId> = this.context.calls.open("transfer", callOptions, {
      expired: () =>
        new RaftNodeError("deadlineExceeded", `node ${to} did not become leader before the deadline`),
      outcome: () => "the transfer may still happen",
      ended: () => {
        transfer.waiting.delete(call);
        if (transfer.waiting.size === 0 && this.#current === transfer) this.#current = undefined;
      },
    });
    const transfer = this.#current ?? { to, waiting: new Set(), askedMs: Number.NEGATIVE_INFINITY };
    transfer.waiting.add(call);
    this.#current = transfer;
    this.context.wake();
    this.leaderChanged();
    return call.promise;
  }

  /** Starts or retries the transfer when it is due. Called in every cycle. */
  flush(node: RawNode): void {
    const transfer = this.#current;
    if (transfer === undefined) return;
    const nowMs = this.context.clock.nowMs();
    if (nowMs - transfer.askedMs < this.retryMs) return;
    // The core accepts no proposals during a transfer, so wait until the target is ready.
    const { progress, firstIndex } = node.status();
    const target = progress?.find(({ id }) => id === transfer.to);
    if (target !== undefined && !canTakeOver(target, firstIndex)) return;
    // A node does not campaign before it has applied its promotion, nor between the commit of another change and applying it.
    // A member of another implementation may never report its commit index.
    const committed = target?.committedIndex ?? 0n;
    if (committed > 0n && committed < this.membershipIndex()) return;
    transfer.askedMs = nowMs;
    node.transferLeader(transfer.to);
  }

  leaderChanged(): void {
    const transfer = this.#current;
    if (transfer === undefined || this.context.leaderId !== transfer.to) return;
    for (const call of [...transfer.waiting]) call.resolve(transfer.to);
  }
}

/**
 * Whether the peer responds, keeps up with the log and has its state. False if it is down, starting, far behind or restoring a
 * snapshot.
 * @param firstIndex the first index of the leader's log. A node that is restoring a snapshot has applied no entry from that index
 *   on
 */
export function canTakeOver(
  { state, committedIndex }: Pick<ProgressStatus, "state" | "committedIndex">,
  firstIndex: LogIndex,
): boolean {
  return state === "Replicate" && committedIndex + 1n >= firstIndex;
}

/**
 * Chooses the default target of a leadership transfer among the other voters. It prefers, in this order: active voters, those
 * that can take over immediately, those that accept leadership or will do so soonest, and the longest log.
 */
export function mostUpToDate(
  { progress = [], firstIndex }: Pick<Status, "progress" | "firstIndex">,
  leader: NodeId,
  peers: Pick<Peers, "backlogOf" | "isActive">,
): NodeId | undefined {
  const better = (a: ProgressStatus, b: ProgressStatus) => {
    if (peers.isActive(a.id) !== peers.isActive(b.id)) return peers.isActive(a.id);
    if (canTakeOver(a, firstIndex) !== canTakeOver(b, firstIndex)) return canTakeOver(a, firstIndex);
    if (peers.backlogOf(a.id) !== peers.backlogOf(b.id)) return peers.backlogOf(a.id) < peers.backlogOf(b.id);
    return a.matched > b.matched;
  };
  let best: ProgressStatus | undefined;
  for (const peer of progress) {
    if (peer.learner || peer.id === leader) continue;
    if (best === undefined || better(peer, best)) best = peer;
  }
  return best?.id;
}

export interface TransferContext extends Pick<NodeContext, "isLeader" | "leaderId"> {
  readonly events: Pick<EventHub, "emit">;
  readonly options: { readonly id: NodeId };
  readonly peers: Pick<Peers, "backlogOf" | "isActive" | "membership">;
  readonly requests: { readonly transfers: Transfers };
  coreStatus(): Status;
}

/**
 * @param to defaults to the most up-to-date voter. Required on a follower
 * @throws the same errors as `RaftNode.transferLeadership`
 */
export async function transferLeadership(
  context: TransferContext,
  to: NodeId | undefined,
  options: CallOptions | undefined,
): Promise<NodeId> {
  const { peers, requests, leaderId } = context;
  if (to === undefined && !context.isLeader) throw notLeader(leaderId);
  const target = to ?? mostUpToDate(context.coreStatus(), context.options.id, peers);
  if (target === undefined) {
    throw invalid("there is no other voter that could lead");
  }
  if (!isVoter(peers.membership, target)) {
    throw invalid(`node ${target} is not a voter and cannot lead`);
  }
  if (leaderId === target) return target;
  if (context.isLeader && !requests.transfers.inProgress) context.events.emit("transfer", { to: target });
  return requests.transfers.submit(target, options);
}
