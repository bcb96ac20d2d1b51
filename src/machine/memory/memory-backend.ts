// Keeps the state of a typed machine in memory. After a restart, it is rebuilt from a snapshot and the log.

import type { LogIndex } from "../../core/types.js";
import type { StateContents } from "../../node/ports.js";
import type { InitialRecorder, PinnedRecords, StateBackend } from "../backend.js";
import { Budget } from "../budget.js";
import type { ChangeHistory } from "../change-history.js";
import { valueContents } from "../contents.js";
import type { ReadonlyState } from "../definition.js";
import { Ledger } from "../ledger/ledger.js";
import { copyValue, decodeValue, encodeValue } from "../plain-data.js";
import { isLedgerKey, RecordKind, type StateRecord } from "../records.js";
import { StoredHistory } from "../stored-history.js";
import {
  decodeInitialState,
  InitialFields,
  type InitialState,
  NO_SAVED_FIELDS,
  type SavedFields,
} from "./initial-fields.js";
import { Journal } from "./journal.js";
import { PinnedValues } from "./pinned-values.js";
import { runQuery } from "./query.js";

/** The options of `defineMachine` that describe the state and its snapshots. */
export interface MemoryStateOptions<State, Saved> {
  /**
   * Returns the state of a new cluster: an object that contains only plain data (objects, arrays, `Map`, `Set`, `Uint8Array`,
   * `Date` and primitives). A plain value works too. It is recorded in the log before the first command, so
   * changing it later only adds top-level fields that are new.
   */
  readonly initial: State | (() => State);
  /** Selects what a snapshot stores from a copy of the state, for example to omit an index. Default: the whole state. */
  readonly snapshot?: (state: NoInfer<State>) => Saved;
  /**
   * Rebuilds the state from a snapshot, which an older version of the program may have written. Default: the saved fields, with
   * initial values for the top-level fields that the snapshot lacks and no command has deleted.
   */
  readonly restore?: (saved: NoInfer<Saved>) => NoInfer<State>;
}

function initialOf<State extends object>({
  initial,
}: Pick<MemoryStateOptions<State, unknown>, "initial">): State {
  return requireObject(typeof initial === "function" ? initial() : initial, "initial");
}

export class MemoryBackend<State extends object, Saved> implements StateBackend<ReadonlyState<State>> {
  readonly inMemory = true;
  readonly durableIndex = 0n;
  readonly ledger = new Ledger(false);
  appliedIndex: LogIndex = 0n;
  changeChecksum = 0;
  readonly initial: InitialRecorder;
  #state: State;
  /** False while the state began with this program's `initial`, rather than with the log or a snapshot. */
  #isSaved = false;
  readonly #fields: InitialFields;
  #journal: Journal | undefined;
  #pins: readonly PinnedValues[] = [];

