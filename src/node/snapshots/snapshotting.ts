// Makes snapshots of the state machine when a peer needs one, and compacts the log as far as they and the state machine make it
// superfluous.

import { create, equals } from "@bufbuild/protobuf";
import { StorageError } from "../../core/errors.js";
import { canRestorePeer } from "../../core/messages.js";
import type { ProgressStatus } from "../../core/status.js";
import { type LogIndex, maxOf, minOf, type NodeId } from "../../core/types.js";
import { type Snapshot, type SnapshotMetadata, SnapshotMetadataSchema } from "../../gen/eraftpb_pb.js";
import { MembershipRecordSchema } from "../../gen/records_pb.js";
import { toError } from "../../util/thrown.js";
import type { Operation } from "../health/impairment.js";
import type { Applier } from "../loop/applier.js";
import { confStateOf, fromRecord, type Membership, toRecord } from "../membership/membership.js";
import type { NodeContext } from "../node-context.js";
import type {
  DurableLog,
  SnapshotStore,
  SpaceState,
  SpaceWatch,
  StateMachine,
  StateMachineSnapshot,
} from "../ports.js";
import { LogRetention } from "./log-retention.js";
import { OfferBackoff } from "./offer-backoff.js";
import { descriptorOf } from "./snapshot-bodies.js";

/** After a snapshot could not be made, the wish for one is ignored for this long. */
const RETRY_MS = 1_000;
/** One that no peer asked for, or that failed, is followed by a pause of this many times as long as it took. */
const PAUSE_PER_WORK = 9;
/** A peer waits no longer than this for another attempt: there may be room again. */
const MAX_RETRY_MS = 5 * 60_000;

/** When entries that the state machine holds durably are dropped. */
export interface CompactionOptions {
  /** Compact when this many entries are applied and still in the log. */
  readonly afterEntries: number;
  /** Entries that stay, so that a peer which lags a little needs no snapshot. */
  readonly keepEntries: number;
  /**
   * `onDemand`: snapshots are made for peers that need one, and the log is compacted up to what the state machine holds
   * durably. A node that loses its state machine's folder then needs a snapshot from its leader.
   * `always`: the log is compacted only up to a snapshot on this node's disk, and one is made when it is time to compact. The
   * node rebuilds a lost state from that and the log; a state machine without a disk needs this, or its log grows for
   * ever. Costs a copy of the state every `afterEntries - keepEntries` entries, but never more than a tenth of the
   * time: meanwhile the log is longer. While space is short, it is as with `onDemand`.
   */
  readonly snapshots: "onDemand" | "always";
  /**
   * While a peer is brought up by a snapshot, and until it has caught up, the leader keeps the log behind that snapshot:
   * so many entries at most, and not when the log would soon have commands refused. Default 1,000,000.
   */
  readonly maxRetainedEntries?: number | undefined;
  /** @deprecated the old name of `maxRetainedEntries` */
  readonly maxHeldEntries?: number | undefined;
}

export const DEFAULT_MAX_RETAINED_ENTRIES = 1_000_000;

export interface SnapshottingParts {
  readonly log: DurableLog;
  readonly snapshots: SnapshotStore;
  readonly stateMachine: StateMachine;
  readonly applier: Pick<Applier, "between">;
  readonly membership: () => Membership;
  /** As the core knows it at the start. */
  readonly applied: LogIndex;
  /** Of the peers, on a leader; else empty. */
  readonly progress: () => readonly ProgressStatus[];
  readonly isActive: (id: NodeId) => boolean;
  readonly compaction: CompactionOptions;
  readonly created: (snapshot: Snapshot) => void;
}

type LogSize = Pick<SpaceWatch, "isLogLarge" | "isLogNearLimit">;

interface PinnedState {
  readonly pinned: StateMachineSnapshot;
  readonly metadata: SnapshotMetadata;
  readonly membership: Membership;
}

