// Decides whether this replica is stuck (decision 0058). A known leader proves nothing, but a linearizable read needs both
// directions of the network, the log and the state machine. The ticks time those reads, so a sleeping group costs nothing.

import type { Cancel } from "../../../util/clock.js";
import { Bag } from "../../../util/ring-map.js";
import type { RaftLog } from "../../core/log/raft-log.js";
import { type LogIndex, maxOf, type Term } from "../../core/types.js";
import { memberIds } from "../membership/membership.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { PeerLiveness } from "../ports/transport.js";
import type { Reads } from "../requests/reads.js";
import type { NodeSettings } from "../resolve-options.js";
import type { Impairment, Operation } from "../status/impairment.js";
import type { Stuck } from "../status/status.js";
import type { ApplyLag } from "./apply-lag.js";

const STUCK_TIMEOUTS = 2;
/** Open streams need a read this often. Views read more often by themselves, so they cause no further round. */
const STREAM_READ_INTERVAL_MS = 4_500;
/**
 * Streams outlast this much of being stuck with a known leader, so that one that is heard again can confirm a read. The time adds up,
 * because a leader that sleeps between writes is lost and found all the time.
 */
const STREAM_GRACE_MS = 500;

export interface ProgressContext extends Pick<NodeContext, "clock" | "isLeader" | "leaderId" | "term"> {
  readonly settings: Pick<NodeSettings, "electionTimeoutMs" | "tickIntervalMs">;
  readonly peers: Pick<Peers, "membership">;
  readonly applied: LogIndex;
}

export interface ProgressParts {
  readonly reads: Pick<
    Reads,
    "awaitsConfirmation" | "confirmations" | "confirmedIndex" | "hasBackgroundRead"
  >;
  readonly applyLag: Pick<ApplyLag, "furthestApplied">;
  readonly impairment: () => Impairment | undefined;
  readonly applying: () => Operation | undefined;
  readonly isWriting: () => boolean;
  readonly log: Pick<RaftLog, "committed" | "lastIndex">;
  /** Undefined if this replica never sleeps. */
  readonly liveness: Pick<PeerLiveness, "isAlive"> | undefined;
  /** See `ElectionGrace.ms`. */
  readonly graceMs: () => number;
}

export class ProgressMonitor {
  /** Created on first use, because most groups of a process have no streams. */
  #watchers: Bag<(stuck: Stuck) => void> | undefined;
  #isProbed = false;
  #unconfirmedForMs = 0;
  #unappliedForMs = 0;
  #stuckWithLeaderForMs = 0;
  #confirmedMs = Number.NEGATIVE_INFINITY;
  #notifiedMs = Number.NEGATIVE_INFINITY;
  // What the last tick has seen.
  #confirmations = 0;
  #applied: LogIndex = 0n;
  #termWithLeader: Term = 0n;

  constructor(
    private readonly context: ProgressContext,
    private readonly parts: ProgressParts,
  ) {}

