// What the runtime needs from the world, and what the world may ask of the runtime. Types only: the disk, the
// network and the clock stand behind these, real in production and simulated in tests.

import type { Storage } from "../core/log/storage.js";
import type { LogIndex, NodeId, Term } from "../core/types.js";
import type { Entry, HardState, Message, Snapshot, SnapshotMetadata } from "../gen/eraftpb_pb.js";
import type { MembershipRecord, SnapshotDescriptor } from "../gen/records_pb.js";

/**
 * Structured logs; `pino` fits as it is. Fields may hold bigints, and an Error under `error`. What a logger throws harms nothing: the
 * line is given once more with plain JSON as its fields, and then lost.
 */
export interface Logger {
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
}

/** Undoes what it was returned for. Calling it twice is harmless. */
export type Cancel = () => void;

/** Tells that a call was given up. Says what an AbortSignal says, at a fraction of its price. */
export interface CallEnding {
  readonly hasEnded: boolean;
  /** Calls `listener` once, when it ends; never when it has ended already. */
  onEnd(listener: () => void): Cancel;
}

/** What the context of a handler may offer beside connect-es's own parts, so that a small call need not pay for those. */
export interface LazyCallContext {
  readonly ending: CallEnding;
  hasRequestHeader(name: string): boolean;
}

/** The only source of time in the runtime. */
export interface Clock {
  /** Milliseconds of a clock that never goes back; the origin means nothing. */
  nowMs(): number;
  after(delayMs: number, run: () => void): Cancel;
  every(periodMs: number, run: () => void): Cancel;
  /** Runs once the events that are waiting now have been handled: `setImmediate`. */
  soon(run: () => void): void;
}

/** What one Ready asks to be made durable, as one atomic write: snapshot first, then entries, then hard state. */
export interface LogWrite {
  readonly snapshot: Snapshot | undefined;
  readonly entries: readonly Entry[];
  readonly hardState: HardState | undefined;
  /** False: may be written whenever something else is. */
  readonly mustSync: boolean;
}

/**
 * - `ok`: there is room for everything.
 * - `full`: new commands are refused. What makes room, what changes the membership, and what a leader sends still
 *   goes, out of a reserve.
 * - `exhausted`: the reserve is used up too: entries that a leader sends count as lost on their way.
 */
export type SpaceState = "ok" | "full" | "exhausted";

/** Keeps an eye on the room that is left for the log, so that the disk is never really full. */
export interface SpaceWatch {
  readonly state: SpaceState;
  /** The log takes up so much of the room that it should be compacted, whatever its length, before `state` changes. Absent: never. */
  readonly isLogLarge?: boolean | undefined;
  /**
   * A large log is about to have new commands refused: it should be compacted even where a peer that is catching up needs it.
   * Absent: never.
   */
  readonly isLogNearLimit?: boolean | undefined;
  /** What `state` follows from, for the node's log: sizes and limits by name. Absent: it only names the state. */
  readonly figures?: Readonly<Record<string, number | undefined>> | undefined;
  /** Calls `listener` when either has changed, and after every further look while there is something to be done. */
  watch(listener: (state: SpaceState) => void): Cancel;
}

/** The Raft log and everything else that a node must not forget. */
export interface DurableLog {
  /** Absent: there is always room. */
  readonly space?: SpaceWatch | undefined;
  /** What the core reads. Serves a write from the moment `append` was called, durable or not. */
  readonly storage: Storage;
  /** The membership that was saved last, with the index as of which it holds. */
  readonly membership: MembershipRecord;
  /** The snapshot that last replaced the log. It shows whether a group started from an initial state. */
  readonly installedSnapshot?: Snapshot | undefined;

  /**
   * Takes a write in, in call order. Resolves when it, and every write before it, is on disk. Writes that arrive
   * while the disk is busy share the next fsync. Rejects for good after the first failure: the node must stop.
   */
  append(write: LogWrite): Promise<void>;

  /** Resolves when the membership is on disk. Must be awaited before the entry that caused it counts as applied. */
  saveMembership(record: MembershipRecord): Promise<void>;

  /** Forgets entries up to and including `index`, which the state machine must hold durably; keeps its term. */
  compact(index: LogIndex): Promise<void>;

  /**
   * Gives what is free in its file back to the file system. Resolves with whether that was done: it may be impossible
   * for now. Absent: there is no such file.
   */
  compactFile?(): Promise<boolean>;

  /** Of its file. Never waits. */
  stats?(): { readonly fileBytes: number; readonly freeBytes: number };

  /** @deprecated A node makes the snapshots that its peers need without asking its log. */
  onSnapshotWanted?: (index: LogIndex, to: NodeId) => void;

  /** Waits for what was appended, then lets go of the files. */
  close(): Promise<void>;
}

/** Where the bytes of a snapshot go, in order. Resolves when it can take more. */
export type SnapshotSink = (chunk: Uint8Array) => Promise<void>;

