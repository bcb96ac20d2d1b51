// Decides the size of the flow-control windows of a connection's streams. Each paused stream holds up to one window, so hundreds of slow
// uploads would exceed the memory budget, and be cancelled. The windows therefore shrink while the connection holds much, and the
// uploads wait in their clients. A stream that is being read regains its window, or it would crawl over a long round trip.

import { DEFAULT_WINDOW_BYTES } from "./protocol.js";

export interface WindowLimits {
  readonly streamWindowBytes: number;
  readonly sessionWindowBytes: number;
}

export class StreamWindowSize {
  bytes: number;
  readonly #fullBytes: number;
  /** One stream alone never makes the windows shrink. */
  readonly #maxHeldBytes: number;
  /** The windows return at this level. By default it is that of two paused streams, which must not slow the others. */
  readonly #usualHeldBytes: number;
  /** The data that has arrived, and that no handler has taken yet. */
  #heldBytes = 0;

  constructor(
    { streamWindowBytes, sessionWindowBytes }: WindowLimits,
    private readonly announce: (bytes: number) => void,
  ) {
    this.bytes = streamWindowBytes;
    this.#fullBytes = streamWindowBytes;
    this.#maxHeldBytes = Math.max((sessionWindowBytes * 3) / 4, streamWindowBytes);
    this.#usualHeldBytes = sessionWindowBytes / 2;
  }

  /** Returns by how much a stream's window may exceed `bytes`. If it pauses, it then holds no more than it has just read in one go. */
  extraBytesAfter(unpausedBytes: number): number {
    return Math.max(0, Math.min(unpausedBytes, this.#fullBytes) - this.bytes);
  }

  received(bytes: number): void {
    this.#heldBytes += bytes;
  }

  /** Is called when a stream has had the chance to take what it received. */
  shrinkIfFull(): void {
    if (this.#heldBytes > this.#maxHeldBytes) this.#resize(Math.min(DEFAULT_WINDOW_BYTES, this.#fullBytes));
  }

  released(bytes: number): void {
    this.#heldBytes -= bytes;
    if (this.#heldBytes <= this.#usualHeldBytes) this.#resize(this.#fullBytes);
  }

  #resize(bytes: number): void {
    if (bytes === this.bytes) return;
    this.bytes = bytes;
    this.announce(bytes);
  }
}
