// Ends a call whose deadline passes in an interceptor. While the call is being sent, the retry loop keeps the deadline instead,
// because it knows why the attempts have failed.

import type { Interceptor } from "@connectrpc/connect";
import { onAbortOf } from "../../util/shared-signal.js";
import { systemClock } from "../../util/system-clock.js";
import { untilAborted } from "../../util/until-aborted.js";
import type { StartedCall } from "../failover.js";
import { interceptorTimeout } from "./failures.js";

/** The time in which the retry loop's own error can pass back through the interceptors. */
const GRACE_MS = 50;

export class InterceptorDeadline {
  /** Rejects at the deadline, even if an interceptor ignores its signal. */
  readonly expired: Promise<never>;
  #sending = 0;
  #hasBeenSent = false;

  /** @param ending is aborted at the deadline, and must be aborted when the call ends */
  constructor({ deadlineMs, startedMs }: StartedCall, ending: AbortController, hasOwnKey: boolean) {
    this.expired = new Promise((_, reject) => {
      const check = (wasSending: boolean): void => {
        const isSending = this.#sending > 0;
        if (isSending || wasSending) {
          cancel = systemClock.after(GRACE_MS, () => check(isSending));
          return;
        }
        const error = interceptorTimeout(deadlineMs, this.#hasBeenSent || hasOwnKey);
        reject(error);
        ending.abort(error);
      };
      let cancel = systemClock.after(
        Math.max(0, Math.ceil(startedMs + deadlineMs - systemClock.nowMs())),
        () => check(false),
      );
      if (ending.signal.aborted) cancel();
      else onAbortOf(ending.signal, () => cancel());
    });
  }

  async whileSending<T>(send: () => Promise<T>): Promise<T> {
    this.#sending += 1;
    this.#hasBeenSent = true;
    try {
      return await send();
    } finally {
      this.#sending -= 1;
    }
  }
}

/**
 * Wraps the interceptors of a stream, so that it ends when its signal aborts, even if they ignore that.
 * @param sendWithinMs limits the time until they pass the request on, also for a stream without a deadline
 */
export function limitedForStream(
  interceptors: Interceptor[],
  sendWithinMs: number,
  hasOwnKey: boolean,
): Interceptor[] {
  if (interceptors.length === 0) return interceptors;
  let cancel: (() => void) | undefined;
  const first: Interceptor = (next) => async (request) => {
    const { signal } = request;
    signal.throwIfAborted();
    const response = await new Promise<Awaited<ReturnType<typeof next>>>((resolve, reject) => {
      cancel = systemClock.after(sendWithinMs, () => reject(interceptorTimeout(sendWithinMs, hasOwnKey)));
      onAbortOf(signal, () => reject(signal.reason));
      next(request).then(resolve, reject);
    }).finally(cancel);
    return response.stream ? { ...response, message: failOnAbort(response.message, signal) } : response;
  };
  const last: Interceptor = (next) => (request) => {
    cancel?.();
    return next(request);
  };
  return [first, ...interceptors, last];
}

async function* failOnAbort<T>(messages: AsyncIterable<T>, signal: AbortSignal): AsyncGenerator<T> {
  yield* untilAborted(messages, signal);
  signal.throwIfAborted();
}
