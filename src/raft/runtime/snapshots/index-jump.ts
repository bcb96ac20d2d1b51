// Moves a restored or recovered group beyond the indexes and terms of its lost writes. The tools only note that in the membership,
// because the members must agree on the numbers. Until the jump, a leader appends no command and confirms no read.
//
// A leader that has applied its whole log has itself elected again, in the term that its clock shows. It takes a snapshot, copies it
// under the index that follows from that term, and installs the copy as if it had received it. That clears the note. It then wins the
// next election, and sends the copy to the others. For Raft, the leader has only appended empty entries in its own term, so any leader
// may do it, and another one takes over if it dies. See docs/internals/decisions/0030.

import { create, toBinary } from "@bufbuild/protobuf";
import { type Message, MessageType, type Snapshot, SnapshotSchema } from "../../../gen/eraftpb_pb.js";
import { type SnapshotDescriptor, SnapshotDescriptorSchema } from "../../../gen/records/raft_pb.js";
import { crc32 } from "../../../util/checksum.js";
import { type Clock, wallClockMsOf } from "../../../util/clock.js";
import { TaskQueue } from "../../../util/task-queue.js";
import { InvariantViolation } from "../../core/errors.js";
import { snapshotPosition } from "../../core/messages.js";
import { indexAfterJump, mayJump } from "../../core/raft/election/jump.js";
import type { RawNode } from "../../core/raw-node.js";
import { type LogIndex, NO_NODE, type Term } from "../../core/types.js";
import type { Applier } from "../apply/applier.js";
import { confStateOf, toRecord } from "../membership/membership.js";
import type { Peers } from "../membership/peers.js";
import type { MessageHooks } from "../message-hooks.js";
import type { NodeContext } from "../node-context.js";
import type { HookedMachine } from "../ports/machine-hooks.js";
import type { SnapshotReader, SnapshotStore } from "../ports/snapshot-store.js";
import { cannotJump, clockProblem, FIXED_JUMP, msUntilTerm, termAt } from "./jump-clock.js";
import { chunksOf, descriptorOf, openBody, restoreFrom } from "./snapshot-bodies.js";
import type { Snapshotting } from "./snapshotting.js";

/** All groups of a process may jump at once, and each needs file descriptors and space for its snapshots. */
const MAX_CONCURRENT_COPIES = 16;

/** The groups of a process share a clock. */
const queues = new WeakMap<Clock, TaskQueue>();

export interface IndexJumpContext extends Pick<NodeContext, "clock" | "logger" | "wake"> {
  readonly node: RawNode;
  readonly peers: Pick<Peers, "membership">;
  readonly hasEnded: boolean;
}

export interface IndexJumpParts {
  readonly stateMachine: HookedMachine;
  readonly snapshots: SnapshotStore;
  readonly snapshotting: Pick<Snapshotting, "take">;
  readonly applier: Pick<Applier, "between" | "watchRestore">;
  readonly standing: { readonly isQuarantined: boolean };
  /** Stops the node, which then does not save its state. */
  readonly failState: (cause: unknown) => void;
}

/** A body that the store has received, and that is not installed yet. */
interface Copy {
  /** The index of the state in it. */
  readonly index: LogIndex;
  /** The only index that the body can be installed at. Undefined if it fits any. */
  readonly madeFor: LogIndex | undefined;
  readonly descriptor: SnapshotDescriptor;
}

export class IndexJump implements MessageHooks {
  #copying: Promise<void> | undefined;
  #copy: Copy | undefined;
  /** The term in which this node has given up its leadership to jump. */
  #jumpedInTerm: Term | undefined;
  /** The term that this node has taken from its clock. It stays good however long the election and the copy take. */
  #chosenTerm: Term | undefined;

  constructor(
    private readonly context: IndexJumpContext,
    private readonly parts: IndexJumpParts,
  ) {}

  get isPending(): boolean {
    return this.context.peers.membership.pendingJumps !== undefined;
  }

  /** A follower's read waits for the jump too. It is sent again in the next term. */
  accepts({ msgType }: Message): boolean {
    return msgType !== MessageType.MsgReadIndex || !this.isPending;
  }

