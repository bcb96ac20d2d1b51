// Shares one run of a task among all callers that asked before it started. Callers that ask during a run share the next one.

export class SharedWork {
  #running: Promise<void> | undefined;
  #next: Promise<void> | undefined;

  constructor(private readonly work: () => Promise<unknown>) {}

  /** Resolves when a run that started after this call has finished. Rejects if that run, or the one in flight, fails. */
  done(): Promise<void> {
    if (this.#running === undefined) return this.#begin();
    this.#next ??= this.#running.then(() => this.#begin());
    return this.#next;
  }

  #begin(): Promise<void> {
    this.#next = undefined;
    const running = this.#run().finally(() => {
      if (this.#running === running) this.#running = undefined;
    });
    this.#running = running;
    return running;
  }

  async #run(): Promise<void> {
    await this.work();
  }
}
