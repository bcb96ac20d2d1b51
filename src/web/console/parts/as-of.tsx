// A notice that the displayed data is stale, with the time of the last update and the reason.

import type { ComponentChildren } from "preact";
import type { Polled } from "./use-polled.js";

export interface AsOfProps {
  readonly polled: Polled<unknown>;
  /** What the user can do. */
  readonly children?: ComponentChildren;
}

export function AsOf({ polled: { response, atMs, problem }, children }: AsOfProps) {
  if (problem === undefined) return null;
  return (
    <p class="notice bad">
      {problem} {response !== undefined && `This data is as of ${new Date(atMs).toLocaleTimeString()}. `}
      {children ?? "Other nodes serve this page too."}
    </p>
  );
}
