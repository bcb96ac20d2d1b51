// Cancellation for the client's calls and streams: temporarily linked signals, and iterators that can be closed at any time.

import { interruptible } from "../util/interruptible.js";
import { checkedSignal, onAbortOf } from "../util/shared-signal.js";
import { invalidArgument } from "./error.js";

/**
 * Returns a controller that also aborts when any of `signals` does, with that signal's reason. Always abort it when done, to
 * remove its listeners. `AbortSignal.any` is avoided because Node.js 20 retains memory for each result as long as the source
 * signals live.
 */
export function abortedWith(...signals: readonly (AbortSignal | undefined)[]): AbortController {
  const own = new AbortController();
  const sources = signals.filter((signal) => signal !== undefined);
  const follow = () => own.abort(sources.find(({ aborted }) => aborted)?.reason);
  for (const source of sources) onAbortOf(own.signal, onAbortOf(source, follow));
  if (sources.some(({ aborted }) => aborted)) follow();
  return own;
}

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
    const ending = abortedWith(checkedSignal(signal, invalidArgument), returned.signal);
    try {
      yield* run(ending);
    } catch (error) {
      if (!returned.signal.aborted) throw error;
    } finally {
      ending.abort();
    }
  }
  return interruptible(untilReturned(), () => returned.abort());
}
