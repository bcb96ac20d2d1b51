// The members of a node that only this package uses: routing, discovery, monitoring, hosts with many groups, and typed machines.
// They are reached through `RaftNode.internals`, which the published declarations leave out.

import type { Cancel } from "../../util/clock.js";
import { isSameAddress } from "../../util/same-address.js";
import type { LogIndex, NodeId } from "../core/types.js";
import type { ApplyCall } from "./apply/applier.js";
import type { FormingGuard } from "./bootstrap/forming-guard.js";
import type { CallOptions } from "./calls/calls.js";
import type { Comparison } from "./comparison/comparison.js";
import type { Inspector } from "./comparison/inspection.js";
import { invalid, RaftNodeError } from "./errors.js";
import { isJoint, isMember, isVoter, type Membership, memberIds } from "./membership/membership.js";
import {
  type MembershipChange,
  type MembershipOptions,
  type MembershipStep,
  readNodeId,
  refused,
  refusedWhileJoint,
  type WithGivenId,
} from "./membership/membership-change.js";
import { type OpenSnapshot, type OpenSnapshotOptions, openSnapshot } from "./requests/maintenance.js";
import { changeWhatIsMissing, confirmMajority } from "./requests/membership-requests.js";
import type { MemoryService } from "./requests/proposals.js";
import { quarantined } from "./requests/request-errors.js";
import type { Runtime } from "./runtime.js";
import { OwnAddress } from "./status/own-address.js";
import type { Stuck } from "./status/status.js";
import { drain, handOver } from "./stopping.js";
import type { Parts } from "./wiring/parts.js";

/** A node, as seen by a part that needs only these of its internals. */
export interface WithInternals<Name extends keyof NodeInternals> {
  readonly internals: Pick<NodeInternals, Name>;
}

