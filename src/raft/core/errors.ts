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

/** Thrown when a message cannot be encoded or decoded, or has a field of the wrong type. The node is unchanged. */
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

/** Thrown when a leader counts on entries that this node does not have. */
export class CommitBeyondLog extends InvariantViolation {
  constructor(
    readonly commit: bigint,
    readonly lastIndex: bigint,
  ) {
    super(
      `cannot commit ${commit}, because the log ends at ${lastIndex}: entries that this node acknowledged ` +
        "are gone. Its disk lost data, or its data folder was replaced by an older copy. Replace this node with one " +
        "that has an empty data folder and an id that was never used, but keep the old folder: if the other voters are " +
        "no majority, the group must be recovered, which can lose writes",
    );
  }
}

/** Throws {@link InvariantViolation} unless `condition` holds. `explain` is only called on failure. */
export function invariant(condition: boolean, explain: () => string): asserts condition {
  if (!condition) throw new InvariantViolation(explain());
}

/** Ends an exhaustive switch. The call compiles only if every case is handled. */
export function assertNever(value: never): never {
  throw new InvariantViolation(`unhandled case ${String(value)}`);
}
