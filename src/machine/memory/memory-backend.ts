// Keeps the state of a typed machine in memory. After a restart, it is rebuilt from a snapshot and the log.

import type { LogIndex } from "../../core/types.js";
import type { StateContents } from "../../node/ports.js";
import type { PinnedRecords, StateBackend } from "../backend.js";
import { valueContents } from "../contents.js";
import { Ledger } from "../ledger/ledger.js";
import { copyValue, decodeValue, encodeValue, kindOf } from "../plain-data.js";
import { isLedgerKey, RecordKind, type StateRecord } from "../records.js";
import { Journal } from "./journal.js";

/** The options of `defineMachine` that describe the state and its snapshots. */
export interface MemoryStateOptions<State, Saved> {
  /**
   * Returns the state of a new cluster: an object that contains only plain data (objects, arrays, `Map`, `Set`, `Uint8Array`,
   * `Date` and primitives). A plain value works too, and is copied for each node.
   */
  readonly initial: State | (() => State);
  /** Selects what a snapshot stores, for example to omit an index that can be rebuilt. Default: the whole state. */
  readonly snapshot?: (state: NoInfer<State>) => Saved;
  /**
   * Rebuilds the state from a snapshot, which an older version of the program may have written. Default: the saved fields, with
   * initial values for the top-level fields that the snapshot lacks.
   */
  readonly restore?: (saved: NoInfer<Saved>) => NoInfer<State>;
}

export class MemoryBackend<State extends object, Saved> implements StateBackend<State> {
  readonly inMemory = true;
  readonly durableIndex = 0n;
  readonly ledger = new Ledger(false);
  state: State;
  appliedIndex: LogIndex = 0n;
  readonly #journal = new Journal();
  readonly #initialFields: readonly string[];

  constructor(private readonly options: MemoryStateOptions<State, Saved>) {
    this.state = this.#initial();
    this.#initialFields = Object.keys(this.state).sort();
  }

  begin(): unknown {
    return this.#journal.draft(this.state);
  }

  commit(): void {
    this.#journal.commit();
  }

  rollback(): void {
    this.#journal.rollback();
  }

  whenWritable(): undefined {
    return undefined;
  }

  advance(appliedIndex: LogIndex): void {
    this.appliedIndex = appliedIndex;
  }

  async pin(): Promise<PinnedRecords> {
    const { snapshot } = this.options;
    const saved = snapshot === undefined ? this.state : snapshot(this.state);
    if (saved === undefined)
      throw new TypeError("snapshot must return the state to save, but returned undefined");
    const state: StateRecord = [RecordKind.state, encodeValue(saved)];
    const ledger = this.ledger.records();
    function* records(): Generator<StateRecord> {
      yield* ledger;
      yield state;
    }
    return { records: records(), release: () => {} };
  }

  contents(version: number): StateContents {
    const { snapshot, restore } = this.options;
    const saved = snapshot === undefined ? this.state : snapshot(this.state);
    return valueContents(saved, [version, this.#initialFields, snapshot, restore]);
  }

  async restore(appliedIndex: LogIndex, batches: AsyncIterable<readonly StateRecord[]>): Promise<void> {
    const ledger: StateRecord[] = [];
    let text: string | undefined;
    for await (const batch of batches) {
      for (const record of batch) {
        if (isLedgerKey(record[0])) ledger.push(record);
        else if (record[0] === RecordKind.state) text = record[1];
      }
    }
    if (text === undefined) {
      throw new Error(
        "the snapshot was written by a durable machine, but this machine keeps its state in memory",
      );
    }
    this.state = this.#restored(decodeValue(text));
    this.ledger.load(ledger);
    this.appliedIndex = appliedIndex;
  }

  async close(): Promise<void> {}

  #initial(): State {
    const { initial } = this.options;
    return copyValue(requireObject(typeof initial === "function" ? initial() : initial, "initial"));
  }

  #restored(saved: unknown): State {
    const { restore } = this.options;
    if (restore !== undefined) return copyValue(requireObject(restore(saved as Saved), "restore"));
    const state = requireObject(saved as State, "snapshot");
    if (kindOf(state) !== "object") return state;
    for (const [key, value] of Object.entries(this.#initial())) {
      if (!Object.hasOwn(state, key)) Reflect.set(state, key, value);
    }
    return state;
  }
}

function requireObject<State>(state: State, source: string): State {
  if (typeof state === "object" && state !== null) return state;
  throw new TypeError(
    `the state must be an object such as { count: 0 }, but ${source} gave ${String(state)}`,
  );
}
