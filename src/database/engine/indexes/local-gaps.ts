// A leader with version 0.14.0 keeps no records of gaps. While such a node is a member, each other node searches its own rows for them
// when a range first needs that, and keeps the records in memory.

import { SortedRows } from "../../../util/sorted-rows.js";
import { tryAsync } from "../../../util/try-async.js";
import { runInBackground, type Work, type WorkClock } from "../../../util/work.js";
import { decodeValue } from "../../protocol/values/plain-data.js";
import type { StateRecord } from "../../records.js";
import type { DurableBackend, RowFollower } from "../../state/durable-backend.js";
import { AFTER_PREFIX, type RecordAccess, tablePrefix } from "../../tables/table.js";
import type { StoredIndex } from "../catalog.js";
import type { Span } from "../deletion-mistakes.js";
import { describeGapIn, gapRecordOf } from "./index-gaps.js";
import { stillBeingBuilt } from "./unfinished-index.js";

const ROWS_PER_STEP = 64;
/** With more gaps, the ranges wait for the stored records. */
const MAX_GAPS = 100_000;

/** It may have records of rows that are no longer gaps, because a reader checks the row of each. */
class Search {
  readonly index: StoredIndex;
  readonly prefix: string;
  hasEnded = false;
  readonly #keys = new Set<string>();
  readonly #records = new SortedRows<{ readonly key: string; readonly record: StateRecord }>();

  constructor(index: StoredIndex) {
    this.index = { ...index, gaps: { hasFound: true } };
    this.prefix = tablePrefix(index.table);
  }

  get isFull(): boolean {
    return this.#keys.size >= MAX_GAPS;
  }

  note(rowKey: string, text: string): void {
    const record = this.isFull ? undefined : gapRecordOf(this.index, rowKey, decodeValue(text));
    if (record === undefined || this.#keys.has(record[0])) return;
    this.#keys.add(record[0]);
    this.#records.insert({ key: record[0], record });
  }

  readonly range: RecordAccess["range"] = (bounds, limit = MAX_GAPS) =>
    this.#records.first(bounds, limit).map(({ record }) => record);
}

export class LocalGaps implements RowFollower {
  /** By the id of the index. */
  readonly #searches = new Map<number, Search>();
  #source: { readonly records: DurableBackend["records"]; readonly clock: WorkClock } | undefined;

  follow(backend: DurableBackend, clock: WorkClock): void {
    this.#source = { records: backend.records, clock };
    backend.follower = this;
  }

  /** The leader also reports the writes that it has not applied yet. */
  written(key: string, text: string | undefined): void {
    if (text === undefined || this.#searches.size === 0) return;
    for (const search of this.#searches.values()) if (key.startsWith(search.prefix)) search.note(key, text);
  }

  forget(): void {
    this.#searches.clear();
  }

  /** See `describeGapIn`. @throws NotYetReadable until the search has ended */
  describeGapIn(
    rows: Pick<RecordAccess, "get">,
    index: StoredIndex,
    name: string,
    span: Span,
  ): string | undefined {
    const search = this.#searches.get(index.id) ?? this.#start(index);
    const gap = describeGapIn({ get: (key) => rows.get(key), range: search.range }, search.index, name, span);
    if (gap === undefined && (!search.hasEnded || search.isFull)) throw stillBeingBuilt(index, name);
    return gap;
  }

  #start(index: StoredIndex): Search {
    if (this.#source === undefined) throw new Error("an index exists before its database");
    const { records, clock } = this.#source;
    const search = new Search(index);
    this.#searches.set(index.id, search);
    // An error of the storage fails the node by itself.
    tryAsync(async () => runInBackground(this.#scan(search, records), clock)).catch(() => this.forget());
    return search;
  }

  *#scan(search: Search, records: DurableBackend["records"]): Work<void> {
    const end = search.prefix + AFTER_PREFIX;
    for (let start = search.prefix; this.#searches.get(search.index.id) === search; yield) {
      let last: string | undefined;
      for (const [key, text] of records.scan({ start, end }, ROWS_PER_STEP)) {
        search.note(key, text);
        last = key;
      }
      search.hasEnded = last === undefined || search.isFull;
      if (search.hasEnded) return;
      start = `${last}\0`;
    }
  }
}
