// Cancels a stream that stays idle for too long. A connection can die silently, for example while the computer sleeps.

import { Code, ConnectError } from "@connectrpc/connect";
import { duration } from "./format.js";

export interface Silence {
  /** The maximum time between two messages. */
  readonly betweenMs: number;
  /** The maximum time before the first message. Defaults to `betweenMs`. */
  readonly firstMs?: number;
}

/** @throws ConnectError when the node has been silent for too long */
export async function* untilSilent<T>(
  open: (call: { readonly signal: AbortSignal; readonly timeoutMs: number }) => AsyncIterable<T>,
  signal: AbortSignal,
  { betweenMs, firstMs = betweenMs }: Silence,
): AsyncGenerator<T> {
  const silence = new AbortController();
  let waitMs = firstMs;
  const wait = () => setTimeout(() => silence.abort(), waitMs);
  let timer = wait();
  try {
    for await (const message of open({ signal: AbortSignal.any([signal, silence.signal]), timeoutMs: 0 })) {
      clearTimeout(timer);
      yield message;
      waitMs = betweenMs;
      timer = wait();
    }
  } catch (error) {
    if (!silence.signal.aborted) throw error;
    throw new ConnectError(`the node has sent nothing for ${duration(waitMs)}`, Code.Unavailable);
  } finally {
    clearTimeout(timer);
  }
}
