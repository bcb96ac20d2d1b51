// Looks at files at an interval, and whenever it is asked to: one look at a time.

import type { Cancel, Clock } from "../../node/ports.js";

export class Reloader {
  readonly #stop: Cancel;
  #underWay: Promise<boolean> | undefined;

  /** @param look resolves with whether there was something new; never rejects */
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
    // A look under way may have read a file before it changed.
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
