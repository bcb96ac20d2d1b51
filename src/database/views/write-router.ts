// Logs each written row whose old or new value is in a watched range, and notes in those ranges where their changes are. Applying a
// write costs the same for one reader of a range as for a thousand, and nothing for the readers of other ranges.

import type { Cancel } from "../../util/clock.js";
import { IntervalTree } from "../../util/interval-tree.js";
import { rivalsOf } from "../engine/cursors.js";
import { gapOf } from "../engine/indexes/index-gaps.js";
import { positionOf } from "../engine/indexes/index-records.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import { RecordKind, weightOf } from "../records.js";
import type { RecordSource } from "../state/record-store.js";
import { AFTER_PREFIX, tablePrefix } from "../tables/table.js";
import { ChangeLog, type RoutedWrite } from "./change-log.js";
import type { SelectedRange } from "./selection.js";
import { StoredRow } from "./stored-row.js";

/** A part of a log that has changes of a range. Only readers refer to earlier spans, so a span is freed once all have passed it. */
export interface Span {
  readonly start: number;
  end: number;
  next: Span | undefined;
}

export interface WatchedRange {
  readonly selected: SelectedRange;
  readonly log: ChangeLog;
  lastSpan: Span;
  /** Counts the writes of rows that the range may miss: its index cannot hold them, or they have another type than a bound. */
  suspectWrites: number;
  readonly listeners: Set<() => void>;
  readonly remove: Cancel;
}

/** The watched ranges of a table, or of one of its indexes. */
interface Order {
  readonly index: SelectedRange["index"];
  readonly ranges: IntervalTree<WatchedRange>;
  /** The positions at which a row suggests that a bound of a range has lost its type. */
  readonly rivals: IntervalTree<WatchedRange>;
  readonly log: ChangeLog;
}

/** The memory of a change, apart from its row and its positions. */
const CHANGE_BYTES = 96;
const SPAN_BYTES = 48;
/** A span continues past this many changes of other ranges. Without that, interleaved writes would cost a span for each range. */
const MAX_GAP = 16;

export class WriteRouter {
  /** The memory of all changes that were ever logged. */
  routedBytes = 0;
  readonly #ordersOfTables = new Map<string, readonly Order[]>();
  readonly #ranges = new Map<string, WatchedRange>();
  readonly #changed = new Set<WatchedRange>();

  /** Collects the changes of a range until `cancel` is called. */
  watch(
    selected: SelectedRange,
    onChange: () => void,
  ): { readonly range: WatchedRange; readonly cancel: Cancel } {
    const id = JSON.stringify(selected);
    const range = this.#ranges.get(id) ?? this.#add(id, selected);
    range.listeners.add(onChange);
    const cancel = (): void => {
      if (range.listeners.delete(onChange) && range.listeners.size === 0) range.remove();
    };
    return { range, cancel };
  }

