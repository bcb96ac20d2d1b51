// Decides when a follower has evidence that its leader is gone, and notifies the core, which then holds an early election.
//
// | evidence | takes effect |
// | --- | --- |
// | the transport reports the leader's process as down | immediately; with lease reads, after the lease |
// | the leader of a group that has slept is silent | an election timeout after its last message |
// | the leader of such a group says that it has stopped | immediately |
//
// During an `ElectionGrace`, silence counts only once the grace has passed.

import type { Message } from "../../../gen/eraftpb_pb.js";
import type { Clock } from "../../../util/clock.js";
import { givenId } from "../../core/input/given-id.js";
import { leaderOf } from "../../core/raft/state.js";
import type { RawNode } from "../../core/raw-node.js";
import { NO_NODE, type NodeId, type Term } from "../../core/types.js";
import type { InternalOptions } from "../internal-options.js";
import type { MessageHooks } from "../message-hooks.js";
import { isLeaderMessage } from "../message-kinds.js";
import type { PeerLiveness, PeerTransport } from "../ports/transport.js";
import type { NodeSettings } from "../resolve-options.js";
import type { ElectionGrace } from "./election-grace.js";

/** A follower waits this multiple of the lease, to allow for clocks that run at different rates. */
const LEASE_MARGIN = 1.2;

export interface LeaderLossDetectorParts {
  readonly id: NodeId;
  readonly node: RawNode;
  readonly clock: Pick<Clock, "nowMs">;
  /** See `PeerTransport.isDown`. */
  readonly isDown: (id: NodeId) => boolean;
  /** Returns how much longer than usual a leader may be silent. */
  readonly graceMs: (leader: NodeId) => number;
  readonly liveness?: Pick<PeerLiveness, "isAlive"> | undefined;
  /** See `InternalOptions.preferredLeader`. */
  readonly preferredLeader?: ((candidates: readonly NodeId[]) => NodeId | undefined) | undefined;
  readonly electionTimeoutMs: number;
  /** How long a leader may serve reads by its lease; 0 without lease reads. */
  readonly leaseMs: number;
}

export function createLeaderLossDetector(
  { options, settings }: { readonly options: InternalOptions; readonly settings: NodeSettings },
  node: RawNode,
  transport: Pick<PeerTransport, "isDown">,
  grace: Pick<ElectionGrace, "ms">,
): LeaderLossDetector {
  const { id, liveness, preferredLeader, fastFailover = true } = options;
  const { clock, config, electionTimeoutMs, leaseMs } = settings;
  // Without both settings, one node with wrong evidence could depose a healthy leader.
  const isEnabled = fastFailover && config.preVote && config.checkQuorum;
  const isDown = (peer: NodeId): boolean => isEnabled && transport.isDown?.(peer) === true;
  return new LeaderLossDetector({
    id,
    node,
    clock,
    isDown,
    // A crash ends the grace even without fast failover.
    graceMs: (leader) => (grace.ms === 0 || transport.isDown?.(leader) === true ? 0 : grace.ms),
    liveness,
    preferredLeader,
    electionTimeoutMs,
    leaseMs,
  });
}

export class LeaderLossDetector implements MessageHooks {
  /** The successor that the leader of `term` named when it last put this node to sleep. */
  #named: { readonly successor: NodeId; readonly term: Term } | undefined;
  #lastContactMs = 0;
  #isLeaderSilent = false;
  /** The leader of a sleeping group sends nothing, so its silence begins when its process is lost. */
  #lostMs: number | undefined;

  constructor(private readonly parts: LeaderLossDetectorParts) {}

  /** Whether this node still waits for a leader that may be running a slow command. Its election clock stands still meanwhile. */
  get isInGrace(): boolean {
    const { node, clock, graceMs } = this.parts;
    const { role } = node.raft;
    if (role.kind !== "follower" || role.leader === NO_NODE) return false;
    const waitMs = graceMs(role.leader);
    return waitMs > 0 && clock.nowMs() - (this.#lostMs ?? this.#lastContactMs) < waitMs;
  }

  nameSuccessor(successor: NodeId): void {
    this.#named = { successor, term: this.parts.node.raft.term };
  }

  /** Must be called after the core has stepped a message. */
  received(message: Message): void {
    if (!isFromLeader(this.parts.node, message)) return;
    this.#lastContactMs = this.parts.clock.nowMs();
    this.#isLeaderSilent = false;
    this.#lostMs = undefined;
  }

  /** Called when `PeerLiveness` has lost contact with the leader's process. */
  leaderLost(): void {
    this.#isLeaderSilent = true;
    this.#lostMs ??= this.parts.clock.nowMs();
  }

  /** Called when `PeerLiveness` is in contact with the leader's process again. */
  leaderReturned(): void {
    this.#isLeaderSilent = false;
    this.#lostMs = undefined;
  }

  /** Called when the leader reports that it has stopped, which also ends its lease. */
  leaderResigned(): void {
    if (this.#namedSuccessor !== undefined) this.#report();
  }

  /** Must be called in every cycle, after the messages. */
  check(): void {
    const { node, clock, isDown, electionTimeoutMs, leaseMs } = this.parts;
    const { role, earlyElection } = node.raft;
    if (earlyElection !== undefined && !this.reachesQuorum()) node.cancelEarlyElection();
    if (role.kind !== "follower" || role.leader === NO_NODE) return;
    let waitMs: number;
    if (isDown(role.leader)) waitMs = LEASE_MARGIN * leaseMs;
    else if (this.#isLeaderSilent && this.#namedSuccessor !== undefined && !this.isInGrace)
      waitMs = electionTimeoutMs;
    else return;
    // The evidence can be wrong. The lease that this node helped to grant began before the leader's last message (decision 0010).
    if (clock.nowMs() - this.#lastContactMs >= waitMs) this.#report();
  }

  get #namedSuccessor(): NodeId | undefined {
    return this.#named?.term === this.parts.node.raft.term ? this.#named.successor : undefined;
  }

  #report(): void {
    this.#isLeaderSilent = false;
    this.parts.node.reportLeaderUnreachable(this.reachesQuorum() ? this.#successors() : []);
  }

  /** If a majority seems down, the network has probably failed, and the leader will be back when it recovers. */
  reachesQuorum(): boolean {
    const { node, isDown } = this.parts;
    const { tracker } = node.raft;
    return tracker.hasQuorum(new Set(tracker.ids().filter((id) => !isDown(id))));
  }

  /** The voters that seem alive, in the order of their ids, starting from the named or the preferred one. */
  #successors(): readonly NodeId[] {
    const { id: self, node, isDown, liveness, preferredLeader } = this.parts;
    const leader = leaderOf(node.raft);
    const isCandidate = (id: NodeId): boolean =>
      id === self || (id !== leader && !isDown(id) && liveness?.isAlive(id) !== false);
    const voters = node.raft.tracker.conf.voters.ids();
    const first = this.#namedSuccessor ?? givenId(preferredLeader?.(voters.filter((id) => id !== leader)));
    const at = Math.max(voters.indexOf(first ?? NO_NODE), 0);
    return [...voters.slice(at), ...voters.slice(0, at)].filter(isCandidate);
  }
}

/** Whether the leader of the current term sent this message as the leader. */
export function isFromLeader({ raft }: RawNode, message: Message): boolean {
  return isLeaderMessage(message) && message.term === raft.term && message.from === leaderOf(raft);
}