  get stuck(): Stuck | undefined {
    const { applied, settings } = this.context;
    const impairment = this.parts.impairment();
    if (impairment !== undefined) return { cause: "impaired", message: impairment.message };
    const limitMs = STUCK_TIMEOUTS * settings.electionTimeoutMs;
    const waitedMs = Math.round(this.#confirmationWaitMs - this.parts.graceMs());
    if (waitedMs >= limitMs) return { cause: "unconfirmed", message: this.#whyUnconfirmed(), waitedMs };
    const isStalled = this.#unappliedForMs >= limitMs && applied === this.#applied;
    if (!isStalled || applied >= this.parts.reads.confirmedIndex) return undefined;
    return { cause: "notApplying", message: this.#whyNotApplying() };
  }

  /** Requests the background read. However many probes there are, they cause one round per election timeout at most. */
  probe(): void {
    this.#isProbed = true;
  }

  /** Repeats the background read, and calls `listener` once per election timeout while streams should leave this replica. */
  watch(listener: (stuck: Stuck) => void): Cancel {
    this.#watchers ??= new Bag();
    return this.#watchers.add(listener);
  }

  /** Forgets all waits, for a replica that sleeps or is no member. */
  reset(): void {
    this.parts.reads.hasBackgroundRead = false;
    this.#isProbed = false;
    this.#unconfirmedForMs = 0;
    this.#unappliedForMs = 0;
    this.#stuckWithLeaderForMs = 0;
  }

  /** Must be called on every tick. @param gapMs see `Health.gapMs` */
  check(gapMs: number): void {
    const { clock, settings, applied, leaderId, term } = this.context;
    const { reads } = this.parts;
    const nowMs = clock.nowMs();
    // Any longer gap was a pause of this process.
    const elapsedMs = Math.min(gapMs, settings.tickIntervalMs);
    this.#unconfirmedForMs = reads.awaitsConfirmation ? this.#confirmationWaitMs + elapsedMs : 0;
    this.#unappliedForMs = this.#isApplyingStalled(nowMs - gapMs) ? this.#unappliedForMs + elapsedMs : 0;
    if (reads.confirmations !== this.#confirmations) this.#confirmedMs = nowMs;
    this.#confirmations = reads.confirmations;
    this.#applied = applied;
    if (leaderId !== undefined) this.#termWithLeader = term;
    this.#readIfDue(nowMs);
    this.#notifyIfDue(nowMs, elapsedMs);
  }

  /**
   * However long its election took, a new leader gets one election timeout to confirm a round. One that is only heard again does
   * not, because a leader that sleeps between writes is lost and found all the time.
   */
  get #confirmationWaitMs(): number {
    const { leaderId, term, settings } = this.context;
    if (this.parts.reads.confirmations !== this.#confirmations) return 0;
    if (leaderId === undefined || term === this.#termWithLeader) return this.#unconfirmedForMs;
    return Math.min(this.#unconfirmedForMs, (STUCK_TIMEOUTS - 1) * settings.electionTimeoutMs);
  }

  /** A stall counts before a read arrives, so that a replica with few reads is judged as soon as one with many. */
  #isApplyingStalled(lastTickMs: number): boolean {
    const { applied, leaderId } = this.context;
    const { log, reads } = this.parts;
    const needed = maxOf(reads.confirmedIndex, log.committed);
    if (applied >= needed || applied !== this.#applied) return false;
    const operation = this.parts.applying();
    // Missing entries cannot arrive during an election.
    if (operation === undefined) return leaderId !== undefined || applied < log.committed;
    // A command that no member has finished is slow everywhere, so no other node would serve better.
    return operation.progressMs <= lastTickMs && this.parts.applyLag.furthestApplied > applied;
  }

  #readIfDue(nowMs: number): void {
    if (!this.#isProbed && (this.#watchers?.size ?? 0) === 0) return;
    const intervalMs = this.#isProbed ? this.context.settings.electionTimeoutMs : STREAM_READ_INTERVAL_MS;
    if (nowMs - this.#confirmedMs < intervalMs) return;
    this.#isProbed = false;
    if (!this.#isReadyToSleep()) this.parts.reads.hasBackgroundRead = true;
  }

  /** A read would then show no more than the heartbeats between the processes, and frequent ones would keep the group awake. */
  #isReadyToSleep(): boolean {
    const { applied, isLeader, leaderId } = this.context;
    const { liveness, log } = this.parts;
    if (liveness === undefined || leaderId === undefined) return false;
    const isCurrent = applied === log.lastIndex() && applied === this.parts.applyLag.furthestApplied;
    return isCurrent && (isLeader || liveness.isAlive(leaderId));
  }

  #notifyIfDue(nowMs: number, elapsedMs: number): void {
    const { leaderId, settings } = this.context;
    if (this.#watchers === undefined) return;
    const { stuck } = this;
    if (stuck === undefined || !this.#mayPeerServeBetter()) {
      this.#stuckWithLeaderForMs = 0;
      return;
    }
    if (leaderId === undefined) return;
    this.#stuckWithLeaderForMs += elapsedMs;
    if (this.#stuckWithLeaderForMs < STREAM_GRACE_MS) return;
    if (nowMs - this.#notifiedMs < settings.electionTimeoutMs) return;
    this.#notifiedMs = nowMs;
    for (const listener of this.#watchers.values()) listener(stuck);
  }

  #mayPeerServeBetter(): boolean {
    const { applied, peers } = this.context;
    if (memberIds(peers.membership).length < 2) return false;
    return this.parts.impairment()?.kind !== "applyHangs" || this.parts.applyLag.furthestApplied > applied;
  }

  #whyUnconfirmed(): string {
    const { isLeader, leaderId } = this.context;
    if (leaderId === undefined) return "it knows no leader that could confirm its reads";
    if (isLeader) return "no majority confirms its reads";
    return `node ${leaderId} leads but confirms none of its reads, so its messages may not reach that node`;
  }

  #whyNotApplying(): string {
    if (this.parts.applying() !== undefined) return "its state machine does not apply committed entries";
    if (this.parts.isWriting()) return "committed entries wait for a write to its log";
    return "committed entries do not reach its state machine";
  }
}
