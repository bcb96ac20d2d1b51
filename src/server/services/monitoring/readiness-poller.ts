// Checks a node's readiness on one timer for any number of followers. The timer runs only while there are any.

import type { Clock } from "../../../util/clock.js";
import { delay } from "../../../util/delay.js";
import { Bag } from "../../../util/ring-map.js";
import { onAbortOf } from "../../../util/shared-signal.js";
import { Wakeup } from "../../../util/wakeup.js";

export class ReadinessPoller {
  readonly #followers = new Bag<() => void>();
  #polling: AbortController | undefined;
  /** Undefined until the first check has finished. */
  #isReady: boolean | undefined;

  /** @param check must not reject */
  constructor(
    private readonly check: () => Promise<boolean>,
    private readonly clock: Clock,
    private readonly intervalMs: number,
  ) {}

  /** Yields the value that `describe` returns for the current readiness, and then each change of it, until `signal` aborts. */
  async *follow<T>(describe: (isReady: boolean) => T, signal: AbortSignal): AsyncGenerator<T> {
    const wakeup = new Wakeup();
    let last: T | undefined;
    const current = (): T | undefined => (this.#isReady === undefined ? undefined : describe(this.#isReady));
    const remove = this.#followers.add(() => {
      if (current() !== last) wakeup.wake();
    });
    const leave = (): void => {
      if (remove() && this.#followers.size === 0) this.#stop();
      wakeup.wake();
    };
    // A cancelled stream may be suspended at a `yield`, and never reach `finally`.
    const unlink = onAbortOf(signal, leave);
    if (this.#polling === undefined) void this.#poll();
    try {
      while (!signal.aborted) {
        const next = current();
        if (next === undefined || next === last) await wakeup.wait();
        else {
          last = next;
          yield next;
        }
      }
    } finally {
      unlink();
      leave();
    }
  }

  async #poll(): Promise<void> {
    this.#polling = new AbortController();
    const { signal } = this.#polling;
    while (!signal.aborted) {
      const isReady = await this.check();
      if (signal.aborted) return;
      this.#isReady = isReady;
      for (const notify of this.#followers.values()) notify();
      await delay(this.clock, this.intervalMs, signal);
    }
  }

  #stop(): void {
    this.#polling?.abort();
    this.#polling = undefined;
    this.#isReady = undefined;
  }
}
