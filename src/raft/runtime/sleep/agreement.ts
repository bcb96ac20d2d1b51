// The leader's side of putting a group to sleep. Heartbeat responses report which members are ready to sleep. When all are, the
// heartbeats ask them to sleep. The leader sleeps last, so it can repeat lost requests, and wake the others with its next
// heartbeat if there is new activity.

import type { Message } from "../../../gen/eraftpb_pb.js";
import type { RawNode } from "../../core/raw-node.js";
import type { NodeId } from "../../core/types.js";
import type { InternalOptions } from "../internal-options.js";
import type { PeerLiveness } from "../ports/transport.js";
import { encodeSleepRequest, READY, readAsleep, says } from "../signals.js";

/**
 * How many election timeouts an idle leader keeps contacting a learner that has not responded. A process that shares no group
 * with this one yet sends nothing unprompted, so it does not count as alive. The wait is limited because the learner may be dead.
 */
export const SILENT_LEARNER_TIMEOUTS = 60;

/** The first request may bring a commit index, which the followers have yet to apply when they respond. */
const EARLY_REQUESTS = 3;

export interface AgreementParts {
  readonly id: NodeId;
  readonly node: RawNode;
  readonly liveness: Pick<PeerLiveness, "isAlive">;
  readonly randomInt: (min: number, max: number) => number;
  readonly preferredLeader?: InternalOptions["preferredLeader"];
}

interface Round {
  readonly mark: Uint8Array;
  readonly number: number;
  readonly asleep: Set<NodeId>;
}

export class Agreement {
  #quietTicks = 0;
  #rounds = 0;
  #earlyRequests = 0;
  /** The members that have not responded to the last heartbeat that no tick has caused. */
  #awaited: readonly NodeId[] = [];
  #round: Round | undefined;
  /** Members whose last response said that they are ready to sleep. */
  readonly #ready = new Set<NodeId>();

  /** @param isExcused whether the group may sleep without this member, although its process is alive */
  constructor(
    private readonly parts: AgreementParts,
    private readonly isExcused: (id: NodeId) => boolean,
  ) {}

  /** The sleep request to put into heartbeats, if any. */
  get mark(): Uint8Array | undefined {
    return this.#round?.mark;
  }

  /** Cancels the round after new activity. Members that are already asleep wake with the next heartbeat. */
  reset(): void {
    this.#quietTicks = 0;
    this.#round = undefined;
  }

  /** Must be called on each tick of a leader. `isIdle` is true if this node has no work. */
  ticked(isIdle: boolean): void {
    if (!isIdle || !this.#mayAllSleep()) {
      this.reset();
      return;
    }
    this.#quietTicks += 1;
    const isDue = this.#quietTicks >= this.#requiredQuietTicks();
    if (isDue && this.#round === undefined) this.#beginRound();
    // The learner may have been added after an early request.
    if (!isDue && this.#hasSilentLearner()) this.#round = undefined;
  }

  woke(isInUse: boolean): void {
    this.#earlyRequests = isInUse ? 0 : EARLY_REQUESTS;
    // A leader that wakes sends heartbeats, and the responses show what the members lack.
    this.#awaited = this.parts.node.raft.role.kind === "leader" ? this.#alivePeers() : [];
  }

  /**
   * Begins a round without waiting for ticks or offers, if the members have the whole log. One that is not ready ignores the
   * request. Returns whether the leader must send heartbeats now.
   */
  requestEarly(): boolean {
    if (this.#earlyRequests === 0 || this.#awaited.length > 0 || this.#round !== undefined) return false;
    if (!this.#isSettled() || this.#hasSilentLearner()) return false;
    this.#earlyRequests -= 1;
    this.#awaited = this.#alivePeers();
    this.#beginRound();
    return true;
  }

  #beginRound(): void {
    this.#rounds += 1;
    const number = this.#rounds;
    this.#round = {
      number,
      mark: encodeSleepRequest({ round: number, successor: this.#successor() }),
      asleep: new Set(),
    };
  }

  /** Handles a heartbeat response. Returns whether its sender is asleep or ready to sleep. */
  responded(message: Message): boolean {
    const { from } = message;
    const round = readAsleep(message);
    this.#awaited = this.#awaited.filter((id) => id !== from);
    if (round === undefined && !says(message, READY)) {
      this.#ready.delete(from);
      return false;
    }
    this.#ready.add(from);
    if (round !== undefined && round === this.#round?.number) this.#round.asleep.add(from);
    return true;
  }

  /** Records that a member may no longer be asleep. */
  forget(id: NodeId): void {
    this.#round?.asleep.delete(id);
  }

  isAsleep(id: NodeId): boolean {
    return this.#round?.asleep.has(id) === true;
  }

  /** Whether a member whose process is alive is not known to sleep. */
  get lacksMember(): boolean {
    const { id: self, node, liveness } = this.parts;
    return node.raft.tracker.ids().some((id) => id !== self && liveness.isAlive(id) && !this.isAsleep(id));
  }

  /** Whether the sleeping members have the whole log. */
  get isReplicated(): boolean {
    for (const id of this.#round?.asleep ?? []) if (!this.#hasLog(id)) return false;
    return true;
  }

  /** Whether all other live members are asleep. */
  get isComplete(): boolean {
    const { asleep } = this.#round ?? {};
    return asleep !== undefined && this.#mayAllSleep() && this.#alivePeers().every((id) => asleep.has(id));
  }

  #hasSilentLearner(): boolean {
    const { tracker } = this.parts.node.raft;
    return tracker.ids().some((id) => !tracker.isVoter(id) && tracker.get(id)?.matched === 0n);
  }

  #requiredQuietTicks(): number {
    const { settings } = this.parts.node.raft;
    return this.#hasSilentLearner() ? settings.electionTick * SILENT_LEARNER_TIMEOUTS : 1;
  }

  #hasLog(id: NodeId): boolean {
    const { log, tracker } = this.parts.node.raft;
    const peer = tracker.get(id);
    return peer?.state === "Replicate" && peer.matched === log.lastIndex();
  }

  /** Whether the live members are a quorum and have the whole log. A dead member makes contact when it returns. */
  #isSettled(): boolean {
    const { role, tracker } = this.parts.node.raft;
    if (role.kind !== "leader" || role.transferTarget !== undefined || role.reads.size > 0) return false;
    if (tracker.conf.voters.isJoint()) return false;
    const alive = this.#alivePeers();
    return alive.every((id) => this.#hasLog(id)) && tracker.hasQuorum(new Set([this.parts.id, ...alive]));
  }

  #mayAllSleep(): boolean {
    const { log, tracker } = this.parts.node.raft;
    const isReady = (id: NodeId): boolean =>
      this.#ready.has(id) && tracker.get(id)?.committedIndex === log.committed;
    return this.#isSettled() && this.#alivePeers().every(isReady);
  }

  /** The other members whose processes are alive, unless they are excused. */
  #alivePeers(): readonly NodeId[] {
    const { id: self, node, liveness } = this.parts;
    return node.raft.tracker.ids().filter((id) => id !== self && liveness.isAlive(id) && !this.isExcused(id));
  }

  /** The groups of a lost process must spread evenly over the others, preferably as balancing would spread them. */
  #successor(): NodeId {
    const { node, id: self, randomInt, preferredLeader } = this.parts;
    const voters = this.#alivePeers().filter((id) => node.raft.tracker.isVoter(id));
    return preferredLeader?.(voters) ?? voters[voters.length > 1 ? randomInt(0, voters.length) : 0] ?? self;
  }
}
