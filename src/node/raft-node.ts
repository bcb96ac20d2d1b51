// A node of a Raft group, as an embedder uses it: propose commands, read linearizably, change the membership.

import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { withJson } from "../core/json-view.js";
import type { LogIndex, NodeId, Term } from "../core/types.js";
import { type ConfChangeV2, ConfChangeV2Schema, ConfStateSchema } from "../gen/eraftpb_pb.js";
import { isSameAddress } from "../util/same-address.js";
import { NodeRemoved, RaftNodeError } from "./errors.js";
import type { EventStream, EventStreamOptions } from "./event-stream.js";
import type { NodeEvents } from "./events.js";
import type { Impairment } from "./health/impairment.js";
import { systemClock } from "./loop/system-clock.js";
import { type InitialMember, initialize } from "./membership/initialize.js";
import { confStateOf, isLearner, isMember, type Membership, wasRemoved } from "./membership/membership.js";
import {
  type MembershipOptions,
  type MembershipStep,
  readNodeId,
  type WithGivenId,
} from "./membership/membership-change.js";
import { changeMembership, changeWhatIsMissing } from "./membership/membership-requests.js";
import { stepsTo, type TargetMember } from "./membership/membership-target.js";
import type { NodeMetricsView } from "./metrics.js";
import { type RaftNodeOptions, SILENT } from "./options.js";
import type { Cancel, Snapshot } from "./ports.js";
import type { CallOptions } from "./requests/calls.js";
import {
  type CompactedLog,
  type CompactLogOptions,
  compactLog,
  type OpenSnapshot,
  type OpenSnapshotOptions,
  openSnapshot,
  takeSnapshot,
} from "./requests/maintenance.js";
import type { ProposeOptions, ProposeResult } from "./requests/proposals.js";
import type { ReadIndexOptions } from "./requests/reads.js";
import { proposalDropped, stateLost } from "./requests/request-errors.js";
import { transferLeadership } from "./requests/transfer.js";
import { Runtime } from "./runtime.js";
import { safeLogger } from "./safe-logger.js";
import { recover } from "./snapshots/recovery.js";
import type { NodeStatus } from "./status.js";
import { drain, handOver, type StopOptions, stopInOrder } from "./stopping.js";

const MAX_NODE_ID = 2n ** 64n - 1n;
const RECOVERY_WARNING_MS = 30_000;

export class RaftNode implements AsyncDisposable {
  /** Resolves when `stop` has closed everything, whether or not all of it closed well. */
  readonly stopped: Promise<void>;
  /**
   * Resolves if the node breaks: a disk write failed, the state machine threw, an invariant was violated; `DataLossDetected`: the
   * data folder is not, or no longer, the one that the group counts on.
   */
  readonly fatal: Promise<Error>;
  readonly #runtime: Runtime;
  #resolveStopped: () => void = () => {};
  #stopping: Promise<void> | undefined;

  private constructor(runtime: Runtime) {
    this.#runtime = runtime;
    this.fatal = runtime.fatal;
    this.stopped = new Promise((resolve) => {
      this.#resolveStopped = resolve;
    });
  }

  /**
   * Brings state machine and log together and starts the node, which owns both from now on, and the transport. When
   * this rejects, they are still open and the caller's.
   * @throws RaftNodeError `invalidArgument` naming the option.
   * @throws NodeRemoved when this node was removed from its group before it stopped.
   * @throws InvariantViolation when log, state and snapshots do not fit together.
   */
  static async start(options: RaftNodeOptions): Promise<RaftNode> {
    if (options.id <= 0n || options.id > MAX_NODE_ID) {
      throw new RaftNodeError("invalidArgument", `id must lie in [1, ${MAX_NODE_ID}], is ${options.id}`);
    }
    const { id, log, snapshots, stateMachine, clock = systemClock } = options;
    const logger = safeLogger(options.logger ?? SILENT);
    const stopWarning = clock.every(RECOVERY_WARNING_MS, () =>
      logger.warn({}, "the node has not started yet: the state machine is still restoring its state"),
    );
    const membership = await recover({ id, log, snapshots, stateMachine, logger }).finally(stopWarning);
    if (wasRemoved(membership, options.id)) throw new NodeRemoved(options.id, membership.index);
    const runtime = new Runtime(options, membership);
    runtime.begin();
    return new RaftNode(runtime);
  }

