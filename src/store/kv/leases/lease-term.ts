// The deadlines of all leases during one term of this node as leader, and the commands that follow from them.

import { GRACE_MS, TICK_MS } from "../../../protocol/lease-clock.js";
import type { Term } from "../../../raft/core/types.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import type { WriteOutcome } from "../../../raft/runtime/outcomes.js";
import type { ProposeOptions } from "../../../raft/runtime/requests/proposals.js";
import { TimerWheel } from "../../../util/timer-wheel.js";
import { encodeCheckpointLeases, encodeExpireLease } from "../commands/kv-command.js";
import type { KvLease } from "../metadata/kv-leases.js";

export interface LeaseTermOptions {
  readonly term: Term;
  readonly leases: Iterable<KvLease>;
  readonly nowMs: () => number;
  /** The latest deadline that an earlier leader can have promised, if the lease has a checkpoint. */
  readonly checkpointDeadlineMs: (lease: KvLease) => number | undefined;
  /** False while a member may run a version that cannot apply checkpoints. */
  readonly mayCheckpoint: () => boolean;
  /** Rejects if this node is no longer the leader of this term. */
  readonly propose: (data: Uint8Array, options: ProposeOptions) => Promise<unknown>;
}

interface Countdown {
  readonly lease: KvLease;
  deadlineMs: number;
  /** No client has renewed the lease in this term, and no checkpoint has recorded that yet. */
  isInherited: boolean;
  /** Checkpoints that are proposed and may still be applied. */
  pendingCheckpoints: number;
  /** Its revocation is proposed and may be applied at any time. */
  isExpiring: boolean;
}

/** Each revocation may delete thousands of keys, and the writes of clients wait behind it. */
const MAX_EXPIRING = 200;
/** The maximum number of leases in one command. One tick examines a few such batches. */
const BATCH_LEASES = 2_000;
const MIN_CHECKPOINT_INTERVAL_MS = 1_000;
const MAX_CHECKPOINT_INTERVAL_MS = 5 * 60 * 1_000;
const PROPOSAL: ProposeOptions = { essential: true, deadlineMs: Number.POSITIVE_INFINITY };

/** Create it only after the node has applied all entries of earlier terms: these may have removed checkpoints. */
export class LeaseTerm {
  readonly #options: LeaseTermOptions;
  readonly #beganMs: number;
  readonly #countdowns = new Map<KvLease, Countdown>();
  readonly #expiries: TimerWheel<Countdown>;
  readonly #checkpoints: TimerWheel<Countdown>;
  /** The leases from earlier terms are adopted in slices. */
  #unadopted: Iterator<KvLease> | undefined;
  #expiringCount = 0;
  #isCheckpointing = false;
  /** Renewals that wait for the next command which removes their checkpoints. */
  #reopening: { readonly leases: Set<KvLease>; readonly applied: Promise<unknown> } | undefined;

  constructor(options: LeaseTermOptions) {
    this.#options = options;
    this.#beganMs = options.nowMs();
    this.#expiries = new TimerWheel(TICK_MS, this.#beganMs);
    this.#checkpoints = new TimerWheel(TICK_MS, this.#beganMs);
    this.#unadopted = options.leases[Symbol.iterator]();
  }

  granted(lease: KvLease): void {
    this.#start(lease, this.#options.nowMs() + lease.ttlMs, false);
  }

  ended(lease: KvLease): void {
    const countdown = this.#countdowns.get(lease);
    if (countdown === undefined) return;
    this.#countdowns.delete(lease);
    this.#expiries.cancel(countdown);
    this.#checkpoints.cancel(countdown);
  }

  stateOf(lease: KvLease): { readonly remainingMs: number; readonly isExpiring: boolean } {
    const { deadlineMs, isExpiring } = this.#countdownOf(lease);
    return { remainingMs: Math.max(0, deadlineMs - this.#options.nowMs()), isExpiring };
  }

  /**
   * Restarts the countdown. If a checkpoint contradicts the new deadline, this returns a promise for its removal, and the renewal
   * must not be acknowledged before that resolves.
   */
  renew(lease: KvLease): Promise<unknown> | undefined {
    const countdown = this.#countdownOf(lease);
    countdown.deadlineMs = this.#options.nowMs() + lease.ttlMs;
    countdown.isInherited = false;
    const isCheckpointed = lease.checkpointMs !== undefined || countdown.pendingCheckpoints > 0;
    return isCheckpointed && !countdown.isExpiring ? this.#reopen(lease) : undefined;
  }

  tick(): void {
    this.#adopt(5 * BATCH_LEASES);
    this.#expireDue();
    this.#checkpointDue();
  }

  /** Proposes the remaining time of every lease, so that the next leader continues the countdowns. */
  handOver(): void {
    if (!this.#options.mayCheckpoint()) return;
    this.#adopt(Number.POSITIVE_INFINITY);
    // Every node already counts down the leases that have a checkpoint.
    const open = [...this.#countdowns.values()].filter(
      ({ lease, isExpiring }) => lease.checkpointMs === undefined && !isExpiring,
    );
    for (let at = 0; at < open.length; at += BATCH_LEASES) {
      void this.#checkpoint(open.slice(at, at + BATCH_LEASES));
    }
  }

  #adopt(limit: number): void {
    for (let count = 0; count < limit && this.#unadopted !== undefined; count += 1) {
      const next = this.#unadopted.next();
      if (next.done === true) this.#unadopted = undefined;
      else this.#countdownOf(next.value);
    }
  }

  #countdownOf(lease: KvLease): Countdown {
    return (
      this.#countdowns.get(lease) ??
      this.#start(lease, this.#options.checkpointDeadlineMs(lease) ?? this.#beganMs + lease.ttlMs, true)
    );
  }

  #start(lease: KvLease, deadlineMs: number, isInherited: boolean): Countdown {
    const countdown = { lease, deadlineMs, isInherited, pendingCheckpoints: 0, isExpiring: false };
    this.#countdowns.set(lease, countdown);
    this.#expiries.schedule(countdown, deadlineMs + GRACE_MS);
    this.#checkpoints.schedule(countdown, checkpointDueMs(countdown));
    return countdown;
  }

