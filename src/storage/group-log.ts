// The durable log of one group: what the core reads (`storage`), and the writes that a node must not forget. The file they
// go to is shared with the other groups of the process.

import { equals, fromBinary, toBinary } from "@bufbuild/protobuf";
import { InvariantViolation, StorageError } from "../core/errors.js";
import type { InitialState, Storage } from "../core/log/storage.js";
import {
  canRestorePeer,
  copyConfState,
  newConfState,
  newHardState,
  snapshotPosition,
} from "../core/messages.js";
import { type GroupId, type LogIndex, maxOf, type NodeId } from "../core/types.js";
import {
  type ConfState,
  type Entry,
  type HardState,
  type Snapshot,
  SnapshotSchema,
} from "../gen/eraftpb_pb.js";
import {
  type MembershipRecord,
  MembershipRecordSchema,
  SnapshotDescriptorSchema,
} from "../gen/records_pb.js";
import type { DurableLog, LogWrite, SnapshotStore, SpaceWatch } from "../node/ports.js";
import { toError } from "../util/thrown.js";
import type { LogChange } from "./log/batch-plan.js";
import type { GroupWriter } from "./log/group-writer.js";
import type { LoadedLog } from "./log/loading/loaded-log.js";
import type { LogFile, LogFileStats } from "./log/log-file.js";
import { LogView } from "./log/log-view.js";
import { firstGroupRun, LONG_READ_ENTRIES, readLongRun, sharedRun } from "./log/long-read.js";
import type { LogIdentity } from "./log/records/record-values.js";
import { StorageFault } from "./storage-fault.js";

export interface GroupLogOptions {
  /** Where the bodies of the group's snapshots are. */
  readonly snapshots: SnapshotStore;
  /** The membership that the group is bootstrapped with. Ignored unless its log is blank. */
  readonly bootstrap?: MembershipRecord | undefined;
  /** Called once, when a write was invalid: the log accepts no more writes then. */
  readonly onFatal?: ((error: Error) => void) | undefined;
}

/** A look at a log for operators; costs no disk access. All but the first two are of the file, which groups share. */
export interface GroupLogStats extends LogFileStats {
  readonly entries: number;
  /** Record bytes of the entries held in memory. */
  readonly cachedBytes: number;
}

export class GroupLog implements DurableLog {
  readonly storage: Storage;
  /** For those who drive a RawNode by hand: the core asked for a snapshot that is not there. */
  onSnapshotWanted: (index: LogIndex, to: NodeId) => void = () => {};

  readonly #file: LogFile;
  readonly #writer: GroupWriter;
  readonly #options: GroupLogOptions;
  readonly #onClosed: (left: LoadedLog | StorageFault) => void;
  readonly #view: LogView;
  readonly #snapshotAtOpen: Snapshot | undefined;
  #hardState: HardState;
  #membership: MembershipRecord;
  #snapshot: Snapshot | undefined;
  #failure: Error | undefined;
  #closing: Promise<void> | undefined;

