// Handles the requests of a stream concurrently, and keeps the order of the responses.

import type { EndListeners } from "./end-listeners.js";
import { Wakeup } from "./wakeup.js";

/**
 * Maps items concurrently, reading ahead until `limit` results are waiting. An error is thrown at its item's position.
 * @param ending stops the reading, even while it waits for an item. The results in flight are still yielded
 */
export async function* mapPipelined<T, R>(
  items: AsyncIterable<T>,
  limit: number,
  map: (item: T) => Promise<R>,
  ending: Pick<EndListeners, "onEnd">,
): AsyncGenerator<R> {
  const results: Promise<R>[] = [];
  let isReading = true;
  // The reader waits only while the queue is full, and the consumer only while it is empty.
  const wakeup = new Wakeup();
  const push = (result: Promise<R>): void => {
    // Avoid an unhandled rejection if the result rejects before it is awaited.
    result.catch(() => undefined);
    results.push(result);
    wakeup.wake();
  };
  const stop = (): void => {
    isReading = false;
    wakeup.wake();
  };
  const unlink = ending.onEnd(stop);
  const read = async (): Promise<void> => {
    try {
      for await (const item of items) {
        if (!isReading) return;
        push(map(item));
        if (results.length >= limit) await wakeup.wait();
        if (!isReading) return;
      }
    } catch (error) {
      if (isReading) push(Promise.reject(error));
    } finally {
      stop();
    }
  };
  void read();
  try {
    while (isReading || results.length > 0) {
      const result = results.shift();
      if (result === undefined) await wakeup.wait();
      else {
        wakeup.wake();
        yield await result;
      }
    }
  } finally {
    unlink();
    stop();
  }
}
