// How much the other side may send before it is told that there is room again.

export class ReceiveWindow {
  #free: number;
  /** What is free again, and not yet announced. */
  #unannounced = 0;

  constructor(private readonly bytes: number) {
    this.#free = bytes;
  }

  /** So much came. Returns whether it was allowed to. */
  take(bytes: number): boolean {
    this.#free -= bytes;
    return this.#free >= 0;
  }

  /** So much of it needs no room any more. Returns what is to be announced now; only when it is much. */
  release(bytes: number): number {
    this.#unannounced += bytes;
    if (this.#unannounced * 2 < this.bytes) return 0;
    const announced = this.#unannounced;
    this.#free += announced;
    this.#unannounced = 0;
    return announced;
  }
}
