// The leader's side of comparing states. It announces the end of its log as the index of a round, which no member can have passed,
// collects the digests, and sends the result. The state at a committed index never changes, so a late digest is still valid.

import type { RawNode } from "../../core/raw-node.js";
import type { LogIndex, NodeId } from "../../core/types.js";
import { type ComparisonSignal, ComparisonSignal_Step, type StateDigest } from "../../gen/records_pb.js";
import type { Clock } from "../ports.js";
import type { ComparisonSignalFields } from "../signals.js";
import { judge } from "./verdict.js";

/** Rounds are kept after they have closed, so that a slow member is still judged. */
const KEPT_ROUNDS = 8;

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
  readonly startedMs: number;
  readonly invited: readonly NodeId[];
  readonly responded: Set<NodeId>;
  readonly digests: Map<NodeId, StateDigest>;
  /** Members of older versions never respond. The wait for them begins when this node has its own digest. */
  closesAtMs: number;
}

export class Rounds {
  #kept: readonly Round[] = [];
  #open: Round | undefined;
  #count = 0n;
  #fullNotBeforeMs = 0;
  #isSuspicious = false;

  constructor(private readonly parts: RoundsParts) {}

  get isBusy(): boolean {
    return this.#open !== undefined || this.#isSuspicious;
  }

  ticked(): void {
    const open = this.#open;
    if (open !== undefined && this.parts.clock.nowMs() >= open.closesAtMs) this.#conclude(open);
    if (this.#isSuspicious) this.requested(false);
  }

  /** A request may be dropped, because members repeat it. */
  requested(quick: boolean): void {
    const { id: self, node, clock, isActive, send } = this.parts;
    const { log, term, tracker } = node.raft;
    const startedMs = clock.nowMs();
    if (this.#open !== undefined || (!quick && startedMs < this.#fullNotBeforeMs)) return;
    if (!quick) this.#isSuspicious = false;
    this.#count += 1n;
    const isReplicating = (id: NodeId): boolean => isActive(id) && tracker.get(id)?.matched !== 0n;
    const invited = [...tracker.ids().filter((id) => id !== self && isReplicating(id)), self];
    const fields = { round: BigInt.asUintN(64, (term << 32n) + this.#count), index: log.lastIndex(), quick };
    this.#open = {
      ...fields,
      startedMs,
      invited,
      responded: new Set(),
      digests: new Map(),
      closesAtMs: Number.POSITIVE_INFINITY,
    };
    this.#kept = [this.#open, ...this.#kept.filter((kept) => !kept.quick)].slice(0, KEPT_ROUNDS);
    for (const id of invited) send(id, { step: ComparisonSignal_Step.ANNOUNCE, ...fields });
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
    const { node, send } = this.parts;
    const { round, index, quick, digests, responded } = concluded;
    if (concluded === this.#open) this.#open = undefined;
    const { majority, differing } = judge(index, digests, (ids) => node.raft.tracker.hasQuorum(ids));
    if (quick) {
      this.#isSuspicious ||= differing.length > 0;
      return;
    }
    const result = { round, index, majority: [...majority], differing: [...differing] };
    for (const id of responded) send(id, { step: ComparisonSignal_Step.RESULT, ...result });
  }
}