/** Bodies of snapshots, as files with a checksum. A name stands for a complete and durable file, always. */
export interface SnapshotStore {
  /**
   * The newest complete snapshot; its `data` is an encoded SnapshotDescriptor. Undefined once a reader has found that its
   * body cannot be read: peers are sent what this names, and a node makes a new one when there is none.
   */
  latest(): Snapshot | undefined;

  /**
   * Writes a new body through `write`, makes it durable, and returns the snapshot that describes it. Older
   * bodies are removed when no reader holds them.
   */
  create(
    metadata: SnapshotMetadata,
    membership: MembershipRecord,
    write: (sink: SnapshotSink) => Promise<void>,
  ): Promise<Snapshot>;

  /** Opens a complete body. @throws SnapshotNotFound when it was replaced meanwhile. */
  openRead(snapshotId: string): Promise<SnapshotReader>;

  /**
   * Begins or resumes receiving a body. A sender waits for this no longer than `snapshotStallMs`, and then asks again: what was
   * found out about a large part by reading it must be remembered.
   */
  receive(descriptor: SnapshotDescriptor): Promise<SnapshotReceiver>;

  /** Makes a received body the latest snapshot; called when the core has accepted it. Removes older ones. */
  install(snapshot: Snapshot): Promise<void>;

  /**
   * The core has not accepted this one, whose body was received in full: it will not be installed unless it is received again,
   * and may be removed. Absent: the store finds out by itself what is not needed any more.
   */
  release?(snapshotId: string): void;

  /**
   * The log begins behind `index`, and the state holds durably what came before: a snapshot of an earlier state is of no use any
   * more, and is removed when no reader holds it. Absent: it stays until there is another.
   */
  removeBefore?(index: LogIndex): Promise<void>;
}

export interface SnapshotReader {
  readonly sizeBytes: number;
  /**
   * Up to `maxBytes` from `offset`; empty at the end. A caller that needs them only until the next call gives memory for them,
   * which may be used: new memory for each piece of a large body is garbage that V8 collects late.
   */
  read(offset: number, maxBytes: number, memory?: Uint8Array): Promise<Uint8Array>;
  close(): Promise<void>;
}

export interface SnapshotReceiver {
  /** What is already on disk from an earlier attempt: the offset to go on from. */
  readonly receivedBytes: number;
  /** @throws if `offset` is not `receivedBytes` or the announced size would be exceeded. */
  write(offset: number, data: Uint8Array): Promise<void>;
  /** Checks size and checksum and makes the body durable. @throws, and forgets the body, when they differ or its flush fails. */
  finish(): Promise<void>;
  /** Keeps what was received for a later attempt. */
  suspend(): Promise<void>;
}

/** One committed command. */
export interface Command {
  readonly index: LogIndex;
  readonly term: Term;
  /** Shared with the log, which sends it to followers: never change it, and copy what you keep. */
  readonly data: Uint8Array;
}

/**
 * What the log is for. Calls never overlap, with two exceptions: `snapshot().write` may run beside `apply`, and `query` and the reads of
 * the program come whenever `apply` or `restore` awaits something. So let the state change at once, after the last `await`, or have
 * reads wait until it is whole.
 * It keeps its own applied index together with its state, so that a restart goes on from where the state is.
 */
export interface StateMachine {
  /** The last index that the state contains. 0 when blank. */
  readonly appliedIndex: LogIndex;
  /** The last index that the state would still contain after a crash. The log is kept beyond it. */
  readonly durableIndex: LogIndex;

  /**
   * Applies commands in order and moves to `appliedIndex`, which is at least the last command's index (entries
   * without a command move it too). Returns one result per command: what its proposer gets, not to be changed any more.
   * It must be deterministic, and a throw stops the node: a command that makes no sense returns a result that says so.
   *
   * While it computes, nothing else goes on in this process: heartbeats wait too, and after an election timeout of silence the
   * others elect another leader. A command should take a millisecond or less, and never more than a tick. Work that takes longer
   * belongs in a worker thread that `apply` awaits. Where commands are slow, calls bring few of them, so that others have their
   * turn in between, and what would be applied after its deadline is refused (`inboxFull`).
   */
  apply(
    commands: readonly Command[],
    appliedIndex: LogIndex,
  ): readonly Uint8Array[] | Promise<readonly Uint8Array[]>;

  /**
   * Answers a question about the state as it is now, and changes nothing. What `RaftClientService.Read` calls; a state machine
   * without it can only be written to there. A throw is answered to the caller.
   */
  query?(query: Uint8Array): Uint8Array | Promise<Uint8Array>;

  /** Pins the state as it is now. */
  snapshot(): Promise<StateMachineSnapshot>;

  /**
   * Replaces the state by a snapshot's body. After a crash half way, it is called again with the same body. Reading on throws when the
   * node stops: pass that on, and the next start is as after a crash.
   */
  restore(appliedIndex: LogIndex, body: AsyncIterable<Uint8Array>): Promise<void>;

  /**
   * Forgets the state and gives its room on the disk back. Called at a start only, when the log goes on behind the state, and a
   * snapshot is restored next. Absent: the disk must have room for the old state and the new one.
   */
  clear?(): Promise<void>;

