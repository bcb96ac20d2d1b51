// All that callers wait for, as the runtime drives it.

import type { RawNode } from "../../core/raw-node.js";
import type { LogIndex } from "../../core/types.js";
import { type Entry, EntryType } from "../../gen/eraftpb_pb.js";
import { ConfChanges } from "../membership/conf-changes.js";
import type { NodeContext } from "../node-context.js";
import type { NodeSettings } from "../settings.js";
import { LeaderWaits } from "./leader-waits.js";
import { Proposals } from "./proposals.js";
import { Reads, type ReadsOptions } from "./reads.js";
import { Transfers } from "./transfer.js";

export interface RequestsOptions extends Pick<ReadsOptions, "id" | "appliedIndex" | "committedIndex"> {
  readonly settings: NodeSettings;
  /** Of a command that all members can be sent. */
  readonly maxCommandBytes: () => number;
  /** How long the state machine takes for one command at the least, as it was lately. */
  readonly commandMs: () => number;
}

export class Requests {
  readonly proposals: Proposals;
  readonly confChanges: ConfChanges;
  readonly reads: Reads;
  readonly transfers: Transfers;
  readonly leaderWaits: LeaderWaits;

  constructor(context: NodeContext, { settings, maxCommandBytes, commandMs, ...state }: RequestsOptions) {
    const { limits, electionTimeoutMs, tickIntervalMs, leaseMs, randomInt } = settings;
    this.proposals = new Proposals(context, {
      maxPending: limits.maxPendingProposals,
      maxPendingBytes: limits.maxPendingProposalBytes,
      maxCommandBytes,
      batchBytes: limits.proposalBatchBytes,
      defaultDeadlineMs: limits.defaultDeadlineMs,
      commandMs,
      traceProposal: settings.traceProposal,
    });
    this.confChanges = new ConfChanges(context);
    this.reads = new Reads(context, {
      ...state,
      leaseMs,
      randomInt,
      maxPending: limits.maxPendingReads,
      retryMs: electionTimeoutMs,
    });
    // A little later than the core gives up.
    this.transfers = new Transfers(context, electionTimeoutMs + 2 * tickIntervalMs);
    this.leaderWaits = new LeaderWaits(context);
  }

  /** Hands the core what waits for it: called in every turn of the node. */
  flush(node: RawNode): void {
    this.proposals.flush(node);
    this.confChanges.flush(node);
    this.reads.flush(node);
    this.transfers.flush(node);
    if (this.transfers.underWay) this.reads.forfeitLease();
  }

  /** @param result undefined for an entry that carries no command */
  entryApplied(entry: Entry, result: Uint8Array | undefined): void {
    this.proposals.applied(entry, result);
    if (entry.entryType === EntryType.EntryNormal) this.confChanges.passed(entry);
  }

  /** Entries up to `index` went by inside a snapshot. */
  skippedBySnapshot(index: LogIndex): void {
    this.proposals.skippedBySnapshot(index);
    this.confChanges.skippedBySnapshot(index);
  }

  leaderChanged(): void {
    this.reads.leaderChanged();
    this.transfers.leaderChanged();
    this.leaderWaits.leaderChanged();
  }
}
