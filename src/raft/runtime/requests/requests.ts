// Groups all kinds of pending requests, so that the runtime can drive them together.

import { type Entry, EntryType } from "../../../gen/eraftpb_pb.js";
import type { RawNode } from "../../core/raw-node.js";
import type { LogIndex, NodeId } from "../../core/types.js";
import type { Call, CallOptions } from "../calls/calls.js";
import { RaftNodeError } from "../errors.js";
import type { NodeContext } from "../node-context.js";
import type { KeyedWrites } from "../receipts/keyed-writes.js";
import type { NodeSettings } from "../resolve-options.js";
import type { CommandTimes } from "../time/command-times.js";
import { ConfChanges } from "./conf-changes.js";
import type { Evaluate } from "./evaluation.js";
import { Proposals } from "./proposals.js";
import { Reads, type ReadsOptions } from "./reads.js";
import { tooManyWaiting } from "./request-errors.js";
import { Transfers } from "./transfer.js";

export interface RequestsOptions extends Pick<ReadsOptions, "id" | "appliedIndex" | "committedIndex"> {
  readonly settings: NodeSettings;
  readonly keyedWrites?: KeyedWrites | undefined;
  /** See `StateMachine.foreignResultsUpTo`. */
  readonly isForeignResult?: ((index: LogIndex) => boolean) | undefined;
  readonly times?: CommandTimes | undefined;
  /** The size of the largest command that can be sent to all members. */
  readonly maxCommandBytes: () => number;
  /** The index of the last membership change that this node has applied. */
  readonly membershipIndex: () => LogIndex;
  /** See `StateMachine.checkProposal`. */
  readonly checkProposal?: (command: Uint8Array) => void;
  /** See `StateMachine.evaluate`. */
  readonly evaluate?: Evaluate | undefined;
  /** See `MachineHooks.evaluatesWhenFull`. */
  readonly evaluatesWhenFull?: boolean | undefined;
}

export class Requests {
  readonly proposals: Proposals;
  readonly confChanges: ConfChanges;
  readonly reads: Reads;
  readonly indexWaits: IndexWaits;
  readonly transfers: Transfers;
  readonly leaderWaits: LeaderWaits;

  constructor(context: NodeContext, options: RequestsOptions) {
    const { id, settings, appliedIndex, committedIndex, maxCommandBytes } = options;
    const { limits, electionTimeoutMs, tickIntervalMs, leaseMs, randomInt } = settings;
    this.proposals = new Proposals(context, {
      maxPending: limits.maxPendingProposals,
      maxPendingBytes: limits.maxPendingProposalBytes,
      maxCommandBytes,
      batchBytes: limits.proposalBatchBytes,
      appliedIndex: appliedIndex(),
      keyedWrites: options.keyedWrites,
      isForeignResult: options.isForeignResult,
      times: options.times,
      check: options.checkProposal,
      evaluate: options.evaluate,
      evaluatesWhenFull: options.evaluate !== undefined && options.evaluatesWhenFull === true,
      traceProposal: settings.traceProposal,
    });
    this.confChanges = new ConfChanges(context);
    this.reads = new Reads(context, {
      id,
      appliedIndex,
      committedIndex,
      leaseMs,
      randomInt,
      maxPending: limits.maxPendingReads,
      retryMs: electionTimeoutMs,
    });
    this.indexWaits = new IndexWaits(context, appliedIndex, limits.maxPendingReads);
    // Retry shortly after the core aborts the transfer.
    this.transfers = new Transfers(context, electionTimeoutMs + 2 * tickIntervalMs, options.membershipIndex);
    this.leaderWaits = new LeaderWaits(context);
  }

  /** Whether proposals should wait for a larger batch. They do not once a transfer is requested, as the core would then reject them. */
  get prefersLargerBatch(): boolean {
    return this.proposals.prefersLargerBatch && !this.transfers.inProgress;
  }

