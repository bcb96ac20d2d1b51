// Checks files for changes at an interval and on demand, one check at a time.

import type { Cancel, Clock } from "../../util/clock.js";

export class Reloader {
  readonly #stop: Cancel;
  #inFlight: Promise<boolean> | undefined;

  /** @param check resolves with true if something has changed. It must not reject. */
  constructor(
    clock: Clock,
    intervalMs: number,
    private readonly check: () => Promise<boolean>,
  ) {
    this.#stop = clock.every(intervalMs, () => {
      if (this.#inFlight === undefined) void this.reload();
    });
  }

  async reload(): Promise<boolean> {
    // A check in flight may have read the file before it changed, so run another one after it.
    const inFlight = (this.#inFlight ?? Promise.resolve(false)).then(() => this.check());
    this.#inFlight = inFlight;
    const isNew = await inFlight;
    if (this.#inFlight === inFlight) this.#inFlight = undefined;
    return isNew;
  }

  close(): void {
    this.#stop();
  }
}