  /**
   * True: `restore` is done with a chunk when it asks for the next one, so that all can be read into the same buffer. For
   * large states: V8 collects the memory of used chunks late, tens of megabytes of it. Default false.
   */
  readonly reuseRestoreBuffer?: boolean | undefined;
  /** @deprecated the old name of `reuseRestoreBuffer` */
  readonly restoreKeepsNoChunks?: boolean | undefined;

  /**
   * For commands that change over releases: a group is upgraded node by node, and a member that does not know a command
   * would go another way than the others. Absent: whatever is proposed, all members can read.
   */
  readonly commandFormats?: CommandFormats | undefined;

  /**
   * Of a state that was restored from a backup: a number that says with what it began. Members that name different ones have different
   * data, and never agree again. 0n, or absent: nothing is known.
   */
  readonly origin?: bigint | undefined;

  /**
   * False: no client is told of what is applied on this node, as by a watch, so that a follower without calls need not hear of a
   * commit at once; see `RaftNodeOptions.isAwaited`. Default true.
   */
  readonly isWatched?: boolean | undefined;

  /**
   * True: nothing of the state outlives the process. The log is then compacted only up to snapshots, which are made when it is time
   * to (`compaction.snapshots` is `always`). Default false.
   */
  readonly inMemory?: boolean | undefined;

  /**
   * Gives what is free in its files back to the file system, if that is worth it. Called beside the others, when an operator asks
   * for it, and now and then while space is short. Absent: there is nothing to give back.
   */
  compactFile?(): Promise<void>;

  /** Makes everything applied durable and lets go of the files. */
  close(): Promise<void>;
}

/** Numbers from 1 on; a node that reads one reads all that are lower. */
export interface CommandFormats {
  /** That this program reads. */
  readonly newest: number;
  /** That may be proposed, as the state says. It depends on the log alone, and never goes down. */
  readonly allowed: number;
  /** The command that raises `allowed`. The leader proposes it when all members can read that format. */
  allow(format: number): Uint8Array;
}

export interface StateMachineSnapshot {
  readonly appliedIndex: LogIndex;
  /** Writes the pinned state; commands applied meanwhile are not in it. */
  write(sink: SnapshotSink): Promise<void>;
  release(): void;
}

/** Sends messages to peers. Best effort: Raft repeats what matters. */
export interface PeerTransport {
  /** A larger command would reach no peer, and hold up all behind it. Absent: any does. */
  readonly maxCommandBytes?: number | undefined;
  /**
   * What keeps a text from being the address of a member, as words that begin with the text; undefined: nothing. Members are let in
   * only at addresses that pass. Absent: all do.
   */
  addressProblem?(address: string): string | undefined;
  /**
   * Whether the peer's process has evidently ended: it has no connection to this one, and refuses new ones. Silence is no such
   * evidence. A transport that implements this calls `PeerInbox.reportDown`. Absent: elections always wait for the timeout.
   */
  isDown?(id: NodeId): boolean;
  /** Queues messages by their `to`. Never waits, never throws; what does not fit is dropped and reported. */
  send(messages: readonly Message[]): void;
  /** Where each member is reached. Takes effect at once; peers that are gone are disconnected. */
  setMembers(addresses: ReadonlyMap<NodeId, string>): void;
  close(): Promise<void>;
}

/**
 * Whether the processes of other members live, known without a message of this group: a group may sleep while they do. Listeners
 * are told of one process at a time, and never within `watch` or `isAlive`.
 */
export interface PeerLiveness {
  /** Messages got through in both directions within the last election timeout. False too while nothing is known of it. */
  isAlive(id: NodeId): boolean;
  /** Tells of every change. A process that has restarted, however fast, is told to be lost, and then to live. */
  watch(listener: (id: NodeId, isAlive: boolean) => void): Cancel;
}

/** What the transport asks of the runtime. */
export interface PeerInbox {
  readonly id: NodeId;
  /**
   * Whether a message from this node is welcome: every node's, but for those that are known to have been removed. A node that was
   * away may be led by one that joined meanwhile, and must listen to it to learn so.
   */
  admits(from: NodeId): boolean;
  /** True: no message is accepted any more, because this node has stopped or failed. */
  readonly isClosed?: boolean | undefined;
  /** Whether it is turned away because it was removed, and is to be told so. Absent: that is not known. */
  hasRemoved?(id: NodeId): boolean;
  /**
   * Takes messages in, all or none.
   * @throws RaftNodeError `inboxFull` when there is no room, `nodeStopped` after a stop.
   */
  step(messages: readonly Message[]): void;
  /** A message to this peer could not be delivered. */
  reportUnreachable(id: NodeId): void;
  /** `PeerTransport.isDown` has become true for this peer. */
  reportDown?(id: NodeId): void;
  /** The snapshot announced by a MsgSnapshot was delivered, or not. */
  reportSnapshot(id: NodeId, delivered: boolean): void;
  /** A member has answered that this node was removed. Absent: it is ignored. */
  reportRemoved?(): void;
}

export type { Entry, HardState, MembershipRecord, Message, Snapshot, SnapshotDescriptor, SnapshotMetadata };
