// Limits the number of open streams of one kind.

export class StreamLimit {
  #open = 0;

  /** @param refusal creates the error for a stream beyond the limit */
  constructor(
    private readonly max: number,
    private readonly refusal: () => Error,
  ) {}

  /** Yields the stream's items. It holds a slot from its first read until it ends. */
  async *run<T>(stream: AsyncIterable<T>): AsyncGenerator<T> {
    if (this.#open >= this.max) throw this.refusal();
    this.#open += 1;
    try {
      yield* stream;
    } finally {
      this.#open -= 1;
    }
  }
}