  /** Called in every cycle. */
  review(): void {
    if (this.#copy !== undefined && !this.#isCurrent(this.#copy.index)) this.#discard(this.#copy);
    this.#campaignAfterJump();
    if (!this.isPending || !this.#mayJump || this.#copying !== undefined) return;
    const { node, clock } = this.context;
    const { term } = node.raft;
    const nowMs = wallClockMsOf(clock);
    if (term !== this.#chosenTerm && !this.#chooseTerm(nowMs)) return;
    if (this.#copy?.madeFor !== undefined && this.#copy.madeFor !== this.#target) this.#discard(this.#copy);
    if (this.#copy === undefined) this.#copying = this.#prepare();
    else if (msUntilTerm(term + 1n, nowMs) === 0) this.#jump(this.#copy);
  }

  /** Resolves when the snapshot store is no longer in use. The node must have ended. */
  async idle(): Promise<void> {
    await this.#copying;
  }

  /** A quarantined state must not replace that of the others. */
  get #mayJump(): boolean {
    return mayJump(this.context.node.raft) && !this.parts.standing.isQuarantined;
  }

  /** The index that this node would jump to in its current term. */
  get #target(): LogIndex {
    const { term, log } = this.context.node.raft;
    const { pendingJumps = 1 } = this.context.peers.membership;
    // Version 0.15.0 was told of this many other clusters, each of which has jumped further.
    return indexAfterJump(term, log.lastIndex() + BigInt(pendingJumps - 1) * FIXED_JUMP);
  }

  /** Returns whether this leader can jump in its current term. Otherwise it campaigns for a later one, or stops. */
  #chooseTerm(nowMs: number): boolean {
    const { node } = this.context;
    const { term } = node.raft;
    const problem = clockProblem({ index: 0n, term }, nowMs);
    if (problem !== undefined) {
      this.parts.failState(new InvariantViolation(problem));
      return false;
    }
    const isCurrent = term >= termAt(nowMs);
    this.#chosenTerm = isCurrent ? term : termAt(nowMs);
    if (!isCurrent) node.leadInTerm(this.#chosenTerm);
    return isCurrent;
  }

  /** Whether the state at `index` is still the latest. Later elections add only empty entries, so a long copy survives them. */
  #isCurrent(index: LogIndex): boolean {
    const { log } = this.context.node.raft;
    if (!this.isPending || this.context.hasEnded || index + 1n < log.firstIndex()) return false;
    const later = log.entriesFrom(index + 1n, Number.POSITIVE_INFINITY, {
      canAsync: false,
      purpose: "other",
    });
    return later.every(({ data }) => data.length === 0);
  }

  async #prepare(): Promise<void> {
    const { clock, node } = this.context;
    const index = node.raft.log.applied;
    const target = this.#target;
    const queue = queues.getOrInsertComputed(clock, () => new TaskQueue(MAX_CONCURRENT_COPIES));
    try {
      this.#copy = await queue.add(() => this.#copyState(index, target));
    } catch (error) {
      // A stop, or the snapshot of another leader, interrupts the work.
      if (this.#isCurrent(index)) this.parts.failState(cannotJump("asLeader", error));
    }
    this.#copying = undefined;
    this.context.wake();
  }

  /** Returns undefined if the state is no longer at `index`. */
  async #copyState(index: LogIndex, target: LogIndex): Promise<Copy | undefined> {
    const { stateMachine, snapshots, snapshotting } = this.parts;
    if (!this.#isCurrent(index)) return undefined;
    const snapshot = await snapshotting.take();
    if (snapshotPosition(snapshot).index !== index) return undefined;
    const body = await openBody(snapshot, snapshots);
    try {
      if (stateMachine.bodyAfterJump === undefined && !(await this.#rehearse(snapshot, target)))
        return undefined;
      const chunks = chunksOf(body, false);
      const isUnchanged = (stateMachine.bodyAfterJump?.(chunks, target) ?? chunks) === chunks;
      const descriptor = await this.#copyBody(snapshot, body, target);
      return { index, madeFor: isUnchanged ? undefined : target, descriptor };
    } finally {
      await body.close();
    }
  }

  /**
   * A jump cannot be undone, so a user's machine first shows that it restores a snapshot under the index of the jump, and goes on from
   * there. It then gets its state back, also after a failure. After a crash, the next start does that.
   * @returns false if the state has changed since the snapshot
   */
  #rehearse(snapshot: Snapshot, target: LogIndex): Promise<boolean> {
    const { stateMachine, snapshots, applier, failState } = this.parts;
    const { index } = snapshotPosition(snapshot);
    const restoreAt = async (at: LogIndex, appliedIndex: LogIndex): Promise<void> => {
      const moved = create(SnapshotSchema, { data: snapshot.data, metadata: { index: at } });
      await restoreFrom(moved, applier.watchRestore(await openBody(snapshot, snapshots)), stateMachine);
      if (appliedIndex > at) await stateMachine.apply([], appliedIndex);
    };
    const restore = async (): Promise<boolean> => {
      const { appliedIndex } = stateMachine;
      if (!this.#isCurrent(index)) return false;
      try {
        await restoreAt(target, target + 1n).finally(() => restoreAt(index, appliedIndex));
        return true;
      } catch (error) {
        // The state may be half restored, so nothing more may be applied.
        failState(cannotJump("asLeader", error));
        return false;
      }
    };
    return new Promise((resolve, reject) => {
      applier.between(
        () => restore().then(resolve, reject),
        () => resolve(false),
      );
    });
  }

  /** A snapshot that the store creates is the latest at once, and could be sent to a peer. One that it receives waits to be installed. */
  async #copyBody(snapshot: Snapshot, body: SnapshotReader, target: LogIndex): Promise<SnapshotDescriptor> {
    const snapshotId = `${descriptorOf(snapshot).snapshotId}-jump`;
    const descriptor = create(SnapshotDescriptorSchema, { snapshotId });
    for await (const chunk of this.#chunksAfterJump(body, target)) {
      descriptor.sizeBytes += BigInt(chunk.length);
      descriptor.crc32 = crc32(chunk, descriptor.crc32);
    }
    const receiver = await this.parts.snapshots.receive(descriptor);
    try {
      for await (const chunk of this.#chunksAfterJump(body, target))
        await receiver.write(receiver.receivedBytes, chunk);
    } catch (error) {
      await receiver.suspend();
      throw error;
    }
    await receiver.finish();
    return descriptor;
  }

  async *#chunksAfterJump(body: SnapshotReader, target: LogIndex): AsyncGenerator<Uint8Array> {
    const chunks = chunksOf(body, false);
    for await (const chunk of this.parts.stateMachine.bodyAfterJump?.(chunks, target) ?? chunks) {
      if (this.context.hasEnded) throw new Error("the node stopped");
      yield chunk;
    }
  }

  #jump(copy: Copy): void {
    const { node, peers, logger } = this.context;
    const { pendingJumps: _, ...members } = peers.membership;
    const { log, term } = node.raft;
    const from = log.lastIndex();
    const index = this.#target;
    const membership = toRecord({ ...members, index, jumpTerm: term });
    const data = toBinary(SnapshotDescriptorSchema, { ...copy.descriptor, membership });
    const metadata = { index, term, confState: confStateOf(members) };
    if (!node.restoreAsLeader(create(SnapshotSchema, { data, metadata }))) return;
    this.#copy = undefined;
    this.#jumpedInTerm = node.raft.term;
    logger.info({ from, index }, "the group skips the indexes that its lost writes may have had");
  }

  #discard({ descriptor }: Copy): void {
    this.#copy = undefined;
    this.parts.snapshots.release?.(descriptor.snapshotId);
  }

  /** Any other leader would have to jump again, and could not count on this node until then. */
  #campaignAfterJump(): void {
    if (this.#jumpedInTerm === undefined) return;
    const { node } = this.context;
    const { term, role } = node.raft;
    const isVacant = term === this.#jumpedInTerm && role.kind === "follower" && role.leader === NO_NODE;
    if (!isVacant || node.resumeLeadership().accepted) this.#jumpedInTerm = undefined;
  }
}
