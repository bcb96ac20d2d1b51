// Carries the failure of a state machine's storage to its node and to its callers. A read or a flush in the background can meet it,
// and the next `apply`, which would throw it, may never come.

import { RaftNodeError } from "../errors.js";

/** Their class would not identify them, because a caller's reader may throw the `StorageFault` of another file. */
const reported = new WeakSet<Error>();

export class StateFailure {
  #error: Error | undefined;
  #listener: ((error: Error) => void) | undefined;

  /** Only the first error counts. */
  report(error: Error): void {
    reported.add(error);
    this.#error ??= error;
    this.#listener?.(this.#error);
  }

  /** Replaces the listener. It also learns of an earlier failure. */
  watch(listener: ((error: Error) => void) | undefined): void {
    this.#listener = listener;
    if (this.#error !== undefined) listener?.(this.#error);
  }

  /** @throws RaftNodeError `nodeStopped` after a failure */
  requireNone(): void {
    if (this.#error !== undefined) throw explainStateFailure(this.#error, "read");
  }
}

export function isStateFailure(error: unknown): error is Error {
  return error instanceof Error && reported.has(error);
}

/** Turns the failure of a state into the error that sends a caller to another node. Returns other errors unchanged. */
export function explainStateFailure(error: unknown, purpose: "read" | "write"): unknown {
  if (!isStateFailure(error)) return error;
  const detail = { cause: error, outcome: purpose === "read" ? "notApplied" : "unknown" } as const;
  return new RaftNodeError("nodeStopped", `the node failed: ${error.message}; use another node`, detail);
}