  /**
   * @param loaded what is on disk of the group
   * @param onClosed told how the log was left, as if it had just been loaded, or why it cannot be opened again
   */
  constructor(
    file: LogFile,
    writer: GroupWriter,
    loaded: LoadedLog,
    options: GroupLogOptions,
    onClosed: (left: LoadedLog | StorageFault) => void,
  ) {
    this.#file = file;
    this.#writer = writer;
    this.#options = options;
    this.#onClosed = onClosed;
    this.#hardState = loaded.hardState;
    this.#membership = loaded.membership;
    this.#snapshot = loaded.snapshot;
    // JavaScript callers that never ask for a snapshot may give no store.
    this.#snapshotAtOpen = options.snapshots?.latest();
    this.#view = new LogView(
      loaded.extent.boundary,
      loaded.extent.last,
      loaded.terms,
      (low, high, maxBytes) => this.#readFromDisk(low, high, maxBytes),
      file.cache,
    );
    writer.onDurable = (index) => this.#view.markDurable(index);
    this.storage = {
      initialState: () => this.#initialState(),
      entries: (low, high, maxBytes, { purpose }) => {
        const entries = this.#view.entries(low, high, maxBytes);
        if (purpose === "ready") this.#view.markApplied(low + BigInt(entries.length) - 1n);
        return entries;
      },
      term: (index) => this.#view.term(index),
      firstIndex: () => this.#view.firstIndex,
      lastIndex: () => this.#view.lastIndex,
      snapshot: (requestIndex, to) => this.#snapshotFor(requestIndex, to),
    };
    this.#reportOpen();
  }

  /** Not logged for each of a thousand groups. */
  #reportOpen(): void {
    const { logger } = this.#file.options;
    const { groupId, storage } = this;
    const { term, commit } = this.#hardState;
    const { file } = this.#file.environment;
    const fields = { file, firstIndex: storage.firstIndex(), lastIndex: storage.lastIndex(), term, commit };
    if (groupId === 0n) logger?.info(fields, "the log is open");
    else logger?.debug({ ...fields, group: groupId }, "the log is open");
  }

  get groupId(): GroupId {
    return this.#writer.groupId;
  }

  get identity(): LogIdentity {
    return this.#file.identity;
  }

  /** Of the file: all groups share its room. */
  get space(): SpaceWatch {
    return this.#file.guard;
  }

  get membership(): MembershipRecord {
    return this.#membership;
  }

  /** No members are known: the node waits until it is added to a group and sends it a snapshot. */
  get isBlank(): boolean {
    return (this.#membership.confState?.voters.length ?? 0) === 0;
  }

  /** The snapshot that the log was last replaced by, if it ever was. */
  get installedSnapshot(): Snapshot | undefined {
    return this.#snapshot;
  }

  stats(): GroupLogStats {
    return {
      ...this.#file.stats(),
      entries: Number(this.#view.lastIndex - this.#view.boundary.index),
      cachedBytes: this.#view.cachedBytes,
    };
  }

  /**
   * Gives what is free in the file back to the file system, now. Appends go on; they wait for a moment at the end.
   * Resolves with whether it was done: not while appends are faster than copying, without room for a copy, or where
   * a file in use cannot be replaced (Windows).
   * @throws StorageFault when the log turns out to be damaged; errors of the file system, with nothing changed
   */
  async compactFile(): Promise<boolean> {
    this.#requireOpen();
    return this.#file.compact();
  }

  append(write: LogWrite): Promise<void> {
    const closed = this.#whyClosed();
    if (closed !== undefined) return Promise.reject(closed);
    try {
      const lazily = this.#mayBeWrittenLater(write);
      const change = this.#applyToMemory(write);
      return lazily ? this.#writer.enqueueLazily(this.#hardState) : this.#writer.enqueue(change);
    } catch (error) {
      return Promise.reject(this.#fail(toError(error)));
    }
  }

  async saveMembership(record: MembershipRecord): Promise<void> {
    this.#requireOpen();
    this.#membership = copyMembership(record);
    return this.#writer.enqueue({ membership: this.#membership });
  }

  async compact(index: LogIndex): Promise<void> {
    this.#requireOpen();
    if (index < this.#view.firstIndex) return;
    if (index > this.#hardState.commit || index > this.#view.lastIndex) {
      throw new InvariantViolation(
        `cannot compact up to ${index}: committed up to ${this.#hardState.commit}, last entry ${this.#view.lastIndex}`,
      );
    }
    this.#view.compact(index);
    // The commit index on disk may be older; it must never lie before the log.
    await this.#writer.enqueue({ compaction: this.#view.boundary, hardState: this.#hardState });
    await this.#file.entriesWereDropped();
  }

  /** Waits for what was appended. The other groups go on. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    await this.#writer.flush();
    this.#writer.onDurable = undefined;
    this.#view.release();
    if (this.#failure !== undefined) {
      this.#onClosed(this.#invalidWrite(this.#failure));
      return;
    }
    this.#onClosed({
      extent: this.#writer.extent,
      terms: this.#view.terms,
      hardState: this.#hardState,
      membership: this.#membership,
      snapshot: this.#snapshot,
      garbage: this.#writer.garbage,
    });
  }

  #readFromDisk(low: LogIndex, high: LogIndex, maxBytes: number): Entry[] {
    const { environment } = this.#file;
    const source = high - low < LONG_READ_ENTRIES ? undefined : this.#longRun(low, high);
    const run = source === undefined ? [] : readLongRun(environment.file, source, low, maxBytes);
    const last = run.at(-1);
    // The same index and term: then all before it is the same as well (log matching property, §5.3 of the paper).
    if (last !== undefined && last.term === this.#view.term(last.index)) return run;
    return environment.readEntries(this.groupId, low, high, maxBytes);
  }

  #longRun(low: LogIndex, high: LogIndex): ReturnType<typeof sharedRun> {
    const { groupId } = this;
    return groupId === 0n
      ? firstGroupRun(low, high)
      : sharedRun(this.#file.loaded.shared, groupId, low, high);
  }

  /** Whether nothing is new but the commit index, whatever the caller says. */
  #mayBeWrittenLater({ mustSync, snapshot, entries, hardState }: LogWrite): boolean {
    if (mustSync || snapshot !== undefined || entries.length > 0 || hardState === undefined) return false;
    return hardState.term === this.#hardState.term && hardState.vote === this.#hardState.vote;
  }

  #applyToMemory(write: LogWrite): LogChange {
    let reset: LogChange["reset"];
    let membership: MembershipRecord | undefined;
    if (write.snapshot !== undefined) {
      const position = snapshotPosition(write.snapshot);
      if (position.index < this.#view.boundary.index || position.index === 0n) {
        throw new InvariantViolation(
          `a snapshot at ${position.index} cannot replace a log that begins after ${this.#view.boundary.index}`,
        );
      }
      reset = { position, snapshot: toBinary(SnapshotSchema, write.snapshot) };
      membership = membershipOf(write.snapshot, this.#membership);
      this.#view.reset(position.index, position.term);
      this.#snapshot = write.snapshot;
      this.#membership = membership;
    }
    const [first] = write.entries;
    if (first !== undefined && first.index <= this.#hardState.commit) {
      throw new InvariantViolation(`entry ${first.index} would replace a committed one`);
    }
    this.#view.append(write.entries);
    const hardState = this.#nextHardState(write);
    if (hardState !== undefined) this.#hardState = hardState;
    return { reset, entries: write.entries, hardState, membership };
  }

  /** An own copy, if there is one. A snapshot moves the commit index with it, whether or not the hard state says so. */
  #nextHardState(write: LogWrite): HardState | undefined {
    const before = this.#hardState;
    const { term, vote, commit } = write.hardState ?? before;
    if (term < before.term || commit < before.commit) {
      throw new InvariantViolation(
        `the hard state would go back from (term ${before.term}, commit ${before.commit}) to (${term}, ${commit})`,
      );
    }
    const reached = maxOf(commit, this.#view.boundary.index);
    if (reached > this.#view.lastIndex) {
      throw new InvariantViolation(`commit ${reached} lies behind the last entry ${this.#view.lastIndex}`);
    }
    if (write.hardState === undefined && reached === commit) return undefined;
    return newHardState(term, vote, reached);
  }

  #initialState(): InitialState {
    const { term, vote, commit } = this.#hardState;
    return {
      hardState: newHardState(term, vote, commit),
      confState: copyConfState(confStateOf(this.#membership)),
    };
  }

  #snapshotFor(requestIndex: LogIndex, to: NodeId): Snapshot {
    const latest = this.#options.snapshots.latest();
    const firstIndex = this.#view.boundary.index + 1n;
    const fits = latest !== undefined && canRestorePeer(to, latest, { requestIndex, firstIndex });
    if (fits && !this.#mayPredateRewrite(latest)) return latest;
    this.onSnapshotWanted(requestIndex, to);
    throw new StorageError("snapshotTemporarilyUnavailable");
  }

  /** The membership may have been rewritten while the log was closed. No entry says so: a peer would keep the snapshot's. */
  #mayPredateRewrite(snapshot: Snapshot): boolean {
    if (this.#snapshotAtOpen === undefined || !equals(SnapshotSchema, snapshot, this.#snapshotAtOpen))
      return false;
    return !equals(MembershipRecordSchema, membershipOf(snapshot, this.#membership), this.#membership);
  }

  #requireOpen(): void {
    const closed = this.#whyClosed();
    if (closed !== undefined) throw closed;
  }

  #whyClosed(): Error | undefined {
    const { writer } = this.#file;
    if (writer.failure !== undefined || this.#failure !== undefined) return writer.failure ?? this.#failure;
    return this.#closing === undefined ? this.#file.whyClosed() : this.#file.closedFault();
  }

  /** What could not be taken in has changed a part of what is in memory, and nothing on the disk. */
  #invalidWrite(cause: Error): StorageFault {
    return new StorageFault("closed", {
      file: this.#file.environment.file,
      problem: `the log of group ${this.groupId} has rejected an invalid write (${cause.message})`,
      remedy: "restart the process: the group continues from what is on the disk",
      cause,
    });
  }

  /** The other groups have no part in it. */
  #fail(error: Error): Error {
    this.#failure = error;
    this.#file.options.logger?.error(
      { error, group: this.groupId },
      "the log of a group has rejected an invalid write and is closed: restart the process",
    );
    this.#options.onFatal?.(error);
    return error;
  }
}

/** The membership that a snapshot brings: the ids are its metadata's, the addresses its descriptor's. */
function membershipOf(snapshot: Snapshot, before: MembershipRecord): MembershipRecord {
  const described = fromBinary(SnapshotDescriptorSchema, snapshot.data).membership;
  const { index } = snapshotPosition(snapshot);
  return {
    $typeName: "raftnode.records.v1.MembershipRecord",
    confState: snapshot.metadata?.confState ?? newConfState(),
    index: described?.index ?? index,
    addresses: described?.addresses ?? before.addresses,
    ...(described?.bootstrapId !== undefined && { bootstrapId: described.bootstrapId }),
  };
}

/** What callers keep must not be what is still to be written. */
function copyMembership(record: MembershipRecord): MembershipRecord {
  return {
    ...record,
    confState: copyConfState(confStateOf(record)),
    addresses: record.addresses.map((each) => ({ ...each })),
  };
}

function confStateOf(membership: MembershipRecord): ConfState {
  return membership.confState ?? newConfState();
}
