// Produces the updates of one load, and those that follow it. It works in rounds: a round notes the applied index, reads the next
// slice of the live rows, and sends that slice behind the changes up to the index. A load therefore needs no snapshot and no history,
// and never has an older value of a row after a newer one.

import type { StreamUpdate } from "../../protocol/views/view-stream.js";
import type { LogIndex } from "../../raft/core/types.js";
import { type CatalogReader, findIndex, type StoredIndex } from "../database/catalog.js";
import { positionOfRecord, rowsInIndex } from "../database/indexes/index-records.js";
import { unfinishedIndex } from "../database/indexes/unfinished-index.js";
import type { DurableBackend } from "../state/durable-backend.js";
import type { SelectedRange, Selection } from "./selection.js";
import { StoredRow } from "./stored-row.js";
import { READ_AHEAD_RECORDS, UPDATE_BYTES, UPDATE_CHANGES } from "./view-limits.js";
import type { Place, WatchedRange } from "./write-router.js";

export interface ViewedState {
  readonly catalog: CatalogReader;
  readonly backend: Pick<DurableBackend, "access" | "appliedIndex" | "requireIntact">;
}

/** The changes of a range from `unread` to `roundEnd` belong to the current round. */
interface Progress {
  unread: Place;
  readonly roundEnd: Place;
}

export class SelectionCursor {
  /** It is empty before the first round, because a load that has read nothing needs no changes. */
  #progress: readonly Progress[] = [];
  /** The parts of the selection that the load has yet to read. */
  readonly #unloaded: SelectedRange[];
  /** Undefined between rounds. */
  #round: { readonly index: LogIndex; readonly slice: readonly StoredRow[] } | undefined;
  #isFirst = true;

  constructor(
    private readonly state: ViewedState,
    private readonly selection: Selection,
    private readonly ranges: readonly WatchedRange[],
  ) {
    this.#unloaded = [...selection];
  }

  get isLoading(): boolean {
    return this.#isFirst || this.#unloaded.length > 0;
  }

  get isInRound(): boolean {
    return this.#round !== undefined;
  }

  get hasUpdate(): boolean {
    return (
      this.isLoading || this.isInRound || this.#progress.some(({ unread }) => unread.change !== undefined)
    );
  }

  /** The offset of the oldest change that the cursor keeps in memory, or infinity. */
  get oldestOffset(): number {
    return Math.min(...this.#progress.map(({ unread }) => unread.change?.offset ?? Number.POSITIVE_INFINITY));
  }

  /** @throws NotYetReadable if an index is no longer complete, or the error of the storage */
  next(): StreamUpdate<StoredRow> {
    const { backend } = this.state;
    // A failure may have interrupted a command, of which the ranges then have only some rows.
    backend.requireIntact();
    if (this.#round === undefined) {
      this.#progress = this.ranges.map(({ end }, at) => ({
        unread: this.#progress[at]?.unread ?? end,
        roundEnd: end,
      }));
      this.#round = { index: backend.appliedIndex, slice: this.#nextSlice() };
    }
    const { index, slice } = this.#round;
    const changes = this.#nextChanges();
    // The slice gets an update of its own, which keeps updates small and their keys distinct.
    const isRoundOver =
      slice.length > 0
        ? changes.length === 0
        : this.#progress.every(({ unread, roundEnd }) => unread === roundEnd);
    if (isRoundOver) this.#round = undefined;
    return this.#update(
      changes.length > 0 ? changes : slice,
      index,
      isRoundOver && this.#unloaded.length === 0,
    );
  }

  /** Returns an update that costs nothing, and only shows that the stream is alive. */
  empty(): StreamUpdate<StoredRow> {
    return this.#update([], this.#round?.index ?? this.state.backend.appliedIndex, false);
  }

  #update(rows: readonly StoredRow[], index: LogIndex, isComplete: boolean): StreamUpdate<StoredRow> {
    const reset = this.#isFirst;
    this.#isFirst = false;
    return { reset, tables: reset ? this.selection.map(({ table }) => table) : [], rows, index, isComplete };
  }

  #nextChanges(): StoredRow[] {
    const rows = new Map<string, StoredRow>();
    let bytes = 0;
    let count = 0;
    for (const progress of this.#progress) {
      for (
        ;
        progress.unread !== progress.roundEnd && bytes < UPDATE_BYTES && count < UPDATE_CHANGES;
        count += 1
      ) {
        const { change } = progress.unread;
        if (change === undefined) throw new Error("a reader of a view has passed the end of its round");
        const { row, next } = change;
        bytes += row.bytes - (rows.get(row.recordKey)?.bytes ?? 0);
        rows.set(row.recordKey, row);
        progress.unread = next;
      }
    }
    return [...rows.values()];
  }

  #nextSlice(): StoredRow[] {
    const { access } = this.state.backend;
    const rows: StoredRow[] = [];
    let bytes = 0;
    for (let range = this.#unloaded.shift(); range !== undefined; range = this.#unloaded.shift()) {
      const index = readyIndex(this.state, range);
      const records =
        index === undefined
          ? access.range(range)
          : rowsInIndex(access, index, range, undefined, READ_AHEAD_RECORDS);
      for (const record of records) {
        const row = new StoredRow(range.table, ...record);
        rows.push(row);
        bytes += row.bytes;
        if (bytes < UPDATE_BYTES) continue;
        const position = index === undefined ? row.recordKey : positionOfRecord(index, record);
        if (position === undefined)
          throw new Error(`an index of table ${range.table} has a row without its fields`);
        this.#unloaded.unshift({ ...range, start: `${position}\0` });
        return rows;
      }
    }
    return rows;
  }
}

/** Returns undefined for a range of the table itself. @throws NotYetReadable */
export function readyIndex(
  { catalog }: ViewedState,
  { table, index }: SelectedRange,
): StoredIndex | undefined {
  if (index === undefined) return undefined;
  const stored = findIndex(catalog.read(), index);
  if (stored?.state !== "ready") throw unfinishedIndex(table, index.name);
  return stored;
}
