// Transfers leadership automatically when the leader cannot serve writes: it rejects them when it is out of disk space, and never
// responds when its disk or state machine hangs.

import type { Status } from "../../core/status.js";
import type { NodeId } from "../../core/types.js";
import { type ImpairmentKind, impairmentOf } from "../health/impairment.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { NodeSettings } from "../settings.js";
import { canTakeOver, mostUpToDate, type Transfers } from "./transfer.js";

/**
 * Low space or a slow disk triggers a transfer only after this time as leader, so that leadership does not flap when several
 * nodes are affected.
 */
const MIN_LEADERSHIP_MS = 60_000;
/** The pause after a transfer that failed. */
const RETRY_MS = 10_000;

export type TransferReason = ImpairmentKind | "outOfSpace";

export interface AutomaticTransferContext extends Pick<NodeContext, "clock" | "isLeader" | "logger"> {
  readonly isAsleep: boolean;
  readonly ledForMs: number;
  readonly options: { readonly id: NodeId };
  readonly peers: Pick<Peers, "hasFreeSpace" | "isActive" | "membership">;
  readonly settings: Pick<NodeSettings, "electionTimeoutMs">;
  coreStatus(): Status;
}

export class AutomaticTransfer {
  #notBeforeMs = 0;

  constructor(
    private readonly context: AutomaticTransferContext,
    private readonly transfers: Transfers,
  ) {}

  /** Must be called repeatedly while the reason lasts. */
  consider(reason: TransferReason): void {
    const { clock, isAsleep, isLeader, ledForMs, logger, options, peers, settings } = this.context;
    const nowMs = clock.nowMs();
    // There are no writes while the group sleeps.
    if (!isLeader || nowMs < this.#notBeforeMs || isAsleep || this.transfers.inProgress) return;
    if ((reason === "outOfSpace" || reason === "logWriteHangs") && ledForMs < MIN_LEADERSHIP_MS) return;
    // This node's own vote would also be blocked by the disk.
    if (reason === "logWriteHangs" && !hasQuorumWithout(options.id, peers)) return;
    const { progress = [], firstIndex } = this.context.coreStatus();
    const eligible = progress.filter(
      (peer) => canTakeOver(peer, firstIndex) && peers.isActive(peer.id) && peers.hasFreeSpace(peer.id),
    );
    const to = mostUpToDate({ progress: eligible, firstIndex }, options.id, peers);
    if (to === undefined) return;
    this.#notBeforeMs = nowMs + RETRY_MS;
    const why =
      reason === "outOfSpace" ? "this node has no disk space for writes" : impairmentOf(reason).message;
    logger.warn({ to: to.toString() }, `transferring leadership: ${why}`);
    this.transfers.submit(to, { deadlineMs: settings.electionTimeoutMs }).catch((error: unknown) => {
      logger.warn({ error }, `leadership was not transferred, although ${why}`);
    });
  }
}

/** Whether the active voters are a majority without this node. */
function hasQuorumWithout(self: NodeId, peers: Pick<Peers, "isActive" | "membership">): boolean {
  const { voters, votersOutgoing } = peers.membership;
  return [voters, votersOutgoing].every((half) => {
    const eligible = half.filter((id) => id !== self && peers.isActive(id));
    return half.length === 0 || eligible.length * 2 > half.length;
  });
}
