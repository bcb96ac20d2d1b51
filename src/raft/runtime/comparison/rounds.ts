// The leader's side of comparing states. It announces the end of its log as the index of a round, which no member can have passed,
// collects the digests, and sends the result. The state at a committed index never changes, so a late digest is still valid.

import {
  type ComparisonSignal,
  ComparisonSignal_Step,
  type StateDigest,
} from "../../../gen/records/raft_pb.js";
import type { Clock } from "../../../util/clock.js";
import type { RawNode } from "../../core/raw-node.js";
import type { LogIndex, NodeId } from "../../core/types.js";
import type { ComparisonSignalFields } from "../signals.js";
import { isCatchingUp } from "./schedule.js";
import { judge } from "./verdict.js";

/** Rounds are kept after they have closed, so that a slow member is still judged. */
const KEPT_ROUNDS = 8;
/** Whatever callers request, commands wait for scans for at most one part in this many of the time. */
const PAUSE_PER_STALL = 50;
/** After a needless scan, quick rounds are ignored for this multiple of its duration. Programs may write equal states differently. */
const PAUSE_PER_FALSE_LEAD = 100;
/** Regular scans wait for a member that is catching up, but not for one that never does. */
const MAX_PUT_OFF_MS = 60_000;

export interface RoundsParts {
  readonly id: NodeId;
  readonly node: RawNode;
  readonly clock: Clock;
  readonly electionTimeoutMs: number;
  readonly isActive: (id: NodeId) => boolean;
  /** `to` may be this node. */
  readonly send: (to: NodeId, signal: ComparisonSignalFields) => void;
}

interface Round {
  readonly round: bigint;
  readonly index: LogIndex;
  readonly quick: boolean;
  /** A quick round has led to this one. */
  readonly followsLead: boolean;
  readonly startedMs: number;
  readonly invited: readonly NodeId[];
  readonly responded: Set<NodeId>;
  readonly digests: Map<NodeId, StateDigest>;
  /** Foreign members, and those that do not compare, never respond. The wait for them begins when this node has its own digest. */
  closesAtMs: number;
}

export class Rounds {
  #kept: readonly Round[] = [];
  #open: Round | undefined;
  #count = 0n;
  #fullNotBeforeMs = 0;
  #requestsNotBeforeMs = 0;
  #leadsNotBeforeMs = 0;
  #putOffSinceMs: number | undefined;
  /** The changes differed in a quick round, so a full one is due. */
  #hasLead = false;

  constructor(private readonly parts: RoundsParts) {}

  get isBusy(): boolean {
    return this.#open !== undefined || this.#hasLead;
  }

  ticked(): void {
    const open = this.#open;
    if (open !== undefined && this.parts.clock.nowMs() >= open.closesAtMs) this.#conclude(open);
    if (this.#hasLead) this.#begin(false);
  }

  /** A request may be dropped, because members repeat it. */
  requested(from: NodeId, { quick, scheduled }: ComparisonSignal): void {
    if (!this.#isCatchingUp(from) && !(scheduled && !quick && this.#putsOffScans())) this.#begin(quick);
  }

  #isCatchingUp(id: NodeId): boolean {
    const { log, tracker } = this.parts.node.raft;
    return id !== this.parts.id && isCatchingUp(tracker.get(id)?.matched ?? 0n, log.committed);
  }

  #putsOffScans(): boolean {
    const { node, clock, isActive } = this.parts;
    const isBehind = node.raft.tracker.ids().some((id) => isActive(id) && this.#isCatchingUp(id));
    this.#putOffSinceMs = isBehind ? (this.#putOffSinceMs ?? clock.nowMs()) : undefined;
    return this.#putOffSinceMs !== undefined && clock.nowMs() < this.#putOffSinceMs + MAX_PUT_OFF_MS;
  }

  #begin(quick: boolean): void {
    const { id: self, node, clock, isActive, send } = this.parts;
    const { log, term, tracker } = node.raft;
    const startedMs = clock.nowMs();
    const notBeforeMs = Math.max(this.#fullNotBeforeMs, this.#hasLead ? 0 : this.#requestsNotBeforeMs);
    if (this.#open !== undefined || (!quick && startedMs < notBeforeMs)) return;
    const followsLead = !quick && this.#hasLead;
    if (followsLead) this.#hasLead = false;
    this.#count += 1n;
    const isReplicating = (id: NodeId): boolean => isActive(id) && tracker.get(id)?.matched !== 0n;
    const invited = [...tracker.ids().filter((id) => id !== self && isReplicating(id)), self];
    const fields = { round: BigInt.asUintN(64, (term << 32n) + this.#count), index: log.lastIndex(), quick };
    this.#open = {
      ...fields,
      followsLead,
      startedMs,
      invited,
      responded: new Set(),
      digests: new Map(),
      closesAtMs: Number.POSITIVE_INFINITY,
    };
    this.#kept = [this.#open, ...this.#kept.filter((kept) => !kept.quick)].slice(0, KEPT_ROUNDS);
    for (const id of invited) send(id, { step: ComparisonSignal_Step.ANNOUNCE, ...fields });
  }

  /** Must be called with the time for which this node's scan has made commands wait. */
  stalled(stalledMs: number): void {
    this.#requestsNotBeforeMs = this.parts.clock.nowMs() + PAUSE_PER_STALL * stalledMs;
  }

  reported(from: NodeId, { round: number, digest }: ComparisonSignal): void {
    const { id: self, clock, electionTimeoutMs } = this.parts;
    const round = this.#kept.find((kept) => kept.round === number);
    if (round === undefined || !round.invited.includes(from)) return;
    round.responded.add(from);
    if (digest !== undefined) round.digests.set(from, digest);
    if (from === self) {
      const nowMs = clock.nowMs();
      const tookMs = nowMs - round.startedMs;
      round.closesAtMs = nowMs + tookMs + electionTimeoutMs;
      // Repeated requests must not make the members scan all the time.
      if (!round.quick) this.#fullNotBeforeMs = nowMs + tookMs;
    }
    if (round !== this.#open || round.responded.size === round.invited.length) this.#conclude(round);
  }

  #conclude(concluded: Round): void {
    const { node, clock, send } = this.parts;
    const { round, index, quick, digests, responded, followsLead, startedMs } = concluded;
    const nowMs = clock.nowMs();
    if (concluded === this.#open) this.#open = undefined;
    const { majority, differing } = judge(index, digests, (ids) => node.raft.tracker.hasQuorum(ids));
    if (quick) {
      this.#hasLead ||= differing.length > 0 && nowMs >= this.#leadsNotBeforeMs;
      return;
    }
    if (followsLead)
      this.#leadsNotBeforeMs = differing.length > 0 ? 0 : nowMs + PAUSE_PER_FALSE_LEAD * (nowMs - startedMs);
    const result = { round, index, majority: [...majority], differing: [...differing] };
    for (const id of responded) send(id, { step: ComparisonSignal_Step.RESULT, ...result });
  }
}
