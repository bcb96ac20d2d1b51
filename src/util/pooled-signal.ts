// Reuses AbortSignals that were never aborted. Creating one costs about as much as a small call.

import type { EndListeners } from "./end-listeners.js";

const MAX_POOLED = 1_024;
const pool: AbortController[] = [];

/** A signal that aborts with `ending`. It must not be used after `release`. */
export class PooledSignal {
  readonly #controller = pool.pop() ?? new AbortController();
  readonly signal: AbortSignal = this.#controller.signal;
  readonly #unlink: () => void;

  constructor(ending: Pick<EndListeners, "onEnd">) {
    this.#unlink = ending.onEnd(() => this.#controller.abort());
  }

  release(): void {
    this.#unlink();
    if (!this.signal.aborted && pool.length < MAX_POOLED) pool.push(this.#controller);
  }
}
