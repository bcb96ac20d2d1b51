// Links signals for as long as a call or a stream lasts.

import { onAbortOf } from "./shared-signal.js";

/**
 * Returns a controller that also aborts when any of `signals` does, with that signal's reason. Always abort it when done, to
 * remove its listeners.
 */
export function abortedWith(...signals: readonly (AbortSignal | undefined)[]): AbortController {
  const own = new AbortController();
  const sources = signals.filter((signal) => signal !== undefined);
  const follow = () => own.abort(sources.find(({ aborted }) => aborted)?.reason);
  for (const source of sources) onAbortOf(own.signal, onAbortOf(source, follow));
  if (sources.some(({ aborted }) => aborted)) follow();
  return own;
}
