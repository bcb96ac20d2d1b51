// Runs tasks one at a time, in the order in which they were added.

import PQueue from "p-queue";

export class SerialQueue {
  /** Exists only while there are tasks, because each of thousands of groups has several queues that are mostly idle. */
  #queue: PQueue | undefined;

  /** Resolves with the result of the task, which never starts before this call returns. A failure does not affect later tasks. */
  add<T>(task: () => Promise<T>): Promise<T> {
    this.#queue ??= new PQueue({ concurrency: 1 }).once("idle", () => {
      this.#queue = undefined;
    });
    return this.#queue.add(() => Promise.resolve().then(task));
  }

  /** Resolves when the tasks that were added so far have ended. Never rejects. */
  async settled(): Promise<void> {
    await this.#queue?.add(() => {});
  }
}
