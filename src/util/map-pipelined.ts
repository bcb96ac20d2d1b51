// Handles the requests of a stream concurrently, and keeps the order of the responses.

/** Maps items concurrently, reading ahead until `limit` results are waiting. An error is thrown at its item's position. */
export async function* mapPipelined<T, R>(
  items: AsyncIterable<T>,
  limit: number,
  map: (item: T) => Promise<R>,
): AsyncGenerator<R> {
  const results: Promise<R>[] = [];
  let isReading = true;
  let isClosed = false;
  // The reader waits only while the queue is full, and the consumer only while it is empty.
  let wake = (): void => {};
  const woken = (): Promise<void> =>
    new Promise((resolve) => {
      wake = resolve;
    });
  const push = (result: Promise<R>): void => {
    // Avoid an unhandled rejection if the result rejects before it is awaited.
    result.catch(() => undefined);
    results.push(result);
    wake();
  };
  const read = async (): Promise<void> => {
    try {
      for await (const item of items) {
        if (isClosed) return;
        push(map(item));
        if (results.length >= limit) await woken();
        if (isClosed) return;
      }
    } catch (error) {
      push(Promise.reject(error));
    } finally {
      isReading = false;
      wake();
    }
  };
  void read();
  try {
    while (isReading || results.length > 0) {
      const result = results.shift();
      if (result === undefined) await woken();
      else {
        wake();
        yield await result;
      }
    }
  } finally {
    isClosed = true;
    wake();
  }
}