  get id(): NodeId {
    return this.#runtime.options.id;
  }

  get clusterId(): string {
    return this.#runtime.options.clusterId;
  }

  get isLeader(): boolean {
    return this.#runtime.isLeader;
  }

  /** As this node sees it. */
  get term(): Term {
    return this.#runtime.term;
  }

  /** The term that this node would still know after a crash. Whatever it promised, it promised in this one or before. */
  get durableTerm(): Term {
    return this.#runtime.durableTerm;
  }

  /** What calls are answered with since the node has failed or stopped; undefined: it has not. */
  get failure(): RaftNodeError | undefined {
    return this.#runtime.failure;
  }

  /** Why this node cannot serve although it runs. Undefined if it can. */
  get impairment(): Impairment | undefined {
    return this.#runtime.impairment;
  }

  /** The state was lost before this start, and no snapshot from the leader has replaced it yet: it must not be read. */
  get isStateLost(): boolean {
    return this.#runtime.isStateLost;
  }

  /** As this node sees it; it may be behind. */
  get leaderId(): NodeId | undefined {
    return this.#runtime.leaderId;
  }

  get leaderAddress(): string | undefined {
    const { leaderId } = this;
    return leaderId === undefined ? undefined : this.membership.addresses.get(leaderId);
  }

  /** The last index that is committed, as this node knows it. */
  get commit(): LogIndex {
    return this.#runtime.commit;
  }

  /** The last index that is applied here. */
  get applied(): LogIndex {
    return this.#runtime.applied;
  }

  /** The members that this node, as their leader, brings up by a snapshot. */
  get snapshotReceivers(): readonly NodeId[] {
    return this.#runtime.snapshotReceivers;
  }

  /** Of a leader: whether this member could take writes in its place, as far as it has told. */
  hasRoom(id: NodeId): boolean {
    return this.#runtime.peers.hasRoom(id);
  }

  /** Nothing happens in the group, and nothing is sent until something does; see `RaftNodeOptions.liveness`. */
  get isAsleep(): boolean {
    return this.#runtime.isAsleep;
  }

  /** Voter or learner of a cluster, as of what is applied here, unless the others have said that it was removed since. */
  get isMember(): boolean {
    return isMember(this.membership, this.id) && !this.#runtime.isRemoved;
  }

  /** As of what is applied here. */
  get membership(): Membership {
    return this.#runtime.peers.membership;
  }

  /** Nodes that were bootstrapped with other members or another initial state. */
  get mismatchedPeers(): readonly NodeId[] {
    return this.#runtime.bootstrapGuard.mismatchedPeers;
  }

  get metrics(): NodeMetricsView {
    return this.#runtime.metrics.view();
  }

