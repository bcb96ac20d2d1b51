// Limits the tasks in flight per caller and queues the rest, so that one busy caller does not delay the others.

import { TaskQueue } from "../../util/task-queue.js";

export class CallerLimit {
  /** A caller has a queue only while it has tasks. */
  readonly #queues = new Map<string, TaskQueue>();

  /**
   * @param maxInFlight the maximum number of tasks in flight per caller
   * @param maxWaiting the maximum number of queued tasks per caller
   */
  constructor(
    private readonly maxInFlight: number,
    private readonly maxWaiting: number,
    private readonly refusal: () => Error,
  ) {}

  /** Runs `work` when the caller has capacity. Rejects with `refusal()` if the caller's queue is full. */
  async run<T>(name: string, work: () => Promise<T>): Promise<T> {
    const queue = this.#queues.get(name) ?? this.#createQueue(name);
    if (queue.size >= this.maxWaiting) throw this.refusal();
    return queue.add(work);
  }

  #createQueue(name: string): TaskQueue {
    const queue = new TaskQueue(this.maxInFlight);
    queue.addEventListener("idle", () => this.#queues.delete(name));
    this.#queues.set(name, queue);
    return queue;
  }
}
