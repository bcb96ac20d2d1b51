// Runs tasks for many peers with limited concurrency. Peers take turns, however many tasks are queued for one of them.

import { TaskQueue } from "../../../util/task-queue.js";
import type { NodeId } from "../../core/types.js";

export class FairQueue {
  readonly #queue: TaskQueue;
  /** The round of the task that started last. */
  #round = 0;
  /** The round of each peer's last task. A round has at most one task per peer. */
  readonly #lastRounds = new Map<NodeId, number>();

  constructor(concurrency: number) {
    this.#queue = new TaskQueue(concurrency);
  }

  /** @param run never rejects */
  add(to: NodeId, run: () => Promise<void>): void {
    const round = Math.max(this.#round, (this.#lastRounds.get(to) ?? 0) + 1);
    this.#lastRounds.set(to, round);
    const begin = () => {
      this.#round = round;
      return run();
    };
    void this.#queue.add(begin, { priority: -round });
  }

  /** Resets the peer's turn after its tasks were cancelled, so that new tasks do not queue behind them. */
  forget(to: NodeId): void {
    this.#lastRounds.delete(to);
  }

  onIdle(): Promise<void> {
    return this.#queue.onIdle();
  }
}
