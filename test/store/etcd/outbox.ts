// A queue with many writers and one reader, for the requests of a stream.

import { Wakeup } from "../../../src/util/wakeup.js";

interface Waiting<T> {
  readonly item: T;
  readonly taken: () => void;
}

export class Outbox<T> {
  readonly #waiting: Waiting<T>[] = [];
  readonly #reader = new Wakeup();
  #ended = false;

  /** Resolves when the reader has taken the item or has stopped, so writers wait for a slow reader. */
  push(item: T): Promise<void> {
    if (this.#ended) return Promise.resolve();
    return new Promise((taken) => {
      this.#waiting.push({ item, taken });
      this.#reader.wake();
    });
  }

  /** The reader still receives the queued items. */
  end(): void {
    this.#ended = true;
    this.#reader.wake();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<T> {
    try {
      for (;;) {
        const next = this.#waiting[0];
        if (next !== undefined) {
          // It stays in the queue meanwhile, so that its writer is released if the reader stops here.
          yield next.item;
          this.#waiting.shift();
          next.taken();
        } else if (this.#ended) {
          return;
        } else {
          await this.#reader.wait();
        }
      }
    } finally {
      this.#ended = true;
      for (const { taken } of this.#waiting.splice(0)) taken();
    }
  }
}
