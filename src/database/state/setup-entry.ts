// The entry that enables a format and records the initial state.

import { hasFeature } from "../formats.js";
import { encodeSetup } from "../ledger/entry-format.js";
import type { StateBackend } from "./backend.js";

/** Larger initial values are not written to the log, and a snapshot preserves them instead. */
const MAX_INITIAL_BYTES = 1024 * 1024;

/** Whether a setup entry of this format would change anything. */
export function needsSetup({ ledger, initial }: StateBackend<unknown>, format: number): boolean {
  if (format > ledger.format) return true;
  return (
    initial !== undefined &&
    (ledger.isBlank || (hasFeature(ledger.format, "recordedSetup") && initial.hasNewFields()))
  );
}

export function setupEntry(backend: StateBackend<unknown>, format: number, withValues = true): Uint8Array {
  return encodeSetup(format, describeInitial(backend, withValues));
}

/** Returns what a log entry records about `initial`. */
export function describeInitial(backend: StateBackend<unknown>, withValues = true): string {
  const payload = backend.initial?.describe(withValues) ?? "";
  return withValues && Buffer.byteLength(payload) > MAX_INITIAL_BYTES
    ? describeInitial(backend, false)
    : payload;
}
