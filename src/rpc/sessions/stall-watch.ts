// Aborts a long operation that stops making progress. A deadline would not work, because a large transfer can take an hour.

import type { Cancel, Clock } from "../../util/clock.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { TransportError } from "../transport-errors.js";

export class StallWatch {
  readonly #controller = new AbortController();
  readonly #cancelInterval: Cancel;
  readonly #unlinkOuter: Cancel | undefined;
  #movedAtMs: number;

  constructor(
    private readonly clock: Clock,
    limitMs: number,
    outer?: AbortSignal,
  ) {
    this.#movedAtMs = clock.nowMs();
    if (outer?.aborted === true) this.#controller.abort(outer.reason);
    this.#unlinkOuter = outer && onAbortOf(outer, () => this.#controller.abort(outer.reason));
    this.#cancelInterval = clock.every(Math.max(1, limitMs / 4), () => {
      if (clock.nowMs() - this.#movedAtMs < limitMs) return;
      this.#controller.abort(new TransportError("frozen", `no data was transferred for ${limitMs} ms`));
    });
  }

  /** Aborts when there was no progress for too long, or when the outer signal does. */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  moved(): void {
    this.#movedAtMs = this.clock.nowMs();
  }

  /** Aborts for another reason. */
  abort(reason: TransportError): void {
    this.#controller.abort(reason);
  }

  /** Settles as `work` does, or rejects with the reason as soon as the signal fires. */
  async guard<T>(work: Promise<T>): Promise<T> {
    const signal = this.signal;
    if (signal.aborted) {
      work.catch(() => {});
      throw signal.reason;
    }
    let onAbort: () => void = () => {};
    const aborted = new Promise<never>((_resolve, reject) => {
      onAbort = () => reject(signal.reason);
      signal.addEventListener("abort", onAbort, { once: true });
    });
    try {
      return await Promise.race([work, aborted]);
    } finally {
      signal.removeEventListener("abort", onAbort);
    }
  }

  stop(): void {
    this.#cancelInterval();
    this.#unlinkOuter?.();
  }
}
