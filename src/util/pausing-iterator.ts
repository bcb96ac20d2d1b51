// An async generator costs several promises for each item. This iterator costs one, and waits only where its generator asks to.

/** Yields items, and promises that must not reject. It continues when such a promise has resolved. */
export type PausingGenerator<Item> = Generator<Item | Promise<void>, void, void>;

/** Calls that overlap are served in order, as by an async generator. */
export class PausingIterator<Item> implements AsyncIterator<Item, void> {
  #pause: Promise<void> | undefined;

  constructor(private readonly generator: PausingGenerator<Item>) {}

  async next(): Promise<IteratorResult<Item, void>> {
    for (;;) {
      while (this.#pause !== undefined) await this.#pause;
      const { done, value } = this.generator.next();
      if (done === true) return { value: undefined, done };
      if (!(value instanceof Promise)) return { value, done: false };
      this.#pause = value;
      void value.then(() => {
        this.#pause = undefined;
      });
    }
  }

  async return(): Promise<IteratorResult<Item, void>> {
    while (this.#pause !== undefined) await this.#pause;
    this.generator.return();
    return { value: undefined, done: true };
  }
}
