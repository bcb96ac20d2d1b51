// Iterates over a stream's requests in handlers that must be able to stop without waiting for a silent client.

import { onAbortOf } from "./shared-signal.js";

/** Yields items until the signal aborts, even if it is waiting for the next item at that moment. */
export async function* untilAborted<T>(items: AsyncIterable<T>, signal: AbortSignal): AsyncGenerator<T> {
  const iterator = items[Symbol.asyncIterator]();
  while (!signal.aborted) {
    // Racing every item against one shared promise would retain them all until the stream ends.
    const item = await new Promise<IteratorResult<T> | undefined>((resolve, reject) => {
      const unlink = onAbortOf(signal, () => resolve(undefined));
      iterator.next().then(resolve, reject).finally(unlink);
    });
    if (item === undefined || item.done === true) return;
    yield item.value;
  }
}
