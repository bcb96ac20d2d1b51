// The interface between a typed state machine and the place where its state lives: memory or an ordered store.

import type { LogIndex } from "../../raft/core/types.js";
import type { StateFailure } from "../../raft/runtime/health/state-failure.js";
import type { StateOwner } from "../../raft/runtime/ports/machine-hooks.js";
import type { StateContents } from "../../raft/runtime/ports/state-machine.js";
import type { Work, WorkClock } from "../../util/work.js";
import type { ChangeHistory } from "../feed/change-history.js";
import type { Budget } from "../handlers/budget.js";
import type { Ledger } from "../ledger/ledger.js";
import type { StateRecord } from "../records.js";

export interface StateBackend<State> {
  readonly inMemory: boolean;
  /** The backend stores the ledger atomically with the state. */
  readonly ledger: Ledger;
  /** From format 2 on, it is stored too. */
  readonly history: ChangeHistory;
  /** The state as queries see it. */
  readonly state: State;
  readonly appliedIndex: LogIndex;
  readonly durableIndex: LogIndex;
  /** See `MachineHooks.stateOwner`. A state in memory does not store it. */
  owner?: StateOwner | undefined;
  /** The size of the file that holds the state, if there is one. */
  readonly fileBytes?: number | undefined;
  /** Whether so many changes wait for the disk that the batch of commands should end. */
  readonly isFull?: boolean;
  /** @internal Absent if the state has no storage that can fail. */
  readonly failure?: StateFailure;

  /** Returns a copy of the result. Absent if `state` itself can be given to a query. */
  runQuery?<Result>(query: (state: unknown) => Result): Result;

  /** Begins a command, and returns the first argument of its handler. */
  begin(budget?: Budget): unknown;
  /** @throws if the changes cannot be kept; `rollback` is called next */
  commit(): void;
  /** @throws if the storage failed during the command; the node then stops */
  rollback(): void;
  /** Ends a command, once its outcome has been encoded. */
  end?(): void;
  /** Returns a promise if the next batch of commands has to wait for the disk. */
  whenWritable(): Promise<void> | undefined;
  /** Ends a batch of commands. */
  advance(appliedIndex: LogIndex): void;
  /** Reports that a batch ended halfway, so the state must not be stored any more. */
  fail?(error: unknown): void;

  /** Lets a migration change a state that nothing else uses yet, without proxies. Absent if `state` itself can be changed. */
  rewrite?(change: (state: unknown) => Work<void>): Work<void>;
  /** Returns the state as a migration reads it, whose code may keep or change what it reads. Default: `state`. */
  copyState?(): Work<unknown>;

  /** Absent if the state always begins empty. */
  readonly initial?: InitialRecorder;

  /** Returns the tables or top-level fields of the state that only other releases have declared. */
  undeclaredNames?(): string[];

  /** Is told when the backend saves the state by itself, and may ask it to wait. */
  saveGuard?: SaveGuard | undefined;

  /** Pins the ledger and the state as they are now. */
  pin(): Promise<PinnedRecords>;
  /** See `StateMachine.contents`. @param version the version of the program */
  contents(version: number, clock: WorkClock): StateContents | Promise<StateContents | undefined>;
  /** See `MachineHooks.changeChecksum`. */
  readonly changeChecksum: number;
  /** A finer sum of what handlers have changed, for the check of a replay. Members compare `changeChecksum`, so that cannot change. */
  readonly effectChecksum: number;
  /** Only a state in memory has it. See `NetChanges.entryChecksum`. */
  readonly entryChecksum?: number;
  restore(
    appliedIndex: LogIndex,
    batches: AsyncIterable<readonly StateRecord[]>,
    clock: WorkClock,
  ): Promise<void>;
  compactFile?(): Promise<void>;
  close(): Promise<void>;
}

/** Makes the initial state a part of the replicated state. */
export interface InitialRecorder {
  /** Whether the state would come from this program's `initial` again after a restart. */
  isUnsaved(): boolean;
  /** Whether this program's `initial` has fields that the log has not recorded. */
  hasNewFields(): boolean;
  /** Returns the payload of a setup entry. */
  describe(withValues: boolean): string;
  /** Returns the work that applies such a payload, before the ledger gets the entry's format. Undefined if the payload is malformed. */
  prepare(payload: string, format: number): Work<void> | undefined;
}

export interface PinnedRecords {
  readonly records: Iterable<StateRecord>;
  release(): void;
}

export interface SaveGuard {
  /** While it is true, the state is saved only if that cannot wait. */
  readonly isPending: boolean;
  willSave(index: LogIndex): void;
}
