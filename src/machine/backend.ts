// The interface between a typed state machine and the place where its state lives: memory or an ordered store.

import type { LogIndex } from "../core/types.js";
import type { StateContents } from "../node/ports.js";
import type { Ledger } from "./ledger/ledger.js";
import type { StateRecord } from "./records.js";

export interface StateBackend<State> {
  readonly inMemory: boolean;
  /** The backend stores the ledger atomically with the state. */
  readonly ledger: Ledger;
  /** The state as queries see it. */
  readonly state: State;
  readonly appliedIndex: LogIndex;
  readonly durableIndex: LogIndex;

  /** Begins a command, and returns the first argument of its handler. */
  begin(): unknown;
  /** @throws if the changes cannot be kept; `rollback` is called next */
  commit(): void;
  /** @throws if the storage failed during the command; the node then stops */
  rollback(): void;
  /** Returns a promise if the next batch of commands has to wait for the disk. */
  whenWritable(): Promise<void> | undefined;
  /** Ends a batch of commands. */
  advance(appliedIndex: LogIndex): void;
  /** Reports that a batch ended halfway, so the state must not be stored any more. */
  fail?(error: unknown): void;

  /** Pins the ledger and the state as they are now. */
  pin(): Promise<PinnedRecords>;
  /** See `StateMachine.contents`. @param version the version of the program */
  contents(version: number): StateContents | Promise<StateContents | undefined>;
  /** See `StateMachine.changeChecksum`. */
  readonly changeChecksum?: number;
  restore(appliedIndex: LogIndex, batches: AsyncIterable<readonly StateRecord[]>): Promise<void>;
  compactFile?(): Promise<void>;
  close(): Promise<void>;
}

export interface PinnedRecords {
  readonly records: Iterable<StateRecord>;
  release(): void;
}