export class NodeInternals {
  readonly #runtime: Runtime;
  readonly #parts: Parts;
  readonly #ownAddress: OwnAddress;
  #memoryService: MemoryService | undefined;
  #waitingFor: string | undefined;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
    this.#parts = runtime.parts;
    this.#ownAddress = new OwnAddress(runtime);
  }

  /** Whether this node appends no commands until a stalled write of its state returns. */
  get isLogBlocked(): boolean {
    return this.#parts.base.isLogBlocked;
  }

  /** See `NodeStatus.stuck`. */
  get stuck(): Stuck | undefined {
    return this.#parts.monitors.progress.stuck;
  }

  /** Starts a read in the background, so that `stuck` is also found without callers. A sleeping group needs none. */
  probeProgress(): void {
    if (!this.#runtime.isAsleep) this.#parts.monitors.progress.probe();
  }

  /** See `ProgressMonitor.watch`. */
  watchProgress(listener: (stuck: Stuck) => void): Cancel {
    return this.#parts.monitors.progress.watch(listener);
  }

  /** See `AutomaticTransfer.wasSlowLeader`. */
  get wasSlowLeader(): boolean {
    return this.#parts.monitors.automaticTransfer.wasSlowLeader;
  }

  /** The address of this node, if clients must not be given the recorded ones, which may lead to another cluster. */
  get unconfirmedAddress(): string | undefined {
    return this.#ownAddress.unconfirmed;
  }

  /** Explains `unconfirmedAddress` to operators. */
  get copyWarning(): string | undefined {
    return this.#ownAddress.copyWarning;
  }

  /**
   * On a leader, returns whether the member can take over writes, according to its last report. It cannot if it lacks disk space,
   * is slow or impaired, knows that it reaches no majority, or is about to stop.
   */
  hasFreeSpace(id: NodeId): boolean {
    return this.#runtime.peers.mayLead(id);
  }

  /** Like `hasFreeSpace`, but also false while the member lags. */
  acceptsLeadership(id: NodeId): boolean {
    return this.#runtime.peers.backlogOf(id) === 0;
  }

  /** Whether this is the member, or has heard from it recently. Only a leader hears from all members. */
  isActive(id: NodeId): boolean {
    return this.#runtime.peers.isActive(id);
  }

  /** See `Peers.isFollowing`. */
  isFollowing(id: NodeId): boolean {
    return this.#runtime.peers.isFollowing(id);
  }

  /** Whether this node has seen the removal of a member since it started. */
  hasRemoved(id: NodeId): boolean {
    return this.#runtime.peers.hasRemoved(id);
  }

  /** Resolves once a majority has responded to this leader after the call. @throws `notLeader`, or as `RaftNode.readIndex` does */
  confirmMajority(options: CallOptions): Promise<void> {
    return confirmMajority(this.#runtime, options);
  }

  /** Resolves once this node has applied `index`. It may throw synchronously. @throws as `RaftNode.readIndex` does, but never `noLeader` */
  whenApplied(index: LogIndex, options: CallOptions): Promise<void> {
    this.#runtime.requireServing();
    return this.#runtime.requests.indexWaits.submit(index, options);
  }

  /** Wakes the group if it sleeps. Call it when the leader cannot be reached, so that the group replaces a dead leader at once. */
  wake(): void {
    this.#parts.messages.sleep?.callFailed();
  }

  /** Call it when you forward a call to the leader. If that leader is lost, a group that is in use replaces it before idle ones do. */
  markInUse(): void {
    this.#parts.messages.sleep?.use();
  }

  /** Whether a command or read has used half of its deadline, or their queue is half full. */
  get hasUrgentCalls(): boolean {
    const { calls, requests } = this.#runtime;
    return requests.proposals.isHalfFull || requests.reads.isHalfFull || calls.hasUsedHalfOfDeadline;
  }

  /** Counts a command that was refused because of overload before it reached `propose`. */
  countRefusal(): void {
    this.#parts.base.metrics.count("proposalsRefused");
  }

  /** Lets a caller skip the work of encoding a command. @throws RaftNodeError `inboxFull` if too many are pending */
  requireCapacity(): void {
    this.#runtime.requests.proposals.requireCapacity(0);
  }

  /** Sets the function that sees each proposal first. */
  serveFromMemory(serve: MemoryService): void {
    this.#memoryService = serve;
  }

  get memoryService(): MemoryService | undefined {
    return this.#memoryService;
  }

  /** See `NodeStatus.waitingFor`. */
  get waitingFor(): string | undefined {
    return this.#waitingFor ?? this.awaitedVoters;
  }

  /** Names the voters without which an empty group elects no leader, if any. */
  get awaitedVoters(): string | undefined {
    return this.#runtime.leaderId === undefined && this.#parts.base.isMember
      ? this.#parts.messages.bootstrapGuard.waitingFor
      : undefined;
  }

  /** Why this leader refuses commands although it runs, if it does. */
  get commandRefusal(): string | undefined {
    return this.#runtime.isLeader ? this.#parts.messages.forming.refusal?.() : undefined;
  }

  /** Sets `waitingFor`. */
  reportWaiting(reason: string | undefined): void {
    this.#waitingFor = reason;
  }

  /** Discovery enables this guard, and decides when the node ignores its peers. */
  get forming(): Pick<FormingGuard, "enable" | "ignoresPeers" | "refusal"> {
    return this.#parts.messages.forming;
  }

  /** Starts an election without waiting for the timeout. */
  campaign(): void {
    this.#runtime.campaign();
  }

  /**
   * Changes the membership to `members` in a single change. Members that are not listed are removed. Does nothing if the
   * membership already matches, so the call is idempotent. Works only on the leader.
   * @throws RaftNodeError the same errors as `RaftNode.changeMembership`; without `force`, also `membershipRefused` for a new voter that
   *   was not a learner before.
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

  /** The call of the state machine's `apply` that has begun and not ended, if any. */
  get applyCall(): ApplyCall | undefined {
    return this.#parts.state.applier.call;
  }

  /**
   * Starts `task` as a side effect of a command, from inside the state machine's `apply`. Until it has finished, the commands get
   * no response, no others are applied and no snapshot is taken. If it rejects, the node fails as if `apply` had thrown.
   * @throws RaftNodeError `invalidArgument`, synchronously, if called outside of `apply`.
   */
  extendApply(task: () => Promise<void>): Promise<void> {
    const extension = this.#parts.state.applier.extend(task);
    if (extension !== undefined) return extension;
    throw new RaftNodeError(
      "invalidArgument",
      "this call must be made while the group's state machine applies a command",
    );
  }

  /**
   * Opens this node's newest snapshot or takes a new one, depending on the options. Reading the body from start to end verifies
   * its integrity. The file stays on disk until the reader is closed.
   * @throws the same errors as `RaftNode.takeSnapshot`.
   */
  async openSnapshot(options: OpenSnapshotOptions = {}): Promise<OpenSnapshot> {
    this.#runtime.requireRunning();
    if (this.#runtime.isQuarantined) throw quarantined("readDropped");
    return openSnapshot(this.#runtime, options);
  }

  /** Reports what each following comparison finds in this replica's state, for `raft-node state diff`. */
  inspectState(inspector: Inspector): Cancel {
    return requireComparison(this.#runtime).inspect(inspector);
  }

  /**
   * Prepares a leader to stop: transfers leadership to the most up-to-date voter and waits for this node's pending proposals.
   * Until this node leads again, other leaders prefer other successors. Never rejects: a step that times out is logged, and the
   * others then hold an election. It gives the transfer up once a majority is down. `deadlineMs`
   * applies to each of the two steps, and defaults to one election timeout.
   */
  async handOver(options?: { readonly deadlineMs?: number | undefined }): Promise<void> {
    const runtime = this.#runtime;
    const deadlineMs = options?.deadlineMs ?? runtime.settings.electionTimeoutMs;
    if (runtime.state !== "running") return;
    const done = await handOver(runtime, deadlineMs);
    if (done) await drain(runtime, deadlineMs);
  }
}

/** @throws RaftNodeError `invalidArgument` if the replica takes no part in comparisons */
export function requireComparison({ parts }: Runtime): Comparison {
  const { comparison } = parts.state;
  if (comparison !== undefined) return comparison;
  throw invalid(
    "this node does not compare states: that is turned off, or its state machine lacks `contents`",
  );
}

/** A member of the target membership, as passed to `NodeInternals.changeMembershipTo`. */
export interface TargetMember {
  readonly id: NodeId;
  /** Required for a new member. If absent or empty, an existing member keeps its address. */
  readonly address?: string | undefined;
  /** Whether the member is a learner. Default false. */
  readonly learner?: boolean | undefined;
}

/**
 * Computes the steps from the current membership to a target membership.
 * Returns all differences as one change, which is empty if there are none. Members that are not listed are removed.
 * @throws RaftNodeError `invalidArgument` for an invalid target; `membershipRefused` during joint consensus and, without `force`,
 *   for a new voter that is not a learner yet, because its log is empty.
 */
export function stepsTo(
  target: readonly TargetMember[],
  membership: Membership,
  force: boolean,
): MembershipChange {
  if (isJoint(membership)) throw refusedWhileJoint();
  const ids = new Set(target.map(({ id }) => id));
  if (ids.size < target.length) throw invalid("a node may appear only once among the members");
  if (target.every(({ learner }) => learner === true)) throw invalid("a group needs at least one voter");
  const steps: MembershipStep[] = [];
  for (const member of target) {
    const step = stepOf(member, membership);
    if (step?.type === "addVoter" && !force) {
      throw refused(
        `node ${step.id} would become a voter with an empty log: add it as a learner first and promote it when it ` +
          "has caught up, or force it",
      );
    }
    if (step !== undefined) steps.push(step);
  }
  for (const id of memberIds(membership)) if (!ids.has(id)) steps.push({ type: "remove", id });
  return steps;
}

function stepOf(member: TargetMember, membership: Membership): MembershipStep | undefined {
  const { id, learner = false } = member;
  const address = newAddress(member, membership);
  if (!isMember(membership, id)) {
    if (address === undefined) throw invalid(`node ${id} is new and needs an address, host:port`);
    return { type: learner ? "addLearner" : "addVoter", id, address };
  }
  if (isVoter(membership, id) === learner) return { type: learner ? "demote" : "promote", id, address };
  return address === undefined ? undefined : { type: "updateAddress", id, address };
}

function newAddress({ id, address = "" }: TargetMember, membership: Membership): string | undefined {
  return address === "" || isSameAddress(address, membership.addresses.get(id)) ? undefined : address;
}
