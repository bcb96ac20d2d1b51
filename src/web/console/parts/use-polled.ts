// A hook that polls for a value while the page is visible.

import { useEffect, useState } from "preact/hooks";
import { isUnavailable, messageOf } from "../calls.js";

const PAUSE_MS = 1_000;
const HIDDEN_PAUSE_MS = 30_000;
const TIMEOUT_MS = 5_000;

export interface Polled<T> {
  /** The latest response. Undefined until the first one arrives. */
  readonly response: T | undefined;
  readonly atMs: number;
  /** Why the latest poll failed, if it did. */
  readonly problem: string | undefined;
  /** True if that was because the node is unavailable. */
  readonly isDown: boolean;
}

export interface PollOptions {
  /** Whether to poll at all. Defaults to true. */
  readonly isOpen?: boolean;
  /** The delay between a response and the next request. Defaults to 1,000. */
  readonly pauseMs?: number;
}

/** Calls `request` repeatedly, and restarts when an input changes. */
export function usePolled<T>(
  request: (call: { readonly signal: AbortSignal; readonly timeoutMs: number }) => Promise<T>,
  inputs: readonly unknown[],
  { isOpen = true, pauseMs }: PollOptions = {},
): Polled<T> {
  const [state, setState] = useState<Polled<T>>({
    response: undefined,
    atMs: 0,
    problem: undefined,
    isDown: false,
  });
  useEffect(() => {
    if (!isOpen) return;
    const end = new AbortController();
    const { signal } = end;
    const poll = async () => {
      while (!signal.aborted) {
        try {
          const response = await request({ signal, timeoutMs: TIMEOUT_MS });
          if (!signal.aborted) setState({ response, atMs: Date.now(), problem: undefined, isDown: false });
        } catch (error) {
          if (signal.aborted) return;
          setState((before) => ({ ...before, problem: messageOf(error), isDown: isUnavailable(error) }));
        }
        await pause(signal, pauseMs);
      }
    };
    void poll();
    return () => end.abort();
  }, [isOpen, ...inputs]);
  return state;
}

/** Waits for `ms`, or longer while the page is hidden. */
export async function pause(signal: AbortSignal, ms = PAUSE_MS): Promise<void> {
  if (signal.aborted) return;
  await new Promise<void>((resolve) => {
    const isSeen = () => document.visibilityState === "visible";
    const done = () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", onVisibilityChange);
      signal.removeEventListener("abort", done);
      resolve();
    };
    const onVisibilityChange = () => isSeen() && done();
    const timer = setTimeout(done, isSeen() ? ms : HIDDEN_PAUSE_MS);
    document.addEventListener("visibilitychange", onVisibilityChange);
    signal.addEventListener("abort", done);
  });
}
