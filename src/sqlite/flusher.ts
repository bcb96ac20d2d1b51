// Flushes a write-ahead log in the background. Raft's log has every command, so no write needs to wait for that.

import { SerialQueue } from "../util/serial-queue.js";
import { flushFile } from "./state-files.js";

const FLUSH_DELAY_MS = 250;

export class Flusher {
  readonly #flushes = new SerialQueue();
  #writtenIndex: bigint;
  #durableIndex: bigint;
  #isScheduled = false;
  #timer: NodeJS.Timeout | undefined;
  /** After a failed flush, a later one may succeed although the data is lost. */
  #failure: { readonly cause: unknown } | undefined;

  /** @param index is durable already */
  constructor(
    private readonly file: string,
    index: bigint,
    private readonly onFailure: (cause: unknown) => void,
  ) {
    this.#writtenIndex = index;
    this.#durableIndex = index;
  }

  get durableIndex(): bigint {
    return this.#durableIndex;
  }

  written(index: bigint): void {
    this.#writtenIndex = index;
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#timer = setTimeout(() => this.#flush().catch(this.onFailure), FLUSH_DELAY_MS).unref();
  }

  /** Flushes at once, and for the last time. */
  finish(): Promise<void> {
    clearTimeout(this.#timer);
    return this.#flush();
  }

  /** Resolves when the file is no longer used. */
  abandon(): Promise<void> {
    clearTimeout(this.#timer);
    return this.#flushes.settled();
  }

  #flush(): Promise<void> {
    return this.#flushes.add(async () => {
      if (this.#failure !== undefined) throw this.#failure.cause;
      this.#isScheduled = false;
      const index = this.#writtenIndex;
      if (index === this.#durableIndex) return;
      await flushFile(this.file).catch((cause: unknown) => {
        this.#failure = { cause };
        throw cause;
      });
      this.#durableIndex = index;
    });
  }
}
