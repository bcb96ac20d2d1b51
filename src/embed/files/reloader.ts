// Checks files for changes at an interval and on demand, one check at a time.

import type { Cancel, Clock } from "../../node/ports.js";

export class Reloader {
  readonly #stop: Cancel;
  #underWay: Promise<boolean> | undefined;

  /** @param look resolves with true if something has changed. It must not reject. */
  constructor(
    clock: Clock,
    intervalMs: number,
    private readonly look: () => Promise<boolean>,
  ) {
    this.#stop = clock.every(intervalMs, () => {
      if (this.#underWay === undefined) void this.reload();
    });
  }

  async reload(): Promise<boolean> {
    // A check in flight may have read the file before it changed, so run another one after it.
    const underWay = (this.#underWay ?? Promise.resolve(false)).then(() => this.look());
    this.#underWay = underWay;
    const isNew = await underWay;
    if (this.#underWay === underWay) this.#underWay = undefined;
    return isNew;
  }

  close(): void {
    this.#stop();
  }
}
