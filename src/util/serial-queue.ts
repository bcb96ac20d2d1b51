// Runs tasks one at a time, in the order in which they were added. p-queue would stop under Jest's fake timers.

const ignore = (): void => {};

export class SerialQueue {
  #last: Promise<void> = Promise.resolve();

  /** Resolves with the result of the task, which never starts before this call returns. A failure does not affect later tasks. */
  async add<T>(task: () => Promise<T>): Promise<T> {
    const result = this.#last.then(() => task());
    this.#last = result.then(ignore, ignore);
    return await result;
  }

  /** Resolves when the tasks that were added so far have ended. Never rejects. */
  settled(): Promise<void> {
    return this.#last;
  }
}
