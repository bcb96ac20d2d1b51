// Asks a majority whether this node still leads, for the renewals and the clock of one term.

import { GRACE_MS, TICK_MS } from "../../protocol/lease-clock.js";
import type { Term } from "../../raft/core/types.js";
import type { CallOptions } from "../../raft/runtime/calls/calls.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { WithInternals } from "../../raft/runtime/node-internals.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { Clock } from "../../util/clock.js";
import { delay } from "../../util/delay.js";

export class Confirmations {
  #askedMs = Number.NEGATIVE_INFINITY;
  /** Since when this node has waited for a majority without a response. */
  #waitingSinceMs: number | undefined;
  #inFlight = 0;
  /** The shared round that has not begun yet. */
  #next: Promise<void> | undefined;

  constructor(
    private readonly node: Pick<RaftNode, "isLeader" | "term"> & WithInternals<"confirmMajority">,
    private readonly term: Term,
    private readonly clock: Clock,
  ) {}

  /** Whether the majority is silent, so that no holder can renew. The grace period covers the time that it takes to notice. */
  get isOverdue(): boolean {
    return this.#waitingSinceMs !== undefined && this.clock.nowMs() - this.#waitingSinceMs >= GRACE_MS;
  }

  /** Resolves when it is certain that no later leader was elected before this call. */
  async confirm(options: CallOptions): Promise<void> {
    this.#askedMs = this.clock.nowMs();
    this.#waitingSinceMs ??= this.#askedMs;
    this.#inFlight += 1;
    try {
      await this.node.internals.confirmMajority(options);
    } finally {
      this.#inFlight -= 1;
    }
    // A round is retried with the next leader, whose confirmation says nothing about this term.
    if (!this.node.isLeader || this.node.term !== this.term)
      throw new RaftNodeError("notLeader", "leadership changed during the renewal");
    // No probe begins while a later round is in flight, so that round must show an outage.
    this.#waitingSinceMs = this.#inFlight > 0 ? this.clock.nowMs() : undefined;
  }

  /** Like `confirm`, for renewals that can wait. However many there are, they cause one round in a tick. */
  confirmSoon(): Promise<void> {
    this.#next ??= delay(this.clock, Math.max(0, this.#askedMs + TICK_MS - this.clock.nowMs())).then(() => {
      this.#next = undefined;
      return this.confirm({});
    });
    return this.#next;
  }

  /** Begins a round if the last one has failed or is older than this. A leader that is cut off gets no renewal that would begin one. */
  probe(intervalMs: number): void {
    const isDue = this.#waitingSinceMs !== undefined || this.clock.nowMs() - this.#askedMs >= intervalMs;
    if (isDue && this.#inFlight === 0) this.confirm({}).catch(() => {});
  }
}
