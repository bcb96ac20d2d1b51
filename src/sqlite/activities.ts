// The asynchronous work on a state's files, which must end before they are closed.

import { SerialQueue } from "../util/serial-queue.js";

export class Activities {
  readonly #closing = new AbortController();
  readonly #running = new Set<Promise<unknown>>();
  readonly #writes = new SerialQueue();
  #waitingWrites = 0;

  /** It is aborted when the machine closes. */
  get signal(): AbortSignal {
    return this.#closing.signal;
  }

  /** Whether a command can be applied at once. */
  get mayWrite(): boolean {
    return this.#waitingWrites === 0;
  }

  /** Rejects if the machine is closing. */
  async run<T>(work: () => Promise<T>): Promise<T> {
    this.signal.throwIfAborted();
    return await this.track(work());
  }

  /** Runs work that writes the state, one at a time, because SQLite has one writer. */
  write<T>(work: () => Promise<T>): Promise<T> {
    return this.run(async () => {
      this.#waitingWrites += 1;
      try {
        return await this.#writes.add(work);
      } finally {
        this.#waitingWrites -= 1;
      }
    });
  }

  track<T>(work: Promise<T>): Promise<T> {
    const end = (): void => void this.#running.delete(work);
    this.#running.add(work);
    work.then(end, end);
    return work;
  }

  /** Aborts what can be aborted, and waits for the rest. */
  async end(): Promise<void> {
    this.#closing.abort(new Error("the state machine is closed"));
    while (this.#running.size > 0) await Promise.allSettled(this.#running);
  }
}