  /**
   * Passes the queued requests to the core. Called in every cycle.
   * @param acceptsEntries whether entries may be appended now. If not, proposals stay queued, unless the core rejects them anyway
   */
  flush(node: RawNode, acceptsEntries: boolean): void {
    const { role } = node.raft;
    if (acceptsEntries || role.kind !== "leader" || role.transferTarget !== undefined) {
      // The core rejects proposals during a transfer, so those that were queued before it are appended even if the window is full.
      this.proposals.flush(node, role.kind === "leader" && !this.transfers.inProgress);
      this.confChanges.flush(node);
    }
    this.reads.flush(node);
    this.transfers.flush(node);
    if (this.transfers.inProgress) this.reads.forfeitLease();
  }

  /** @param result undefined for an entry that carries no command */
  entryApplied(entry: Entry, result: Uint8Array | undefined): void {
    this.proposals.applied(entry, result);
    if (entry.entryType === EntryType.EntryNormal) this.confChanges.passed(entry);
  }

  /** Called when a snapshot has skipped the entries up to `index`. */
  skippedBySnapshot(index: LogIndex): void {
    this.proposals.skippedBySnapshot(index);
    this.confChanges.skippedBySnapshot(index);
  }

  leaderChanged(): void {
    this.proposals.leaderChanged();
    this.reads.leaderChanged();
    this.transfers.leaderChanged();
    this.leaderWaits.leaderChanged();
  }
}

/**
 * Calls that wait until this node has applied an index. The index may belong to a write that nobody has made yet, so a long wait is no
 * sign of trouble: it does not keep a group awake, and does not count as a slow or failed read.
 */
class IndexWaits {
  readonly #waiting = new Map<Call<void>, LogIndex>();
  /** No call waits for a lower index. */
  #lowest: LogIndex | undefined;

  constructor(
    private readonly context: Pick<NodeContext, "calls">,
    private readonly appliedIndex: () => LogIndex,
    private readonly maxPending: number,
  ) {}

  get isEmpty(): boolean {
    return this.#waiting.size === 0;
  }

  submit(index: LogIndex, callOptions: CallOptions): Promise<void> {
    if (index <= this.appliedIndex()) return Promise.resolve();
    if (this.#waiting.size >= this.maxPending) throw tooManyWaiting(this.#waiting.size, "reads with `after`");
    const call: Call<void> = this.context.calls.open("index", callOptions, {
      outcome: () => `the read waited for index ${index}, but only ${this.appliedIndex()} is applied here`,
      ended: () => this.#waiting.delete(call),
    });
    this.#waiting.set(call, index);
    this.#note(index);
    return call.promise;
  }

  /** Resolves the calls whose index has been applied. */
  applied(): void {
    if (this.#lowest === undefined) return;
    const applied = this.appliedIndex();
    if (applied < this.#lowest) return;
    this.#lowest = undefined;
    for (const [call, index] of this.#waiting) {
      if (index <= applied) call.resolve();
      else this.#note(index);
    }
  }

  #note(index: LogIndex): void {
    if (this.#lowest === undefined || index < this.#lowest) this.#lowest = index;
  }
}

/** Calls that wait until this node knows a leader. */
class LeaderWaits {
  readonly #waiting = new Set<Call<NodeId>>();

  constructor(private readonly context: NodeContext) {}

  submit(callOptions: CallOptions | undefined): Promise<NodeId> {
    const { leaderId } = this.context;
    if (leaderId !== undefined) return Promise.resolve(leaderId);
    const call: Call<NodeId> = this.context.calls.open("wait", callOptions, {
      expired: () => new RaftNodeError("noLeader", "no leader was known before the deadline"),
      outcome: () => "no leader was known yet",
      ended: () => this.#waiting.delete(call),
    });
    this.#waiting.add(call);
    return call.promise;
  }

  leaderChanged(): void {
    const { leaderId } = this.context;
    if (leaderId !== undefined) for (const call of [...this.#waiting]) call.resolve(leaderId);
  }
}
