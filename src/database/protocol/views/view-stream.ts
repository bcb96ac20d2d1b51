// What both ends of a view's stream know: its interval of progress, and the form of its rows.

import { contentsOf, isObject, kindOf } from "../values/object-kinds.js";
import { decodeValue } from "../values/plain-data.js";
import type { ViewUpdate } from "./view-types.js";

/** A node sends an update this often, even if no row has changed. */
export const VIEW_PROGRESS_MS = 4_000;
/** The memory of a row, apart from its text. */
const ROW_BYTES = 128;

/** A row whose key and value are in their stored form. A deletion has no value. */
export interface TextRow {
  readonly table: string;
  readonly keyText: string;
  readonly valueText: string | undefined;
}

/** A decoded row. It is frozen, because loops and the views on one node share it. */
export interface CopiedRow {
  readonly table: string;
  readonly key: unknown;
  readonly value: unknown;
  readonly deleted: boolean;
  readonly bytes: number;
}

export interface StreamUpdate<Row> extends Omit<ViewUpdate, "rows"> {
  /** The tables of the selection. Only a reset lists them. */
  readonly tables: readonly string[];
  readonly rows: readonly Row[];
}

export function decodeRow({ table, keyText, valueText }: TextRow): CopiedRow {
  const text = valueText ?? "";
  return {
    table,
    key: Object.freeze(decodeValue(keyText)),
    value: frozen(decodeValue(text)),
    deleted: valueText === undefined,
    bytes: ROW_BYTES + keyText.length + text.length,
  };
}

/** Writes one line for each row. Neither the name of a table nor a stored form contains a tab or a line break. */
export function rowsToText(rows: readonly TextRow[]): string {
  let text = "";
  for (const { table, keyText, valueText } of rows)
    text += valueText === undefined ? `${table}\t${keyText}\n` : `${table}\t${keyText}\t${valueText}\n`;
  return text;
}

/** @param tables supplies the names, because a substring would keep the whole text in memory for as long as its row */
export function rowsFromText(text: string, tables: readonly string[]): CopiedRow[] {
  return text
    .split("\n")
    .slice(0, -1)
    .map((line) => {
      const [name, keyText, valueText] = line.split("\t");
      const table = tables.find((known) => known === name);
      if (table === undefined || keyText === undefined)
        throw new TypeError("the node has sent a malformed row");
      return decodeRow({ table, keyText, valueText });
    });
}

/** It does not recurse, because a value may be deeper than the call stack. JavaScript cannot freeze bytes. */
function frozen(value: unknown): unknown {
  for (const pending = [value]; pending.length > 0;) {
    const next = pending.pop();
    if (!isObject(next) || Object.isFrozen(next) || ArrayBuffer.isView(next)) continue;
    for (const item of contentsOf(next, kindOf(next))) if (isObject(item)) pending.push(item);
    Object.freeze(next);
  }
  return value;
}
