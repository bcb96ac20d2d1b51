// Renews and expires leases. A lease never ends before its TTL has passed since the last acknowledged renewal was requested.
//
// The leader renews leases in memory, so a new leader has to assume that each lease was renewed just before the election. A
// checkpoint removes that doubt: it is a replicated upper bound on the remaining time, which every node counts down from the
// moment when it applies it. The next renewal must first remove the checkpoint, through the log.

import { LeaseClock } from "../../../protocol/lease-clock.js";
import type { LogIndex, Term } from "../../../raft/core/types.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import { requireLeader } from "../../../raft/routing/leader-router.js";
import type { CallOptions } from "../../../raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import type { CommandFormats } from "../../../raft/runtime/ports/state-machine.js";
import type { ProposeOptions } from "../../../raft/runtime/requests/proposals.js";
import type { LedNode } from "../../../server/services/leader/leader-only.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import { mapInSlices, runInTurns } from "../../../util/work.js";
import { hasFeature } from "../kv-formats.js";
import type { KvLease, LeaseChange, LeaseReader } from "../metadata/kv-leases.js";
import { LeaseTerm } from "./lease-term.js";

/** The part of a RaftNode that the lessor uses. */
export interface LessorNode extends LedNode {
  readonly term: Term;
  propose(data: Uint8Array, options?: ProposeOptions): Promise<unknown>;
  readIndex(options?: CallOptions): Promise<LogIndex>;
  on(event: "transfer", listener: () => void): Cancel;
}

export interface LessorOptions {
  readonly node: LessorNode;
  readonly machine: {
    readonly leases: LeaseReader;
    readonly commandFormats: Pick<CommandFormats, "allowed">;
  };
  readonly clock: Clock;
}

export interface LeaseView {
  readonly lease: KvLease;
  readonly remainingMs: number;
}

export interface LeasePage {
  /** Only leases with a higher id are returned. */
  readonly afterId: bigint;
  readonly limit: number;
}

/**
 * A renewal relies on a confirmation of leadership that was requested at most this long ago. Any later leader was elected after
 * that request, and adds a grace period that is longer than this.
 */
const SHARED_CONFIRMATION_MS = 100;

interface Leadership {
  readonly term: Term;
  readonly deadlines: LeaseTerm;
  /** When the newest successful confirmation was requested, by the node's clock. */
  confirmedMs: number;
}

export class KvLessor {
  readonly #options: LessorOptions;
  readonly #clock: LeaseClock;
  readonly #cancels: readonly Cancel[];
  /** The deadlines from checkpoints that this node applied. Checkpoints that it loaded count from `#loadedMs`. */
  readonly #checkpointDeadlines = new WeakMap<KvLease, number>();
  #loadedMs = 0;
  #leadership: Leadership | undefined;
  #isTakingOver = false;

