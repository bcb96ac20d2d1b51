// Keeps the state of a typed machine in memory. After a restart, it is rebuilt from a snapshot and the log.

import type { LogIndex } from "../../../raft/core/types.js";
import type { ContentRecord, StateContents } from "../../../raft/runtime/ports/state-machine.js";
import { shown } from "../../../util/shown.js";
import { runInBackground, type Work, type WorkClock } from "../../../util/work.js";
import type { ReadonlyState } from "../../definition.js";
import type { ChangeHistory } from "../../feed/change-history.js";
import { decodeHistory, StoredHistory } from "../../feed/stored-history.js";
import { hasFeature } from "../../formats.js";
import { Budget } from "../../handlers/budget.js";
import { Ledger } from "../../ledger/ledger.js";
import type { Fields } from "../../protocol/values/object-kinds.js";
import { copyValue, decodeValue, encodeValue } from "../../protocol/values/plain-data.js";
import { isLedgerKey, RecordKind, type StateRecord } from "../../records.js";
import type { InitialRecorder, PinnedRecords, StateBackend } from "../../state/backend.js";
import { formatOfValues, stateRecords } from "../../state/contents.js";
import {
  decodeInitialState,
  InitialFields,
  type InitialState,
  NO_SAVED_FIELDS,
  type SavedFields,
} from "./initial-fields.js";
import { Journal } from "./journal.js";
import { originOf } from "./proxies.js";
import { QueryJournal } from "./query-wrappers.js";
import { type PinnedState, StateBuilder, TrackedState } from "./tracked-state.js";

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
   * Rebuilds the state from a snapshot, which an older release of the program may have written. Default: the saved fields, with
   * initial values for the top-level fields that the snapshot lacks and no command has deleted. A field that is new in `initial`
   * also gets its initial value if the result of this function lacks it.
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
  effectChecksum = 0;
  entryChecksum = 0;
  readonly initial: InitialRecorder;
  #state: TrackedState<State>;
  /** False while the state began with this program's `initial`, rather than with the log or a snapshot. */
  #isSaved = false;
  readonly #fields: InitialFields;
  #journal: Journal | undefined;
  readonly #form: SavedForm<State, Saved>;

  constructor(
    private readonly options: MemoryStateOptions<State, Saved>,
    readonly history: ChangeHistory,
  ) {
    this.#form = new SavedForm(options);
    this.#state = TrackedState.of(copyValue(initialOf(options)));
    this.#fields = new InitialFields(copyValue(this.#state.root));
    this.initial = {
      isUnsaved: () => !this.#isSaved,
      hasNewFields: () => this.#fields.hasUnrecorded,
      describe: (withValues) => {
        const { names, values } = this.#fields.describe(this.#state.root, this.ledger.isBlank);
        const { migratedTo } = this.ledger;
        return encodeValue({ names, ...(withValues && { values }), ...(migratedTo && { migratedTo }) });
      },
      prepare: (payload, format) => {
        const initial = decodeInitialState(payload);
        return initial && this.#recordInitial(initial, format);
      },
    };
  }

  get state(): ReadonlyState<State> {
    return this.#state.root as ReadonlyState<State>;
  }

  runQuery<Result>(query: (state: unknown) => Result): Result {
    return runQuery(this.#state.root, query);
  }

  begin(budget: Budget = Budget.UNLIMITED): unknown {
    // In format 1, a handler can keep an object of the state, and store it again later.
    if (!hasFeature(this.ledger.format, "exactValues")) this.#state.forgetShared();
    this.#journal = new Journal(this.ledger.format, budget, this.#state);
    return this.#journal.expose(this.#state.root);
  }

  commit(): void {
    this.#journal?.commit();
    this.changeChecksum = (this.changeChecksum + (this.#journal?.checksum ?? 0)) | 0;
    this.effectChecksum = (this.effectChecksum + (this.#journal?.effectChecksum ?? 0)) | 0;
    this.entryChecksum = (this.entryChecksum + (this.#journal?.entryChecksum ?? 0)) | 0;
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

  *rewrite(change: (state: unknown) => Work<void>): Work<void> {
    yield* change(this.#state.root);
    this.#state.forgetShared();
    const pinned = this.#state.pin();
    for (const _ of pinned.pieces(true)) yield;
    pinned.release();
    if (!this.#form.isCustom) return;
    // A `snapshot` or `restore` function that cannot handle the result must fail before the migration is in the log.
    const builder = new StateBuilder<Saved>();
    for (const piece of this.#form.pieces(this.#state.pin())) yield* builder.add(piece);
    this.#replaceState(yield* this.#form.restore(builder), this.#fields.save(this.#state.root));
  }

  *copyState(): Work<unknown> {
    return (yield* this.#state.copy()).root;
  }

  undeclaredNames(): string[] {
    return this.#fields.undeclaredIn(this.#state.root);
  }

  async pin(): Promise<PinnedRecords> {
    const fields: StateRecord = [RecordKind.initialFields, encodeValue(this.#fields.save(this.#state.root))];
    const ledger = this.ledger.records();
    const changes = hasFeature(this.ledger.format, "storedHistory")
      ? new StoredHistory(this.history).records(this.appliedIndex)
      : [];
    const pinned = this.#state.pin();
    const pieces = this.#form.pieces(pinned);
    function* records(): Generator<StateRecord> {
      yield* changes;
      yield* ledger;
      for (const piece of pieces) yield [RecordKind.state, piece];
      yield fields;
    }
    return { records: records(), release: pinned.release };
  }

  contents(version: number, clock: WorkClock): StateContents {
    const { snapshot, restore } = this.options;
    const format = formatOfValues([version, this.#fields.names.toSorted(), snapshot, restore]);
    // Until the first command, each replica has the `initial` of its own program.
    if (this.ledger.isBlank) return { format, records: stateRecords({}), release: () => {} };
    const pinned = this.#state.pin();
    const list = async (): Promise<Iterable<ContentRecord>> => {
      const { root, values } = await runInBackground(this.#form.save(pinned), clock);
      return stateRecords(root, values);
    };
    if (snapshot === undefined)
      return { format, records: stateRecords(pinned.root, pinned.values), release: pinned.release };
    const records = list();
    // A caller that releases the state early may never await them.
    records.catch(() => {});
    return { format, records, release: pinned.release };
  }

  async restore(
    appliedIndex: LogIndex,
    batches: AsyncIterable<readonly StateRecord[]>,
    clock: WorkClock,
  ): Promise<void> {
    const ledger: StateRecord[] = [];
    const changes: StateRecord[] = [];
    let builder: StateBuilder<Saved> | undefined;
    let fields = NO_SAVED_FIELDS;
    for await (const batch of batches) {
      for (const record of batch) {
        const [key, text] = record;
        if (isLedgerKey(key)) ledger.push(record);
        else if (key.startsWith(RecordKind.changes)) changes.push(record);
        else if (key === RecordKind.initialFields) fields = decodeValue(text) as SavedFields;
        else if (key === RecordKind.state) {
          builder ??= new StateBuilder();
          await runInBackground(builder.add(text), clock);
        }
      }
    }
    if (builder === undefined) {
      throw new Error(
        "the snapshot was written by a durable machine, but this machine keeps its state in memory",
      );
    }
    const state = await runInBackground(this.#form.restore(builder), clock);
    const loadLedger = await runInBackground(this.ledger.prepareLoad(ledger), clock);
    const history = await runInBackground(decodeHistory(appliedIndex, changes), clock);
    this.#replaceState(state, fields);
    loadLedger();
    new StoredHistory(this.history).load(history);
    this.appliedIndex = appliedIndex;
  }

  async close(): Promise<void> {}

  /** @param isCustom whether the state is the result of the definition's `restore` */
  #replaceState(
    state: TrackedState<State>,
    fields: SavedFields,
    isCustom: boolean = this.options.restore !== undefined,
  ): void {
    this.#state = state;
    this.#changeFields(this.#fields.names, () => this.#fields.load(fields, state.root, isCustom));
    this.#isSaved = true;
  }

  *#recordInitial(initial: InitialState, format: number): Work<void> {
    const { ledger } = this;
    // A lagging node may describe the state from before a migration.
    if (initial.migratedTo !== ledger.migratedTo) return;
    if (ledger.isBlank && initial.values !== undefined) {
      const fields = { ...NO_SAVED_FIELDS, recorded: initial.names };
      this.#replaceState(TrackedState.of(initial.values as State), fields, false);
      return;
    }
    if (!hasFeature(format, "recordedSetup")) return;
    // Format 1 accepted values that a snapshot changes. The copy changes them on every replica.
    if (!hasFeature(ledger.format, "exactValues")) this.#state = yield* this.#state.copy();
    if (format > ledger.format && !hasFeature(ledger.format, "lastingFields")) this.#fields.forgetRecorded();
    this.#changeFields(initial.names, () => this.#fields.record(this.#state.root, initial));
  }

  /** Tracks a change of these top-level fields, which no journal sees. */
  #changeFields(names: readonly string[], change: () => void): void {
    const root = this.#state.root as Fields;
    const read = (): unknown[] => names.map((name) => (Object.hasOwn(root, name) ? root[name] : undefined));
    const before = read();
    this.#state.preserve(root);
    change();
    this.#state.admit(read().filter((value, at) => value !== before[at]));
  }
}

/**
 * Runs a query on a state in memory like a command that is rejected: if it sorts an array in place, it gets its result, and the change is
 * rolled back. Returns a copy of the result. A query that passes the state to native code, which does not accept proxies, runs again on a
 * copy.
 */
function runQuery<Result>(state: object, query: (state: unknown) => Result): Result {
  const outcome = QueryJournal.run((journal) => {
    try {
      const result = query(journal.expose(state));
      if (!journal.wasTypeChecked)
        return { copy: copyValue(result, journal.hasChanges ? undefined : unwrap) };
    } catch (error) {
      if (!journal.wasTypeChecked && !isCloneError(error)) throw error;
    }
    return undefined;
  });
  return outcome === undefined ? copyValue(query(copyValue(state))) : outcome.copy;
}

/** Returns the real object behind a proxy, which is faster to copy. */
function unwrap(value: object): object {
  return originOf(value)?.target ?? value;
}

/** `v8.serialize` throws a plain `Error` with V8's message. */
function isCloneError(thrown: unknown): boolean {
  const { name, message }: Partial<Error> = Object(thrown);
  return name === "DataCloneError" || String(message).endsWith("could not be cloned.");
}

interface Conversions<State, Saved> {
  readonly snapshot?: (state: State) => Saved;
  readonly restore?: (saved: Saved) => State;
}

/** Converts a state in memory to what its snapshots store, and back, with the `snapshot` and `restore` functions of its definition. */
class SavedForm<State, Saved> {
  constructor(private readonly conversions: Conversions<State, Saved>) {}

  get isCustom(): boolean {
    return this.conversions.snapshot !== undefined || this.conversions.restore !== undefined;
  }

  /** The result needs no release of its own. */
  *save(pinned: PinnedState<State>): Work<PinnedState<unknown>> {
    const { snapshot } = this.conversions;
    if (snapshot === undefined) return pinned;
    const saved = snapshot((yield* pinned.copy()).root);
    if (saved !== undefined) return new TrackedState(saved).pin();
    throw new TypeError("snapshot must return the state to save, but returned undefined");
  }

  /** Yields the text to store. The pieces are empty while the state is copied for `snapshot`. */
  *pieces(pinned: PinnedState<State>): Generator<string> {
    const saving = this.save(pinned);
    let step = saving.next();
    for (; step.done !== true; step = saving.next()) yield "";
    yield* step.value.pieces();
  }

  /** @param builder has been given all pieces */
  *restore(builder: StateBuilder<Saved>): Work<TrackedState<State>> {
    const { restore } = this.conversions;
    const saved: TrackedState<unknown> = yield* builder.end();
    // The result of `restore` may contain objects that the program still holds.
    if (restore !== undefined)
      return yield* new TrackedState(requireObject(restore(saved.root as Saved), "restore")).copy();
    requireObject(saved.root, "snapshot");
    return saved as TrackedState<State>;
  }
}

function requireObject<State>(state: State, source: string): State {
  if (typeof state === "object" && state !== null) return state;
  throw new TypeError(`the state must be an object such as { count: 0 }, but ${source} gave ${shown(state)}`);
}
