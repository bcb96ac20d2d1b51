// The errors that the core throws. Expected outcomes are not errors: they are returned as `StepOutcome` values.

/** Thrown for an invalid `Config`. No node was constructed. */
export class ConfigInvalid extends Error {
  override readonly name = "ConfigInvalid";
}

/**
 * The reason why a `Storage` call failed (raft-rs `StorageError`).
 *
 * - `compacted`: the index is before the first retained entry. The core sends a snapshot instead.
 * - `unavailable`: the index is past the last entry.
 * - `logTemporarilyUnavailable`: the entries are being fetched; `onEntriesFetched` will follow. Requires `canAsync`.
 * - `snapshotOutOfDate`: the given snapshot is older than the storage's contents.
 * - `snapshotTemporarilyUnavailable`: the snapshot is being created. The core retries later.
 */
export type StorageErrorCode =
  | "compacted"
  | "unavailable"
  | "logTemporarilyUnavailable"
  | "snapshotOutOfDate"
  | "snapshotTemporarilyUnavailable";

/** Thrown by a `Storage` that cannot serve a request. `code` gives the reason. */
export class StorageError extends Error {
  override readonly name = "StorageError";
  constructor(
    readonly code: StorageErrorCode,
    message: string = code,
  ) {
    super(message);
  }
}

/** Thrown for a membership change that is invalid or cannot be applied to the current membership. The membership is unchanged. */
export class ConfChangeError extends Error {
  override readonly name = "ConfChangeError";
}

/** Thrown when a message cannot be encoded or decoded. */
export class MessageInvalid extends Error {
  override readonly name = "MessageInvalid";
}

/**
 * Thrown when an invariant is broken: the disk lost data, the embedder broke its contract, or the core has a bug. The node must
 * stop, because continuing could lose acknowledged entries. Never catch this error and continue.
 */
export class InvariantViolation extends Error {
  override readonly name = "InvariantViolation";
}

/** Throws {@link InvariantViolation} unless `condition` holds. `explain` is only called on failure. */
export function invariant(condition: boolean, explain: () => string): asserts condition {
  if (!condition) throw new InvariantViolation(explain());
}

/** Ends an exhaustive switch. The call compiles only if every case is handled. */
export function assertNever(value: never): never {
  throw new InvariantViolation(`unhandled case ${String(value)}`);
}
