// The interface through which a node lets its host watch, hold back and skip entries that kill the process.

import type { Entry } from "../../../gen/eraftpb_pb.js";
import type { LogIndex } from "../../core/types.js";
import type { Impairment, Operation } from "../status/impairment.js";

/** Stands between the committed entries and the state machine. `embedRaftNode` and `startRaftHost` provide one. */
export interface ApplyGuard {
  /** Set while an entry is held back. */
  readonly hold: { readonly impairment: Impairment; readonly operation: Operation } | undefined;
  /** Called before every batch. If it returns true, the batch is applied directly; otherwise it goes through `apply`. */
  admits(batch: readonly Entry[]): boolean;
  /**
   * Passes the beginning of the batch to `apply`, and resolves with its result: the number of entries that were applied.
   * @param isSuperseded whether the entries are no longer needed, because the node stops or has received a snapshot. An entry
   *   that is held back then resolves with 0.
   */
  apply(
    batch: readonly Entry[],
    apply: (entries: readonly Entry[]) => Promise<number>,
    isSuperseded: () => boolean,
  ): Promise<number>;
  /** Called when the state machine has applied the commands up to this index, before their results are handed out. */
  applied?(index: LogIndex): void;
  /** Returns the result for the caller of a command that was skipped. Without one, the caller gets `outcomeUnknown`. */
  resultOfSkipped?(index: LogIndex): Uint8Array | undefined;
  /** Called if `StateMachine.apply` fails. If it returns true, the node does not fail, and the batch is offered again. */
  holdsAfter?(error: unknown): boolean;
  /** Called when `isSuperseded` may have become true. */
  wake(): void;
  /** Empties the entries that were skipped, so that no replica receives their commands. */
  withoutSkipped(entries: readonly Entry[]): readonly Entry[];
}