export class Snapshotting {
  readonly #logRetention: LogRetention;
  readonly #offers: OfferBackoff;
  readonly #foundAtStart: Snapshot | undefined;
  /** What the snapshot that is being made will contain. */
  #pinnedIndex: LogIndex | undefined;
  /** Peers hold the log: not worth another look before so much is applied. */
  #nextCheckAt: LogIndex = 0n;
  #requested: LogIndex | undefined;
  #making: Promise<void> | undefined;
  /** Asked for by hand, not begun: calls that come meanwhile get the same. */
  #taking: Promise<Snapshot> | undefined;
  #notBeforeMs = Number.NEGATIVE_INFINITY;
  #pausedUntilMs = Number.NEGATIVE_INFINITY;
  #compacting: Promise<void> | undefined;
  #operation: Operation | undefined;
  #halted = false;
  #isSpaceShort = false;
  #isLogNearLimit = false;
  /** Entries that stay while the log is compacted for its size; undefined: as many as usual. */
  #tailEntries: number | undefined;
  /** What the core knows to be applied: never beyond the commit index that the log was told. */
  #applied: LogIndex;

  constructor(
    private readonly context: Pick<NodeContext, "clock" | "logger" | "metrics" | "fail">,
    private readonly parts: SnapshottingParts,
  ) {
    const { progress, isActive, compaction, applied } = parts;
    this.#applied = applied;
    const { keepEntries, maxHeldEntries = DEFAULT_MAX_RETAINED_ENTRIES } = compaction;
    const { maxRetainedEntries = maxHeldEntries } = compaction;
    this.#logRetention = new LogRetention({ progress, isActive, keepEntries, maxRetainedEntries });
    this.#offers = new OfferBackoff(context.clock);
    this.#foundAtStart = parts.snapshots.latest();
  }

  /** The snapshot that is being written. */
  get operation(): Operation | undefined {
    return this.#operation;
  }

