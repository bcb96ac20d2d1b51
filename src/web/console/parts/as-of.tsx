// A notice that the displayed data is stale, with the time of the last update and the reason.

import type { Polled } from "./use-polled.js";

export function AsOf({ polled: { atMs, problem } }: { readonly polled: Polled<unknown> }) {
  if (problem === undefined) return null;
  return (
    <p class="notice bad">
      {problem} This data is as of {new Date(atMs).toLocaleTimeString()}. Other nodes serve this page too.
    </p>
  );
}