  /** Must be called before the record changes. The entry's index records would miss a change of a field that is not indexed. */
  route(key: string, text: string | undefined, records: RecordSource): void {
    if (key[0] !== RecordKind.table) return;
    const nameEnd = key.indexOf("\0");
    const table = key.slice(RecordKind.table.length, nameEnd);
    const orders = this.#ordersOfTables.get(table);
    if (orders === undefined) return;
    const encodedKey = key.slice(nameEnd + 1);
    const isIndexed = orders.some(({ index }) => index !== undefined);
    if (!isIndexed && !orders.some(({ ranges, rivals }) => ranges.contains(key) || rivals.contains(key)))
      return;
    const oldText = records.get(key);
    if (oldText === text) return;
    const oldPositions = positionsIn(orders, key, encodedKey, oldText);
    const positions = positionsIn(orders, key, encodedKey, text);
    const row = new StoredRow(table, key, text);
    const offset = this.routedBytes;
    for (const [at, order] of orders.entries()) {
      this.#append(order, { row, from: oldPositions[at], to: positions[at], offset });
      const position = positions[at];
      if (position !== undefined) order.rivals.visit(position, this.#suspect);
      else if (text !== undefined) this.#noteGap(order, text);
    }
    if (this.routedBytes > offset) this.routedBytes += row.bytes;
  }

  /** Frees the changes that precede an offset. */
  dropBefore(offset: number): void {
    for (const orders of this.#ordersOfTables.values()) for (const { log } of orders) log.dropBefore(offset);
  }

  /** Tells the readers of the ranges that have changed since the last call. */
  notify(): void {
    for (const { listeners } of this.#changed) for (const listener of listeners) listener();
    this.#changed.clear();
  }

  #append({ index, ranges, log }: Order, write: RoutedWrite): void {
    const { from, to } = write;
    const sequence = log.end;
    let isWatched = false;
    const note = (containing: ReadonlySet<WatchedRange>): void => {
      isWatched = true;
      for (const range of containing) this.#extend(range, sequence);
    };
    if (to !== undefined) ranges.visit(to, note);
    if (from !== undefined && from !== to) ranges.visit(from, note);
    if (!isWatched) return;
    log.append(write);
    this.routedBytes += CHANGE_BYTES;
    if (index !== undefined) this.routedBytes += weightOf([from ?? "", to ?? ""]);
  }

  #noteGap({ index, ranges }: Order, text: string): void {
    const gap = index?.isGapless === true ? gapOf(index, decodeValue(text)) : undefined;
    if (gap !== undefined) ranges.visit(gap.head, this.#suspect);
  }

  readonly #suspect = (ranges: ReadonlySet<WatchedRange>): void => {
    for (const range of ranges) {
      range.suspectWrites += 1;
      this.#changed.add(range);
    }
  };

  #extend(range: WatchedRange, sequence: number): void {
    if (sequence - range.lastSpan.end > MAX_GAP) {
      range.lastSpan.next = emptySpan(sequence);
      range.lastSpan = range.lastSpan.next;
      this.routedBytes += SPAN_BYTES;
    }
    range.lastSpan.end = sequence + 1;
    this.#changed.add(range);
  }

  #add(id: string, selected: SelectedRange): WatchedRange {
    const { table, index } = selected;
    const orders = this.#ordersOfTables.get(table) ?? [];
    const order = orders.find((known) => known.index?.name === index?.name) ?? {
      index,
      ranges: new IntervalTree(),
      rivals: new IntervalTree(),
      log: new ChangeLog(),
    };
    if (order.ranges.isEmpty) this.#ordersOfTables.set(table, [...orders, order]);
    const remove = (): void => {
      this.#ranges.delete(id);
      for (const removeInterval of removals) removeInterval();
      const remaining = this.#ordersOfTables.get(table)?.filter(({ ranges }) => !ranges.isEmpty);
      if (remaining?.length) this.#ordersOfTables.set(table, remaining);
      else this.#ordersOfTables.delete(table);
    };
    const { log } = order;
    const range: WatchedRange = {
      selected,
      log,
      lastSpan: emptySpan(log.end),
      suspectWrites: 0,
      listeners: new Set(),
      remove,
    };
    const prefix = index === undefined ? tablePrefix(table) : "";
    const rivals = (selected.doubts ?? []).flatMap(rivalsOf).map((beginning) => prefix + beginning);
    const removals = [
      order.ranges.add(selected, range),
      ...rivals.map((start) => order.rivals.add({ start, end: start + AFTER_PREFIX }, range)),
    ];
    this.#ranges.set(id, range);
    return range;
  }
}

function emptySpan(start: number): Span {
  return { start, end: start, next: undefined };
}

/** Returns the position that a row has in each order while it has this value. */
function positionsIn(
  orders: readonly Order[],
  key: string,
  encodedKey: string,
  text: string | undefined,
): (string | undefined)[] {
  if (text === undefined) return [];
  let value: unknown;
  return orders.map(({ index }) => {
    if (index === undefined) return key;
    value ??= decodeValue(text);
    return positionOf(index, encodedKey, value);
  });
}