  #expireDue(): void {
    const nowMs = this.#options.nowMs();
    for (let examined = 0; examined < 5 * BATCH_LEASES;) {
      const due = this.#expiries.takeDue(nowMs, MAX_EXPIRING - this.#expiringCount);
      if (due.length === 0) return;
      examined += due.length;
      for (const countdown of due) {
        // Renewals move the deadline without touching the wheel.
        const dueMs = countdown.deadlineMs + GRACE_MS;
        if (dueMs > nowMs) this.#expiries.schedule(countdown, Math.max(dueMs, nowMs + 1));
        else void this.#expire(countdown);
      }
    }
  }

  async #expire(countdown: Countdown): Promise<void> {
    const { term, mayCheckpoint } = this.#options;
    const { id, grantedIndex } = countdown.lease;
    countdown.isExpiring = true;
    this.#expiringCount += 1;
    const outcome = await this.#propose(
      encodeExpireLease(id, term, mayCheckpoint() ? grantedIndex : undefined),
    );
    this.#expiringCount -= 1;
    if (outcome === "applied" && this.#expiringCount === 0) this.#expireDue();
    if (outcome !== "notApplied" || !this.#countdowns.has(countdown.lease)) return;
    countdown.isExpiring = false;
    this.#expiries.schedule(countdown, this.#options.nowMs() + 1);
  }

  #checkpointDue(): void {
    if (this.#isCheckpointing || !this.#options.mayCheckpoint()) return;
    const nowMs = this.#options.nowMs();
    const due = this.#checkpoints.takeDue(nowMs, BATCH_LEASES).filter((countdown) => {
      const dueMs = checkpointDueMs(countdown);
      if (dueMs > nowMs) this.#checkpoints.schedule(countdown, dueMs);
      return dueMs <= nowMs;
    });
    if (due.length === 0) return;
    this.#isCheckpointing = true;
    void this.#checkpoint(due).then(() => {
      this.#isCheckpointing = false;
    });
  }

  async #checkpoint(countdowns: readonly Countdown[]): Promise<void> {
    const checkpoints = countdowns.map((countdown) => {
      const { lease } = countdown;
      countdown.pendingCheckpoints += 1;
      const remainingMs = BigInt(Math.ceil(this.stateOf(lease).remainingMs));
      return { leaseId: lease.id, grantedIndex: lease.grantedIndex, remainingMs };
    });
    const outcome = await this.#propose(encodeCheckpointLeases(this.#options.term, checkpoints));
    for (const countdown of countdowns) {
      if (outcome !== "unknown") countdown.pendingCheckpoints -= 1;
      if (outcome === "applied") countdown.isInherited = false;
      if (!this.#countdowns.has(countdown.lease)) continue;
      this.#checkpoints.schedule(countdown, checkpointDueMs(countdown));
    }
  }

  /** Renewals that arrive together share one command. */
  #reopen(lease: KvLease): Promise<unknown> {
    if (this.#reopening === undefined || this.#reopening.leases.size >= BATCH_LEASES) {
      const leases = new Set<KvLease>();
      const applied = Promise.resolve().then(() => {
        if (this.#reopening?.leases === leases) this.#reopening = undefined;
        const checkpoints = [...leases].map(({ id, grantedIndex }) => ({ leaseId: id, grantedIndex }));
        return this.#options.propose(encodeCheckpointLeases(this.#options.term, checkpoints), {
          essential: true,
        });
      });
      this.#reopening = { leases, applied };
    }
    this.#reopening.leases.add(lease);
    return this.#reopening.applied;
  }

  async #propose(command: Uint8Array): Promise<WriteOutcome> {
    try {
      await this.#options.propose(command, PROPOSAL);
      return "applied";
    } catch (error) {
      return error instanceof RaftNodeError ? error.outcome : "unknown";
    }
  }
}

/**
 * Clients renew after a third of the TTL, so a lease that is idle for half of it is probably abandoned. Further checkpoints follow
 * for nodes that restart. A new leader records at once what it inherited, since it may not lead for long.
 */
function checkpointDueMs({ lease, deadlineMs, isInherited }: Countdown): number {
  const { ttlMs, checkpointMs } = lease;
  if (isInherited) return 0;
  if (checkpointMs === undefined) return deadlineMs - ttlMs + Math.min(ttlMs / 2, MAX_CHECKPOINT_INTERVAL_MS);
  const intervalMs = Math.min(Math.max(ttlMs / 10, MIN_CHECKPOINT_INTERVAL_MS), MAX_CHECKPOINT_INTERVAL_MS);
  return deadlineMs - checkpointMs + intervalMs;
}
