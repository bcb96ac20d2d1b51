// Translates the errors of a stream. An async generator that does the same costs several promises for each item.

/** @param open is called when the stream is first read */
export function mapStreamErrors<T>(
  open: () => AsyncIterable<T>,
  translate: (error: unknown) => unknown,
): AsyncIterableIterator<T> {
  return new MappedStream(open, translate);
}

class MappedStream<T> implements AsyncIterableIterator<T> {
  #source: AsyncIterator<T> | undefined;

  constructor(
    private readonly open: () => AsyncIterable<T>,
    private readonly translate: (error: unknown) => unknown,
  ) {}

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<T>> {
    try {
      this.#source ??= iteratorOf(this.open());
      return this.#source.next().catch(this.#fail);
    } catch (error) {
      return this.#fail(error);
    }
  }

  async return(): Promise<IteratorResult<T>> {
    await this.#source?.return?.().catch(this.#fail);
    return { done: true, value: undefined };
  }

  throw(error: unknown): Promise<IteratorResult<T>> {
    return this.#source?.throw?.(error).catch(this.#fail) ?? this.#fail(error);
  }

  readonly #fail = async (error: unknown): Promise<never> => {
    throw this.translate(error);
  };
}

/** A handler in JavaScript may return a synchronous iterable, which `for await` accepts too. */
function iteratorOf<T>(items: AsyncIterable<T>): AsyncIterator<T> {
  return items[Symbol.asyncIterator]?.() ?? delegate(items);
}

async function* delegate<T>(items: AsyncIterable<T>): AsyncGenerator<T> {
  yield* items;
}
