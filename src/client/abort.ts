// Cancellation for the client's streams: iterators that can be closed at any time.

import { abortedWith } from "../util/aborted-with.js";
import { interruptible } from "../util/interruptible.js";
import { nextTurn } from "../util/next-turn.js";
import { checkedSignal } from "../util/shared-signal.js";
import { systemClock } from "../util/system-clock.js";
import { invalidArgument } from "./error.js";

/**
 * Wraps the generator from `run` so that `return()` ends it immediately. An ordinary generator would keep running while a caller
 * waits in `next()`. The calls in `run` must listen to the controller's signal. It also aborts when `signal` does and when
 * iteration ends, because the streams of connect-es 2.1 stay open after their loop exits.
 */
export function cancellable<T>(
  signal: AbortSignal | undefined,
  run: (ending: AbortController) => AsyncGenerator<T>,
): AsyncGenerator<T> {
  const returned = new AbortController();
  async function* untilReturned() {
    let ending: AbortController | undefined;
    try {
      ending = abortedWith(checkedSignal(signal, invalidArgument), returned.signal);
      yield* run(ending);
    } catch (error) {
      if (!returned.signal.aborted) throw error;
    } finally {
      ending?.abort();
      if (!returned.signal.aborted) await nextTurn(systemClock);
    }
  }
  return interruptible(untilReturned(), () => returned.abort());
}