  /**
   * What the core gets that has to bring up peer `to`: the newest one, if that will do. If not, one is made, and the core
   * asks again; as it does when the peer was offered one a moment ago.
   * @throws StorageError `snapshotTemporarilyUnavailable`
   */
  provide(requestIndex: LogIndex, to: NodeId): Snapshot {
    const { log, snapshots } = this.parts;
    const latest = snapshots.latest();
    const firstIndex = log.storage.firstIndex();
    this.#logRetention.begin(to);
    if (
      latest === undefined ||
      !canRestorePeer(to, latest, { requestIndex, firstIndex }) ||
      this.#mayPredateRewrite(latest)
    )
      this.#request(requestIndex, to);
    else if (this.#offers.tryOffer(to)) return latest;
    throw new StorageError("snapshotTemporarilyUnavailable");
  }

  /**
   * The membership of a stopped node may have been rewritten by hand. No entry says so: a peer that got an earlier snapshot would
   * keep the old members and addresses.
   */
  #mayPredateRewrite(snapshot: Snapshot): boolean {
    if (this.#foundAtStart === undefined) return false;
    const { snapshotId, membership } = descriptorOf(snapshot);
    if (membership === undefined || snapshotId !== descriptorOf(this.#foundAtStart).snapshotId) return false;
    return !equals(
      MembershipRecordSchema,
      toRecord(fromRecord(membership)),
      toRecord(this.parts.membership()),
    );
  }

  /** The core asks again, so that a wish may be forgotten. */
  #request(index: LogIndex, to: NodeId): void {
    this.context.logger.debug({ index, to }, "a peer needs a snapshot");
    // The one that is being made will do, mostly; if not, it is asked for again.
    if (this.#making !== undefined) return;
    this.#requested = maxOf(this.#requested ?? 0n, index);
    this.#maybeMake();
  }

  /**
   * Makes one of everything that is applied when this is called, at least; after the one that is being made, whose state
   * may be older.
   * @throws what the state machine or the disk throws; nothing else is touched by that
   */
  take(): Promise<Snapshot> {
    this.#taking ??= this.#takeNext();
    return this.#taking;
  }

  /**
   * Compacts the log up to `upTo`, or as far as it may be compacted: what lies beyond is needed to bring a lost state back.
   * Resolves when the disk has it.
   */
  async compact(upTo: LogIndex | undefined): Promise<void> {
    while (this.#compacting !== undefined) await this.#compacting;
    if (this.#halted) throw halted();
    const most = minOf(this.#compactableIndex(), this.#applied);
    const index = upTo === undefined ? most : minOf(upTo, most);
    if (index >= this.parts.log.storage.firstIndex()) await this.#cut(index);
  }

  /** The state machine moved on. */
  progressed(index: LogIndex): void {
    this.#applied = index;
    this.#maybeMake();
    this.#maybeCompact();
  }

  /**
   * A large log, or one for which space is short, is compacted whatever its length, and the tail for slow peers is halved at each
   * check.
   */
  spaceChecked(state: SpaceState, { isLogLarge = false, isLogNearLimit = false }: LogSize = {}): void {
    this.#isSpaceShort = state !== "ok";
    this.#isLogNearLimit = isLogNearLimit;
    if (!this.#isSpaceShort && !isLogLarge) {
      this.#tailEntries = undefined;
      return;
    }
    const { compaction, log } = this.parts;
    // A log that was just replaced by a snapshot begins behind what is applied.
    const length = Math.max(0, Number(this.#applied - log.storage.firstIndex()) + 1);
    this.#tailEntries = Math.floor(Math.min(this.#tailEntries ?? compaction.keepEntries, length) / 2);
    this.#maybeCompact();
  }

  /** Begins nothing more; resolves when nothing is under way. A snapshot that is being written is given up. */
  async halt(): Promise<void> {
    this.#halted = true;
    await Promise.all([this.#making, this.#compacting]);
  }

  #maybeMake(): void {
    const { clock } = this.context;
    if (this.#requested === undefined || this.#making !== undefined || this.#halted) return;
    if (this.parts.stateMachine.appliedIndex < this.#requested || clock.nowMs() < this.#notBeforeMs) return;
    this.#requested = undefined;
    const startedMs = clock.nowMs();
    this.#begin().catch((error: unknown) => {
      if (this.#halted) return;
      const nowMs = clock.nowMs();
      const pauseMs = Math.min((nowMs - startedMs) * PAUSE_PER_WORK, MAX_RETRY_MS);
      this.#notBeforeMs = nowMs + Math.max(pauseMs, RETRY_MS);
      this.context.logger.error(
        { error },
        "a snapshot could not be created; it is tried again when a follower needs one",
      );
    });
  }

  async #takeNext(): Promise<Snapshot> {
    do await this.#making;
    while (this.#making !== undefined);
    this.#taking = undefined;
    if (this.#halted) throw halted();
    return this.#begin();
  }

  #begin(): Promise<Snapshot> {
    const made = this.#make();
    this.#making = made.then(
      () => {
        this.#making = undefined;
        this.#maybeCompact();
      },
      () => {
        this.#making = undefined;
        if (!this.#halted) this.context.metrics.count("snapshotFailures");
      },
    );
    return made;
  }

  async #make(): Promise<Snapshot> {
    const { snapshots, created } = this.parts;
    const { metrics, clock } = this.context;
    const startedMs = clock.nowMs();
    const { pinned, metadata, membership } = await this.#pin();
    this.#pinnedIndex = metadata.index;
    let isWriting = true;
    const progressed = (): void => {
      if (isWriting) this.#operation = { hangsAs: "snapshotHangs", progressMs: clock.nowMs(), isBulk: true };
    };
    progressed();
    try {
      const snapshot = await snapshots.create(metadata, toRecord(membership), (sink) =>
        pinned.write((chunk) => {
          progressed();
          return this.#halted ? Promise.reject(halted()) : sink(chunk);
        }),
      );
      metrics.count("snapshotsCreated");
      created(snapshot);
      return snapshot;
    } finally {
      isWriting = false;
      this.#operation = undefined;
      pinned.release();
      this.#pinnedIndex = undefined;
      this.#pausedUntilMs = clock.nowMs() + (clock.nowMs() - startedMs) * PAUSE_PER_WORK;
    }
  }

  /** State, index, term and membership of one and the same moment: between two calls of the state machine. */
  #pin(): Promise<PinnedState> {
    const { applier, stateMachine, log, membership } = this.parts;
    return new Promise((resolve, reject) => {
      applier.between(
        async () => {
          let pinned: StateMachineSnapshot | undefined;
          try {
            const current = membership();
            pinned = await stateMachine.snapshot();
            const index = pinned.appliedIndex;
            const metadata = create(SnapshotMetadataSchema, {
              confState: confStateOf(current),
              index,
              term: log.storage.term(index),
            });
            resolve({ pinned, metadata, membership: current });
          } catch (error) {
            // A log that a newer snapshot has replaced does not know the term any more.
            pinned?.release();
            reject(toError(error));
          }
        },
        () => reject(halted()),
      );
    });
  }

  #maybeCompact(): void {
    const { log, compaction } = this.parts;
    if (this.#compacting !== undefined || this.#halted) return;
    const firstIndex = log.storage.firstIndex();
    const keepEntries = this.#tailEntries ?? compaction.keepEntries;
    const isLong = this.#applied - firstIndex > BigInt(compaction.afterEntries);
    if (!isLong && this.#tailEntries === undefined) return;
    const upTo = minOf(this.#compactableIndex(), this.#applied) - BigInt(keepEntries);
    if (upTo < firstIndex) {
      this.#maybeMakeOwn();
      return;
    }
    const held = this.#isSpaceShort || this.#isLogNearLimit ? upTo : this.#retainedTo(upTo, firstIndex);
    if (held >= firstIndex) void this.#cut(held);
  }

  /** How much of it may be compacted, with regard to peers that are being brought up. */
  #retainedTo(upTo: LogIndex, firstIndex: LogIndex): LogIndex {
    if (this.#applied < this.#nextCheckAt) return 0n;
    const { snapshots, compaction } = this.parts;
    const limit = this.#logRetention.limit({
      firstIndex,
      applied: this.#applied,
      snapshotIndex: snapshots.latest()?.metadata?.index ?? 0n,
      pinnedIndex: this.#pinnedIndex,
    });
    if (limit === undefined || limit >= upTo) return upTo;
    this.#nextCheckAt =
      this.#applied + BigInt(Math.ceil((compaction.afterEntries - compaction.keepEntries) / 8));
    return limit;
  }

  #cut(upTo: LogIndex): Promise<void> {
    const { log, snapshots } = this.parts;
    const compact = async (): Promise<void> => {
      await log.compact(upTo);
      // The peer that has asked for the one that is being finished is about to open it, however old it is by now.
      if (this.#making === undefined) await snapshots.removeBefore?.(log.storage.firstIndex() - 1n);
    };
    this.context.metrics.count("compactions");
    this.#compacting = compact().then(
      () => {
        this.#compacting = undefined;
      },
      (error: unknown) => {
        this.#compacting = undefined;
        this.context.fail(error);
      },
    );
    return this.#compacting;
  }

  get #compactsBehindSnapshots(): boolean {
    const { compaction, stateMachine } = this.parts;
    // Short of space, the log is compacted up to what the state holds durably; one in memory holds nothing.
    return compaction.snapshots === "always" && (!this.#isSpaceShort || stateMachine.inMemory === true);
  }

  /** Up to here the state can be had without the log. */
  #compactableIndex(): LogIndex {
    const { snapshots, stateMachine } = this.parts;
    if (!this.#compactsBehindSnapshots) return stateMachine.durableIndex;
    return snapshots.latest()?.metadata?.index ?? 0n;
  }

  /** It is time to compact the log, and there is no snapshot yet up to which it could be compacted. */
  #maybeMakeOwn(): void {
    if (!this.#compactsBehindSnapshots || this.#making !== undefined) return;
    if (this.context.clock.nowMs() < this.#pausedUntilMs) return;
    this.#requested = maxOf(this.#requested ?? 0n, this.#applied);
    this.#maybeMake();
  }
}

function halted(): Error {
  return new Error("the node stopped");
}
