// The requests of a stream, for handlers that must not wait for a silent client when they are to end.

import { onAbortOf } from "./shared-signal.js";

/** Ends when the signal fires, whether or not there is another one to come. */
export async function* untilAborted<T>(items: AsyncIterable<T>, signal: AbortSignal): AsyncGenerator<T> {
  const iterator = items[Symbol.asyncIterator]();
  while (!signal.aborted) {
    // A race against one promise for all of them would keep each until the last.
    const item = await new Promise<IteratorResult<T> | undefined>((resolve, reject) => {
      const unlink = onAbortOf(signal, () => resolve(undefined));
      iterator.next().then(resolve, reject).finally(unlink);
    });
    if (item === undefined || item.done === true) return;
    yield item.value;
  }
}
