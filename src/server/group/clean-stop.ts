// Stops the node of a group so that its next start has no acknowledged command to apply. That start may have edited handlers.

import type { ProgressStatus } from "../../raft/core/status.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { Clock } from "../../util/clock.js";
import { delay } from "../../util/delay.js";
import type { MachineTraits } from "./kinds/group-kind.js";
import type { PoisonGuard } from "./poison/poison-guard.js";

/** The groups of a process stop at the same time, so they share this timeout. */
const SAVE_MS = 10_000;
const POLL_MS = 10;

export class CleanStop {
  #isPrepared = false;

  constructor(
    private readonly node: RaftNode,
    private readonly traits: Pick<MachineTraits, "runsHandlers" | "hadUndeclaredNames">,
    private readonly guard: Pick<PoisonGuard, "hasReplayed">,
    private readonly clock: Clock,
  ) {}

  /** Lets the followers learn what this leader has committed. If they are stopping too, no later leader tells them. */
  async informFollowers(timeoutMs: number): Promise<void> {
    const { node, clock } = this;
    if (!this.traits.runsHandlers() || !node.isLeader || node.isIdle) return;
    // Only the responses to heartbeats report what the followers know.
    node.internals.wake();
    const { commit } = node;
    const isUninformed = ({ committedIndex, recentActive, state }: ProgressStatus): boolean =>
      committedIndex < commit && (recentActive || state === "Replicate");
    const untilMs = clock.nowMs() + Math.min(timeoutMs, node.electionTimeoutMs);
    await this.#waitUntil(() => !node.status().progress.some(isUninformed), untilMs);
  }

  /** Applies the last entries. A leader acknowledges them before it reports their commit, and before a minority has them. */
  async prepare(timeoutMs: number): Promise<void> {
    const { node, clock } = this;
    this.#isPrepared = true;
    if (!this.traits.runsHandlers() || (node.isIdle && node.applied === node.commit) || !this.#canAdvance)
      return;
    const untilMs = clock.nowMs() + timeoutMs;
    // The replicas of an idle group know all commits.
    if (!node.isLeader && !node.isIdle) {
      let hasEnded = false;
      void Promise.allSettled([node.readIndex({ deadlineMs: timeoutMs })]).then(() => {
        hasEnded = true;
      });
      await this.#waitUntil(() => hasEnded, untilMs);
    }
    const { commit } = node;
    await this.#waitUntil(() => node.applied >= commit, untilMs);
  }

  /** Without `prepare`, as when the group is removed, the state is not saved. */
  stop(): Promise<void> {
    const saveMs = this.#isPrepared && !this.#mayHaveMisreadLog ? SAVE_MS : 0;
    // Leadership has already been transferred if that was possible, so do not wait again.
    return this.node.stop({ handOverMs: 0, saveMs });
  }

  async #waitUntil(isDone: () => boolean, untilMs: number): Promise<void> {
    while (!isDone() && this.#canAdvance && this.clock.nowMs() < untilMs) await delay(this.clock, POLL_MS);
  }

  get #canAdvance(): boolean {
    const { applied, commit, state, impairment, leaderId } = this.node.status();
    if (state !== "running" || impairment !== undefined) return false;
    return applied < commit || leaderId !== undefined;
  }

  /** The data of an undeclared field may exist only as commands in the log, which a rollback must apply again. */
  get #mayHaveMisreadLog(): boolean {
    return this.guard.hasReplayed && this.traits.hadUndeclaredNames();
  }
}
