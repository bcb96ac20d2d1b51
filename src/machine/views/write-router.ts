// Passes each written row to the ranges that contain its old or its new value. The readers of a range share one list of changes, so
// applying a write costs the same for one reader as for a thousand, and nothing for the readers of other ranges.

import { decodeValue } from "../../protocol/values/plain-data.js";
import type { Cancel } from "../../util/clock.js";
import { IntervalTree } from "../../util/interval-tree.js";
import { positionOf } from "../database/indexes/index-records.js";
import { RecordKind } from "../records.js";
import type { RecordSource } from "../state/buffered-records.js";
import type { SelectedRange } from "./selection.js";
import { StoredRow } from "./stored-row.js";

/** A place in the changes of a range. Only readers refer to earlier places, so a change is freed once all have passed it. */
export interface Place {
  /** Undefined at the end of the list. `offset` is `WriteRouter.routedBytes` before the change. */
  change: { readonly row: StoredRow; readonly offset: number; readonly next: Place } | undefined;
}

export interface WatchedRange {
  end: Place;
  readonly listeners: Set<() => void>;
  readonly remove: Cancel;
}

/** The watched ranges of a table, or of one of its indexes. */
interface Order {
  readonly index: SelectedRange["index"];
  readonly ranges: IntervalTree<WatchedRange>;
}

const PLACE_BYTES = 96;

export class WriteRouter {
  /** The memory of all changes that were ever added to a range. */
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
    if (!isIndexed && rangesWith(orders, key, encodedKey, "").size === 0) return;
    const oldText = records.get(key);
    if (oldText === text) return;
    const containing = rangesWith(orders, key, encodedKey, text);
    const left = rangesWith(orders, key, encodedKey, oldText);
    for (const range of containing) left.delete(range);
    if (containing.size > 0) this.#append(containing, new StoredRow(table, key, text));
    if (left.size > 0) this.#append(left, new StoredRow(table, key, undefined));
  }

  /** Tells the readers of the ranges that have changed since the last call. */
  notify(): void {
    for (const { listeners } of this.#changed) for (const listener of listeners) listener();
    this.#changed.clear();
  }

  #append(ranges: ReadonlySet<WatchedRange>, row: StoredRow): void {
    for (const range of ranges) {
      const next: Place = { change: undefined };
      range.end.change = { row, offset: this.routedBytes, next };
      range.end = next;
      this.#changed.add(range);
    }
    this.routedBytes += row.bytes + PLACE_BYTES * ranges.size;
  }

  #add(id: string, selected: SelectedRange): WatchedRange {
    const { table, index } = selected;
    const orders = this.#ordersOfTables.get(table) ?? [];
    const order = orders.find((known) => known.index?.name === index?.name) ?? {
      index,
      ranges: new IntervalTree(),
    };
    if (order.ranges.isEmpty) this.#ordersOfTables.set(table, [...orders, order]);
    const remove = (): void => {
      this.#ranges.delete(id);
      removeInterval();
      const remaining = this.#ordersOfTables.get(table)?.filter(({ ranges }) => !ranges.isEmpty);
      if (remaining?.length) this.#ordersOfTables.set(table, remaining);
      else this.#ordersOfTables.delete(table);
    };
    const range: WatchedRange = { end: { change: undefined }, listeners: new Set(), remove };
    const removeInterval = order.ranges.add(selected, range);
    this.#ranges.set(id, range);
    return range;
  }
}

/** Returns the ranges that contain a row while it has this value. */
function rangesWith(
  orders: readonly Order[],
  key: string,
  encodedKey: string,
  text: string | undefined,
): Set<WatchedRange> {
  const found = new Set<WatchedRange>();
  if (text === undefined) return found;
  let value: unknown;
  for (const { index, ranges } of orders) {
    if (index !== undefined) value ??= decodeValue(text);
    const position = index === undefined ? key : positionOf(index, encodedKey, value);
    if (position === undefined) continue;
    ranges.visit(position, (containing) => {
      for (const range of containing) found.add(range);
    });
  }
  return found;
}