  constructor(options: LessorOptions) {
    const { node, machine, clock } = options;
    this.#options = options;
    this.#clock = new LeaseClock(clock, () => this.#tick());
    this.#cancels = [
      this.#clock.stop,
      machine.leases.onChange((change) => this.#changed(change)),
      node.on("transfer", () => this.#current?.deadlines.handOver()),
    ];
  }

  stop(): void {
    for (const cancel of this.#cancels) cancel();
  }

  /**
   * Renews a lease and returns its TTL, which counts from this call.
   * @param authorize throws if the caller may not renew the lease with the keys that it has now
   * @throws ServiceError `leaseNotFound`, RaftNodeError `notLeader`, or the errors of `readIndex`
   */
  async keep(id: bigint, call?: CallOptions, authorize?: () => void): Promise<number> {
    const { machine, clock } = this.#options;
    const requestedMs = clock.nowMs();
    const current = this.#current;
    // A missing lease may have been granted by a newer leader.
    const isKnown = current !== undefined && machine.leases.get(id) !== undefined;
    const leadership = isKnown ? current : await this.#confirm(call);
    const lease = machine.leases.get(id);
    if (lease === undefined) throw leaseNotFound(id);
    authorize?.();
    if (lease.isRestored) {
      const problem = `the store was restored from a backup, which ends all leases, lease ${id} too: grant a new one`;
      throw new ServiceError("leaseNotFound", problem);
    }
    // The deadline moves before the confirmation, so that the lease does not expire while it waits for a majority.
    const reopened = leadership.deadlines.renew(lease);
    const { isExpiring } = leadership.deadlines.stateOf(lease);
    if (reopened !== undefined) await reopened;
    if (isExpiring || requestedMs - leadership.confirmedMs > SHARED_CONFIRMATION_MS)
      await this.#confirm(call);
    if (this.#current !== leadership) throw leadershipChanged();
    if (machine.leases.get(id) !== lease || isExpiring) throw leaseNotFound(id);
    return lease.ttlMs;
  }

  /** Returns leases in the order of their ids. @throws the same errors as `keep` */
  async list(call?: CallOptions, page?: LeasePage): Promise<readonly LeaseView[]> {
    const { deadlines } = await this.#confirm(call);
    const { machine, clock } = this.#options;
    const views = mapInSlices(machine.leases.ids(page?.afterId).subarray(0, page?.limit), (id) => {
      const lease = machine.leases.get(id);
      return lease && { lease, remainingMs: deadlines.stateOf(lease).remainingMs };
    });
    return (await runInTurns(views, clock)).filter((view) => view !== undefined);
  }

  /** Returns undefined if there is no such lease. @throws the same errors as `keep` */
  async find(id: bigint, call?: CallOptions): Promise<LeaseView | undefined> {
    const { deadlines } = await this.#confirm(call);
    const lease = this.#options.machine.leases.get(id);
    return lease && { lease, remainingMs: deadlines.stateOf(lease).remainingMs };
  }

  /** Undefined unless this node is the leader and has caught up in its term. */
  get #current(): Leadership | undefined {
    const { isLeader, term } = this.#options.node;
    if (!isLeader || this.#leadership?.term !== term) this.#leadership = undefined;
    return this.#leadership;
  }

  /** Resolves when a majority has confirmed this node as the leader, and all earlier entries are applied. */
  async #confirm(call: CallOptions | undefined): Promise<Leadership> {
    const { node, clock } = this.#options;
    requireLeader(node);
    const { term } = node;
    const requestedMs = clock.nowMs();
    await node.readIndex(call);
    // Another leader may have confirmed the read.
    requireLeader(node);
    if (node.term !== term) throw leadershipChanged();
    const leadership = this.#current ?? { term, deadlines: this.#beginTerm(term), confirmedMs: requestedMs };
    leadership.confirmedMs = Math.max(leadership.confirmedMs, requestedMs);
    this.#leadership = leadership;
    return leadership;
  }

  #beginTerm(term: Term): LeaseTerm {
    const { node, machine } = this.#options;
    return new LeaseTerm({
      term,
      leases: machine.leases,
      nowMs: () => this.#clock.nowMs(),
      checkpointDeadlineMs: (lease) =>
        lease.checkpointMs === undefined
          ? undefined
          : (this.#checkpointDeadlines.get(lease) ?? this.#loadedMs + lease.checkpointMs),
      mayCheckpoint: () => hasFeature(machine.commandFormats.allowed, "leaseCheckpoints"),
      propose: async (data, options) => {
        if (this.#current?.term !== term) throw leadershipChanged();
        return node.propose(data, options);
      },
    });
  }

  #changed(change: LeaseChange): void {
    switch (change.kind) {
      case "granted":
        this.#current?.deadlines.granted(change.lease);
        return;
      case "checkpointed":
        this.#checkpointed(change.lease);
        return;
      case "ended":
        this.#current?.deadlines.ended(change.lease);
        return;
      case "loaded":
        this.#loadedMs = this.#clock.nowMs();
        this.#leadership = undefined;
    }
  }

  #checkpointed(lease: KvLease): void {
    const deadlines = this.#checkpointDeadlines;
    if (lease.checkpointMs === undefined) {
      deadlines.delete(lease);
      return;
    }
    // An earlier checkpoint still holds, and the time that each one takes to replicate must not add up.
    const deadlineMs = this.#clock.nowMs() + lease.checkpointMs;
    deadlines.set(lease, Math.min(deadlineMs, deadlines.get(lease) ?? deadlineMs));
  }

  #tick(): void {
    const { node, machine } = this.#options;
    const current = this.#current;
    if (current !== undefined) current.deadlines.tick();
    else if (node.isLeader && machine.leases.count > 0) void this.#takeOver();
  }

  async #takeOver(): Promise<void> {
    if (this.#isTakingOver) return;
    this.#isTakingOver = true;
    // After a failure, the next tick tries again.
    const leadership = await this.#confirm(undefined).catch(() => undefined);
    this.#isTakingOver = false;
    leadership?.deadlines.tick();
  }
}

function leadershipChanged(): RaftNodeError {
  return new RaftNodeError("readDropped", "leadership changed during the lease request");
}

export function leaseNotFound(id: bigint): ServiceError {
  return new ServiceError("leaseNotFound", `there is no lease ${id}: it has expired, or was revoked`);
}
