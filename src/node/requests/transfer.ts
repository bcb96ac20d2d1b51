// Transfers of leadership, as a caller sees them: the core is asked, and asked again if it gave up, until the target
// leads or the deadline has passed.

import type { RawNode } from "../../core/raw-node.js";
import type { ProgressStatus, Status } from "../../core/status.js";
import type { LogIndex, NodeId } from "../../core/types.js";
import { RaftNodeError } from "../errors.js";
import type { EventHub } from "../events.js";
import { isVoter } from "../membership/membership.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { Call, CallOptions } from "./calls.js";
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
    /** The core gives a transfer up after an election timeout; then it is asked again. */
    private readonly retryMs: number,
  ) {}

  get underWay(): boolean {
    return this.#current !== undefined;
  }

  /** The next leader; undefined: no transfer is under way. */
  get target(): NodeId | undefined {
    return this.#current?.to;
  }

  /** Fails the transfer that is under way, so that another one can begin. */
  abandon(): void {
    const why = "this node is about to stop, and transfers leadership to another that can take over now";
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

  /** Asks the core if it is time: called in every turn of the node. */
  flush(node: RawNode): void {
    const transfer = this.#current;
    if (transfer === undefined) return;
    const nowMs = this.context.clock.nowMs();
    if (nowMs - transfer.askedMs < this.retryMs) return;
    // Nothing is taken in while the core waits for a node that is still starting: it is asked when that is ready.
    const { progress, firstIndex } = node.status();
    const target = progress?.find(({ id }) => id === transfer.to);
    if (target !== undefined && !canTakeOver(target, firstIndex)) return;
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
 * It answers, takes entries as they come, and has its state: one that is down, starting, far behind or restoring a snapshot does not.
 * @param firstIndex of the leader's log; a node that restores a snapshot has applied nothing that is still in there
 */
export function canTakeOver(
  { state, committedIndex }: Pick<ProgressStatus, "state" | "committedIndex">,
  firstIndex: LogIndex,
): boolean {
  return state === "Replicate" && committedIndex + 1n >= firstIndex;
}

/**
 * The target of a leadership transfer if none was named: the other voter that has most of the log, active ones first, and among
 * these those that could lead at once, then those that have room for more.
 */
export function mostUpToDate(
  { progress = [], firstIndex }: Pick<Status, "progress" | "firstIndex">,
  leader: NodeId,
  peers: Pick<Peers, "isActive" | "hasRoom">,
): NodeId | undefined {
  const better = (a: ProgressStatus, b: ProgressStatus) => {
    if (peers.isActive(a.id) !== peers.isActive(b.id)) return peers.isActive(a.id);
    if (canTakeOver(a, firstIndex) !== canTakeOver(b, firstIndex)) return canTakeOver(a, firstIndex);
    if (peers.hasRoom(a.id) !== peers.hasRoom(b.id)) return peers.hasRoom(a.id);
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
  readonly peers: Pick<Peers, "hasRoom" | "isActive" | "membership">;
  readonly requests: { readonly transfers: Transfers };
  coreStatus(): Status;
}

/** @param to default: the one that has most of the log; followers have to name one @throws as `RaftNode.transferLeadership` */
export async function transferLeadership(
  context: TransferContext,
  to: NodeId | undefined,
  options: CallOptions | undefined,
): Promise<NodeId> {
  const { peers, requests, leaderId } = context;
  if (to === undefined && !context.isLeader) throw notLeader(leaderId);
  const target = to ?? mostUpToDate(context.coreStatus(), context.options.id, peers);
  if (target === undefined) {
    throw new RaftNodeError("invalidArgument", "there is no other voter that could lead");
  }
  if (!isVoter(peers.membership, target)) {
    throw new RaftNodeError("invalidArgument", `node ${target} is not a voter and cannot lead`);
  }
  if (leaderId === target) return target;
  if (context.isLeader && !requests.transfers.underWay) context.events.emit("transfer", { to: target });
  return requests.transfers.submit(target, options);
}
