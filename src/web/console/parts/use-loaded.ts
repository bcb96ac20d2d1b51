// A hook that loads a value and tracks the result.

import { useEffect, useState } from "preact/hooks";
import { isTransient, messageOf } from "../calls.js";
import { pause } from "./use-polled.js";

export type Loaded<T> =
  | { readonly kind: "loading"; readonly value: T | undefined }
  | { readonly kind: "ready"; readonly value: T }
  | { readonly kind: "failed"; readonly why: string; readonly value: T | undefined };

/** Loads a value, reloads it when an input changes, and retries after transient errors. Keeps the previous value in the meantime. */
export function useLoaded<T>(
  load: (signal: AbortSignal) => Promise<T>,
  inputs: readonly unknown[],
): Loaded<T> {
  const [state, setState] = useState<Loaded<T>>({ kind: "loading", value: undefined });
  useEffect(() => {
    const end = new AbortController();
    setState(({ value }) => ({ kind: "loading", value }));
    const { signal } = end;
    const run = async () => {
      while (!signal.aborted) {
        try {
          const value = await load(signal);
          if (!signal.aborted) setState({ kind: "ready", value });
          return;
        } catch (error) {
          if (signal.aborted) return;
          const isUnreachable = isTransient(error);
          setState(({ value }) => ({
            kind: "failed",
            why: messageOf(error),
            value: isUnreachable ? value : undefined,
          }));
          if (!isUnreachable) return;
        }
        await pause(signal);
      }
    };
    void run();
    return () => end.abort();
  }, inputs);
  return state;
}
