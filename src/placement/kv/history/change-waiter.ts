// Lets a watch wait for the next change of its keys. A busy watch waits after every response, so the timer and the abort listener
// are kept from one wait to the next.

import type { Cancel, Clock } from "../../../node/ports.js";
import type { KeySpan } from "../kv-key-range.js";
import type { KvHistory } from "./kv-history.js";

export interface ChangeWaiterOptions {
  readonly history: Pick<KvHistory, "head" | "onChange">;
  readonly span: KeySpan;
  readonly clock: Clock;
  readonly signal: AbortSignal;
}

export class ChangeWaiter {
  readonly #options: ChangeWaiterOptions;
  #finish: ((next: bigint | undefined) => void) | undefined;
  #cancelTimer: Cancel | undefined;
  readonly #interrupt = (): void => this.#finish?.(this.#options.history.head + 1n);
  /** A cancelled watch may be suspended at a `yield` and never resume, so the timer cannot wait for `close`. */
  readonly #abort = (): void => {
    this.close();
    this.#interrupt();
  };

  constructor(options: ChangeWaiterOptions) {
    this.#options = options;
    options.signal.addEventListener("abort", this.#abort, { once: true });
  }

  /**
   * Resolves with the next revision that may concern the watch, or undefined if that is not known.
   * @param timeoutMs the timer of an earlier wait may end this one sooner
   */
  wait(timeoutMs: number): Promise<bigint | undefined> {
    const { history, span, clock } = this.#options;
    this.#cancelTimer ??= clock.after(timeoutMs, () => {
      this.#cancelTimer = undefined;
      this.#interrupt();
    });
    return new Promise((resolve) => {
      const finish = (next: bigint | undefined): void => {
        this.#finish = undefined;
        cancelChange();
        resolve(next);
      };
      const cancelChange = history.onChange(span, finish);
      this.#finish = finish;
    });
  }

  close(): void {
    this.#cancelTimer?.();
    this.#options.signal.removeEventListener("abort", this.#abort);
  }
}
