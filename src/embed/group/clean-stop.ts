// Stops the node of a group so that its next start has no acknowledged command to apply. That start may have edited handlers.

import { TypedStateMachine } from "../../machine/typed-state-machine.js";
import type { Clock, StateMachine } from "../../node/ports.js";
import type { RaftNode } from "../../node/raft-node.js";
import { delay } from "../../util/delay.js";
import type { PoisonGuard } from "./poison/poison-guard.js";

/** The groups of a process stop at the same time, so they share this timeout. */
const SAVE_MS = 10_000;
const POLL_MS = 10;

export class CleanStop {
  #isPrepared = false;

  constructor(
    private readonly node: RaftNode,
    private readonly stateMachine: StateMachine,
    private readonly guard: Pick<PoisonGuard, "hasReplayed">,
    private readonly clock: Clock,
  ) {}

  /** Lets a follower apply its last entries, which the leader acknowledges before it reports their commit. */
  async prepare(timeoutMs: number): Promise<void> {
    const { node, stateMachine, clock } = this;
    this.#isPrepared = true;
    if (stateMachine.inMemory !== true && !(stateMachine instanceof TypedStateMachine)) return;
    const untilMs = clock.nowMs() + timeoutMs;
    const { lastIndex } = node.status();
    while (node.applied < lastIndex && this.#canAdvance && clock.nowMs() < untilMs)
      await delay(clock, POLL_MS);
  }

  /** Without `prepare`, as when the group is removed, the state is not saved. */
  stop(): Promise<void> {
    const saveMs = this.#isPrepared && !this.#mayHaveMisreadLog ? SAVE_MS : 0;
    // Leadership has already been transferred if that was possible, so do not wait again.
    return this.node.stop({ handOverMs: 0, saveMs });
  }

  get #canAdvance(): boolean {
    const { applied, commit, failure, impairment, isLeader, leaderId } = this.node;
    if (failure !== undefined || impairment !== undefined) return false;
    return applied < commit || (leaderId !== undefined && !isLeader);
  }

  /** The data of an undeclared field may exist only as commands in the log, which a rollback must apply again. */
  get #mayHaveMisreadLog(): boolean {
    const { stateMachine, guard } = this;
    if (!(stateMachine instanceof TypedStateMachine && stateMachine.inMemory)) return false;
    return guard.hasReplayed && stateMachine.hadUndeclaredNames;
  }
}
