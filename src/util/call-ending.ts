// Tells a handler that its caller has gone.

import type { Cancel } from "./clock.js";

/** Signals that a call was cancelled, like an AbortSignal but much cheaper. */
export interface CallEnding {
  readonly hasEnded: boolean;
  /** Calls `listener` once when the call ends. Does nothing if it has already ended. */
  onEnd(listener: () => void): Cancel;
}