  constructor(
    private readonly options: MemoryStateOptions<State, Saved>,
    readonly history: ChangeHistory,
  ) {
    this.#state = copyValue(initialOf(options));
    this.#fields = new InitialFields(copyValue(this.#state));
    this.initial = {
      isUnsaved: () => !this.#isSaved,
      hasNewFields: () => this.#fields.hasUnrecorded,
      describe: (withValues) => {
        const { names, values } = this.#fields.describe(this.#state, this.ledger.isBlank);
        const { migratedTo } = this.ledger;
        return encodeValue({ names, ...(withValues && { values }), ...(migratedTo && { migratedTo }) });
      },
      prepare: (payload) => {
        const initial = decodeInitialState(payload);
        return initial && ((isUpgrade) => this.#recordInitial(initial, isUpgrade));
      },
    };
  }

  get state(): ReadonlyState<State> {
    return this.#state as ReadonlyState<State>;
  }

  runQuery<Result>(query: (state: unknown) => Result): Result {
    return runQuery(this.#state, query);
  }

  begin(budget: Budget = Budget.UNLIMITED): unknown {
    this.#journal = new Journal(this.ledger.format, budget, this.#pins);
    return this.#journal.expose(this.#state);
  }

  commit(): void {
    this.#journal?.commit();
    this.changeChecksum = (this.changeChecksum + (this.#journal?.checksum ?? 0)) | 0;
  }

  rollback(): void {
    this.#journal?.rollback();
  }

  end(): void {
    this.#journal?.end();
    this.#journal = undefined;
  }

  whenWritable(): undefined {
    return undefined;
  }

  advance(appliedIndex: LogIndex): void {
    this.appliedIndex = appliedIndex;
  }

  async rewrite(change: (state: unknown) => Promise<void>): Promise<void> {
    await change(this.#state);
    this.#state = decodeValue(encodeValue(this.#state, { isExact: true })) as State;
  }

  undeclaredNames(): string[] {
    return this.#fields.undeclaredIn(this.#state);
  }

  async pin(): Promise<PinnedRecords> {
    const state: StateRecord = [RecordKind.state, encodeValue(this.#saved())];
    const fields: StateRecord = [RecordKind.initialFields, encodeValue(this.#fields.save(this.#state))];
    const ledger = this.ledger.records();
    const changes = this.ledger.isExact ? new StoredHistory(this.history).records(this.appliedIndex) : [];
    function* records(): Generator<StateRecord> {
      yield* changes;
      yield* ledger;
      yield state;
      yield fields;
    }
    return { records: records(), release: () => {} };
  }

  contents(version: number): StateContents {
    const { snapshot, restore } = this.options;
    // Until the first command, each replica has the `initial` of its own program.
    const saved = this.ledger.isBlank ? {} : this.#saved();
    const pin = new PinnedValues();
    const contents = valueContents(saved, [version, this.#fields.names.toSorted(), snapshot, restore], pin);
    // The copy for a `snapshot` function has blocked the process. Without `release`, the node makes such scans rare.
    if (snapshot !== undefined) return contents;
    this.#pins = [...this.#pins, pin];
    const release = (): void => {
      this.#pins = this.#pins.filter((other) => other !== pin);
    };
    return { ...contents, release };
  }

  async restore(appliedIndex: LogIndex, batches: AsyncIterable<readonly StateRecord[]>): Promise<void> {
    const ledger: StateRecord[] = [];
    const changes: StateRecord[] = [];
    let text: string | undefined;
    let fields = NO_SAVED_FIELDS;
    for await (const batch of batches) {
      for (const record of batch) {
        if (isLedgerKey(record[0])) ledger.push(record);
        else if (record[0].startsWith(RecordKind.changes)) changes.push(record);
        else if (record[0] === RecordKind.state) text = record[1];
        else if (record[0] === RecordKind.initialFields) fields = decodeValue(record[1]) as SavedFields;
      }
    }
    if (text === undefined) {
      throw new Error(
        "the snapshot was written by a durable machine, but this machine keeps its state in memory",
      );
    }
    const { restore } = this.options;
    const saved = decodeValue(text);
    this.#state =
      restore === undefined
        ? requireObject(saved as State, "snapshot")
        : copyValue(requireObject(restore(saved as Saved), "restore"));
    this.#fields.load(fields, restore === undefined ? this.#state : undefined);
    this.#isSaved = true;
    this.ledger.load(ledger);
    new StoredHistory(this.history).load(appliedIndex, changes);
    this.appliedIndex = appliedIndex;
  }

  async close(): Promise<void> {}

  #saved(): unknown {
    const { snapshot } = this.options;
    const saved = snapshot === undefined ? this.#state : snapshot(copyValue(this.#state));
    if (saved !== undefined) return saved;
    throw new TypeError("snapshot must return the state to save, but returned undefined");
  }

  #recordInitial(initial: InitialState, isUpgrade: boolean): void {
    // A lagging node may describe the state from before a migration.
    if (initial.migratedTo !== this.ledger.migratedTo) return;
    if (this.ledger.isBlank && initial.values !== undefined) {
      this.#state = initial.values as State;
      this.#fields.load({ ...NO_SAVED_FIELDS, recorded: initial.names }, this.#state);
      this.#isSaved = true;
      return;
    }
    if (isUpgrade) {
      // Format 1 accepted values that a snapshot changes. The copy changes them on every replica.
      this.#state = copyValue(this.#state);
      this.#fields.forgetRecorded();
    }
    for (const pin of this.#pins) pin.preserve(this.#state);
    if (this.ledger.isExact) this.#fields.record(this.#state, initial);
  }
}

function requireObject<State>(state: State, source: string): State {
  if (typeof state === "object" && state !== null) return state;
  throw new TypeError(
    `the state must be an object such as { count: 0 }, but ${source} gave ${String(state)}`,
  );
}