  /**
   * Puts a command into the log and returns what the state machine made of it. Only on the leader.
   * `data` is 1 to `limits.maxProposalBytes` bytes, and must not be changed before the call has ended.
   * @throws RaftNodeError: `notLeader`, `proposalDropped`, `inboxFull`, `noSpace`, `tooLarge`, `invalidArgument`, `notMember`: not
   *   applied.
   *   `outcomeUnknown`, `deadlineExceeded`, `aborted`, `nodeStopped`: may or may not be applied, now or later.
   */
  propose(data: Uint8Array, options?: ProposeOptions): Promise<ProposeResult> {
    // Not async: that would cost two promises more for each.
    try {
      this.#runtime.requireRunning();
      if (this.#runtime.isStateLost && this.isLeader) throw stateLost("noLeader");
      return this.#runtime.requests.proposals.submit(data, options);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * Resolves when the state machine here contains every write that was acknowledged anywhere before this call; the
   * state may then be read directly. On any member. Returns the index that this took. (Thesis §6.4.) With
   * `maxStalenessMs` or `lease` it may resolve at once; see there. Asked again of the next leader if there is a new one
   * meanwhile.
   * @throws RaftNodeError: `noLeader` at the deadline, and at once on a leader that is deposed because it is cut off;
   * `deadlineExceeded`, `inboxFull`, `aborted`, `nodeStopped`, `readDropped`.
   */
  async readIndex(options?: ReadIndexOptions): Promise<LogIndex> {
    this.#runtime.requireRunning();
    return this.#runtime.requests.reads.submit(options);
  }

  /** Wakes the group if it sleeps. Call it when the leader cannot be reached, so that the group replaces a dead leader at once. */
  wake(): void {
    this.#runtime.interruptSleep();
  }

  /** Resolves with the leader's id as soon as this node knows one. @throws RaftNodeError `noLeader`. */
  async leaderKnown(options?: CallOptions): Promise<NodeId> {
    this.#runtime.requireRunning();
    return this.#runtime.requests.leaderWaits.submit(options);
  }

  /**
   * Begins a group: this node, which waits with an empty log, becomes a voter of these members, as if it had been started
   * with them. When this resolves, the node will remember it. It is enough to ask one node: it wins the votes of the
   * others while they wait, and brings them in. Asking each of them with the same members, in any order and as often
   * as one likes, leads to the same group; with different members, it could lead to two, which never mix. Not for a node of a living group
   * that has lost its disk: it forgot its votes.
   * @throws RaftNodeError `invalidArgument` for members that make no sense; `membershipRefused` when the node belongs to
   *   a group of other members already: nothing has changed. `deadlineExceeded` and `aborted`: it may or may not
   *   have begun; asking again tells. `nodeStopped`.
   */
  async initialize(
    members: readonly WithGivenId<InitialMember>[],
    options?: CallOptions,
  ): Promise<Membership> {
    this.#runtime.requireRunning();
    const named = members.map((member) => ({ ...member, id: readNodeId(member.id) }));
    return initialize(this.#runtime, named, options);
  }

  /**
   * Changes who belongs to the group. One step is taken directly, several at once through joint consensus, which
   * raft leaves by itself; resolves when it has. Only on the leader. One that has just been elected first waits until
   * it has applied an entry of its own term: before that it cannot know whether another change is under way.
   * @throws RaftNodeError `membershipRefused`: nothing has changed, the message says why; `noLeader` and `readDropped`
   *   when a new leader was deposed meanwhile; else as `propose`.
   */
  async changeMembership(
    steps: readonly WithGivenId<MembershipStep>[],
    options?: MembershipOptions,
  ): Promise<Membership> {
    const change = steps.map((step) => ({ ...step, id: readNodeId(step.id) }));
    return changeMembership(this.#runtime, change, options);
  }

  /**
   * Changes the membership to this one, in one change; changes nothing when it is this one already, so that repeating
   * the call is harmless. Members that are not named are removed. Only on the leader.
   * @throws RaftNodeError as `changeMembership`; `membershipRefused` without `force` also for new voters that were no
   *   learners before.
   */
  async changeMembershipTo(
    members: readonly WithGivenId<TargetMember>[],
    options?: MembershipOptions,
  ): Promise<Membership> {
    const target = members.map((member) => ({ ...member, id: readNodeId(member.id) }));
    return changeWhatIsMissing(
      this.#runtime,
      (membership) => stepsTo(target, membership, options?.force === true),
      options,
    );
  }

  /** Adds a node that receives the log and has no vote. Changes nothing when it is there already, at this address. */
  async addLearner(id: NodeId | number, address: string, options?: MembershipOptions): Promise<Membership> {
    const step = { type: "addLearner", id: readNodeId(id), address } as const;
    const isThere = (membership: Membership) =>
      isLearner(membership, step.id) && isSameAddress(membership.addresses.get(step.id), address);
    return changeWhatIsMissing(this.#runtime, (membership) => (isThere(membership) ? [] : [step]), options);
  }

  /** Makes a learner that has caught up a voter; with `force` also one that lags. Changes nothing when it is one already. */
  async promote(id: NodeId | number, options?: MembershipOptions): Promise<Membership> {
    const step = { type: "promote", id: readNodeId(id) } as const;
    return changeWhatIsMissing(
      this.#runtime,
      // Not an outgoing one: that is about to lose its vote.
      ({ voters }) => (voters.includes(step.id) ? [] : [step]),
      options,
    );
  }

  /** Removes a member; with `force` also if the remaining voters that answer now are no majority. */
  removeNode(id: NodeId | number, options?: MembershipOptions): Promise<Membership> {
    return this.changeMembership([{ type: "remove", id }], options);
  }

  /** Changes the address of a member. */
  updateAddress(id: NodeId | number, address: string, options?: MembershipOptions): Promise<Membership> {
    return this.changeMembership([{ type: "updateAddress", id, address }], options);
  }

  /**
   * Proposes an encoded ConfChangeV2 as it is, without the checks of `changeMembership`; its context is an encoded
   * MembershipContext. Returns the encoded ConfState that holds when it has been applied here. Only on the leader.
   * @throws RaftNodeError as `changeMembership`.
   */
  async proposeConfChange(encoded: Uint8Array, options?: CallOptions): Promise<Uint8Array> {
    const { confChanges } = this.#runtime.requireLeading().requests;
    let change: ConfChangeV2;
    try {
      change = fromBinary(ConfChangeV2Schema, encoded);
    } catch (error) {
      throw new RaftNodeError("invalidArgument", "the data is not an encoded ConfChangeV2", { cause: error });
    }
    const membership = await confChanges.submit(change, false, options);
    return toBinary(ConfStateSchema, confStateOf(membership));
  }

  /**
   * Transfers leadership to a voter; without a name, to the one that has most of the log. Resolves when it leads, as
   * this node sees it. Works on any node if `to` is named: followers pass the wish on.
   * @throws RaftNodeError `invalidArgument` when `to` is no voter, `proposalDropped` while another transfer is under
   *   way, `notLeader` without `to` on a follower, `deadlineExceeded`: it may still happen.
   */
  async transferLeadership(to?: NodeId | number, options?: CallOptions): Promise<NodeId> {
    this.#runtime.requireRunning();
    return transferLeadership(this.#runtime, to === undefined ? undefined : readNodeId(to), options);
  }

  /**
   * For side effects of commands, from inside the state machine's `apply`: starts `task`. Until it has finished, the commands get no
   * response, no others are applied and no snapshot is taken. If it rejects, the node fails, as if `apply` had thrown.
   * @throws RaftNodeError `invalidArgument`, at once, outside of `apply`.
   */
  extendApply(task: () => Promise<void>): Promise<void> {
    const extension = this.#runtime.extendApply(task);
    if (extension !== undefined) return extension;
    throw new RaftNodeError(
      "invalidArgument",
      "this call must be made while the group's state machine applies a command",
    );
  }

  /**
   * Asks the leader for a snapshot in place of the log; resolves when the wish is on its way. Only on a follower.
   * @throws RaftNodeError `proposalDropped` when it cannot be asked for now.
   */
  async requestSnapshot(): Promise<void> {
    this.#runtime.requireRunning();
    const outcome = this.#runtime.requestSnapshot();
    if (!outcome.accepted) throw proposalDropped(outcome.reason, this.leaderId);
  }

  /**
   * Makes a snapshot of the state machine here; it contains everything that was applied here before this call, and its
   * body is durable. On any node that has a state.
   * @throws RaftNodeError `deadlineExceeded` and `aborted`: it is made all the same; `readDropped` on a node that waits
   *   to be added to a cluster; `nodeStopped`. What the state machine or the disk throws.
   */
  async takeSnapshot(options?: CallOptions): Promise<Snapshot> {
    this.#runtime.requireRunning();
    return takeSnapshot(this.#runtime, options);
  }

  /**
   * Opens the newest snapshot here, or a new one; see the options. A caller that reads the body from one end to the other learns
   * whether it is intact. The reader keeps the file on the disk until it is closed.
   * @throws as `takeSnapshot`.
   */
  async openSnapshot(options: OpenSnapshotOptions = {}): Promise<OpenSnapshot> {
    this.#runtime.requireRunning();
    return openSnapshot(this.#runtime, options);
  }

  /**
   * Compacts the log here, never beyond what could be brought back without it: what the state machine holds durably or, where
   * snapshots are always made, the newest of them. Peers that need compacted entries are sent a snapshot.
   * @throws RaftNodeError `deadlineExceeded` and `aborted`: what was begun goes on; `nodeStopped`.
   */
  async compact(options: CompactLogOptions = {}): Promise<CompactedLog> {
    this.#runtime.requireRunning();
    return compactLog(this.#runtime, options);
  }

  /** What this node knows now, fit for `JSON.stringify` as all views are. Never waits. */
  status(): NodeStatus {
    const runtime = this.#runtime;
    const { options, peers } = runtime;
    const core = runtime.coreStatus();
    const { id, clusterId, stateMachine, snapshots } = options;
    return withJson({
      id,
      clusterId,
      state: runtime.state,
      impairment: runtime.impairment,
      role: runtime.role,
      term: core.hardState.term,
      vote: core.hardState.vote === 0n ? undefined : core.hardState.vote,
      leaderId: this.leaderId,
      leaderAddress: this.leaderAddress,
      asleep: runtime.isAsleep,
      firstIndex: core.firstIndex,
      lastIndex: core.lastIndex,
      persisted: core.persisted,
      commit: core.hardState.commit,
      applied: stateMachine.appliedIndex,
      snapshotIndex: snapshots.latest()?.metadata?.index ?? 0n,
      membership: peers.membership,
      member: isMember(peers.membership, id),
      mismatchedPeers: this.mismatchedPeers,
      promotable: core.promotable,
      transferringTo: runtime.isLeader ? core.leadTransferee : undefined,
      progress: runtime.isLeader ? (core.progress ?? []) : [],
      pendingProposals: runtime.requests.proposals.count,
      pendingReads: runtime.requests.reads.count,
      inboxMessages: runtime.inbox.size,
      readysInFlight: runtime.readysInFlight,
      space: runtime.space,
    });
  }

  /** `listener` runs inside the node's own turn: it must be quick, and what it throws is only logged. */
  on<K extends keyof NodeEvents>(event: K, listener: (event: NodeEvents[K]) => void): Cancel {
    return this.#runtime.events.on(event, listener);
  }

  /**
   * The events from now on, to be read at leisure: `for await (const { leaderId } of node.events("leader", { signal }))`.
   * When more than `capacity` wait, the oldest give way. Ends when the node has stopped or failed, or `signal` fires.
   * @throws RaftNodeError `invalidArgument` for a capacity out of range.
   */
  events<K extends keyof NodeEvents>(event: K, options: EventStreamOptions = {}): EventStream<NodeEvents[K]> {
    return this.#runtime.events.stream(event, options);
  }

  /**
   * What a leader does before it stops: transfers leadership to the voter that has most of the log, and lets what was
   * proposed here before end. Until this node leads again, other leaders prefer other nodes. Never rejects: what
   * could not be done in time is logged, and then the others hold an election. `deadlineMs` is for either part; default:
   * one election timeout.
   */
  async handOver(options?: { readonly deadlineMs?: number | undefined }): Promise<void> {
    const runtime = this.#runtime;
    const deadlineMs = options?.deadlineMs ?? runtime.settings.electionTimeoutMs;
    if (runtime.state !== "running") return;
    const done = await handOver(runtime, deadlineMs);
    if (done) await drain(runtime, deadlineMs);
  }

  /**
   * Ends the node for good, as a failed write does, for a reason that only its embedder can know: `fatal` resolves with
   * it, and nothing is acknowledged any more. It still has to be stopped.
   */
  fail(reason: Error): void {
    this.#runtime.fail(reason);
  }

  /**
   * Transfers leadership if this node leads, ends what is pending with `nodeStopped`, and closes transport, log and
   * state machine, in that order. Calling it again returns the same promise.
   * @throws AggregateError of what did not close in time; `stopped` resolves all the same.
   */
  stop(options?: StopOptions): Promise<void> {
    if (this.#stopping !== undefined) return this.#stopping;
    let follow: (stop: Promise<void>) => void = () => {};
    // Set first: the stop may tell listeners at once, and they may call this again.
    this.#stopping = new Promise((resolve) => {
      follow = resolve;
    });
    follow(
      stopInOrder(this.#runtime, options).finally(() => {
        this.#runtime.events.end();
        this.#resolveStopped();
      }),
    );
    return this.#stopping;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}
