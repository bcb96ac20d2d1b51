// A flow-control window for received data.

export class ReceiveWindow {
  #free: number;
  /** Bytes that were released, but not yet announced with WINDOW_UPDATE. */
  #unannounced = 0;
  #extraBytes = 0;

  constructor(private readonly bytes: number) {
    this.#free = bytes;
  }

  /** Records received bytes. Returns false if they exceed the window. */
  take(bytes: number): boolean {
    this.#free -= bytes;
    return this.#free >= 0;
  }

  /** Makes the window larger than its setting. The next increments add the difference, or withhold it. */
  setExtra(bytes: number): void {
    this.#unannounced += bytes - this.#extraBytes;
    this.#extraBytes = bytes;
  }

  /**
   * Releases bytes. Returns the increment to announce, which is 0 until half of the window is free.
   * @param currentBytes the size to which the window has shrunk. `take` still allows the full size, for the data in flight
   */
  release(bytes: number, currentBytes: number = this.bytes): number {
    this.#unannounced += bytes;
    if (this.#unannounced * 2 < currentBytes) return 0;
    const announced = this.#unannounced;
    this.#free += announced;
    this.#unannounced = 0;
    return announced;
  }
}
