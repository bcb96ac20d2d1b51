// Runs the function of a view, and turns its result into ranges. A lenient reading would send a caller rows that are not its own,
// so everything doubtful is an error.

import { Rejection } from "../../protocol/command-errors.js";
import { invalid } from "../../raft/runtime/errors.js";
import type { Interval } from "../../util/interval-tree.js";
import { shown } from "../../util/shown.js";
import { messageOf } from "../../util/thrown.js";
import { requireKnownOptions } from "../../util/unknown-option.js";
import type { IndexSpec } from "../engine/catalog.js";
import { BOUNDS, type DoubtfulText, doubtfulTextsIn, type Order } from "../engine/cursors.js";
import { encodeIndexBound, keysInTable, positionsInIndex } from "../engine/database-table.js";
import { orderedSpec } from "../engine/indexes/declared-indexes.js";
import { maySpanGap } from "../engine/indexes/index-gaps.js";
import type { DatabaseSchema } from "../machine.js";
import { isObject, kindOf } from "../protocol/values/object-kinds.js";
import { missingPrefix, type RangeBounds } from "../tables/range-options.js";
import { tablePrefix } from "../tables/table.js";
import type { DeclaredIndexes } from "../tables/table-definition.js";
import { encodeBound } from "../tables/table-keys.js";

/** The rows that a view selects in one table. The bounds are positions in the index, or else the keys of records. */
export interface SelectedRange extends Interval {
  readonly table: string;
  /** The strings in its bounds that may have lost their types. */
  readonly doubts?: readonly DoubtfulText[];
  readonly index?: IndexSpec & { readonly name: string; readonly isGapless: boolean };
  /** Whether the range waits until the gaps of its index are known. */
  readonly needsGaps?: boolean;
  /** Whether the reader also gets the deletion of a row that has entered and left the range within one round. */
  readonly sendsAllDeletions?: boolean;
}

export type Selection = readonly SelectedRange[];

const OPTIONS = ["index", "prefix", "start", "end", "key"];

/** @throws RaftNodeError `invalidArgument`, or whatever the view's function throws */
export function selectionOf({ tables, views }: DatabaseSchema, name: string, input: unknown): Selection {
  const result = views?.get(name)?.(input);
  try {
    if (result instanceof Rejection || result instanceof Promise) {
      // Nobody awaits the promise, and an unhandled rejection would end the process.
      Promise.resolve(result).catch(() => {});
      throw new TypeError("its function cannot await or reject: check the caller in expose.authorize");
    }
    return Object.entries(fieldsOf(result, "the result", "{ topics: { prefix: [id] } }")).map(
      ([table, options]) => {
        const indexes = tables.get(table);
        if (indexes === undefined)
          throw new TypeError(`this release declares no table named ${shown(table)}`);
        return rangeOf(table, indexes, fieldsOf(options, table, "{ prefix: [id] }, or {} for all rows"));
      },
    );
  } catch (error) {
    throw invalid(`view ${name} has an invalid selection: ${messageOf(error)}`);
  }
}

function rangeOf(
  table: string,
  indexes: DeclaredIndexes,
  options: Readonly<Record<string, unknown>>,
): SelectedRange {
  requireKnownOptions(options, { names: OPTIONS, owner: "a selection", path: `${table}.` });
  for (const [option, value] of Object.entries(options)) {
    if (value === undefined || (Array.isArray(value) && value.includes(undefined)))
      throw new TypeError(`${table}.${option} is or contains undefined: check the input, or omit the option`);
  }
  const { index: name, key, prefix, start, end } = options;
  if (key !== undefined) {
    if (Object.keys(options).length > 1)
      throw new TypeError(`${table}.key selects one row of the table, and takes no other option`);
    const record = tablePrefix(table) + encodeBound(key);
    return { table, doubts: doubtfulTextsIn("key", key, encodeBound), start: record, end: `${record}\0` };
  }
  const range = { prefix, start, end, after: undefined, reverse: false, limit: Number.POSITIVE_INFINITY };
  const mistake = missingPrefix(range);
  if (mistake !== undefined) throw new TypeError(`${table} ${mistake}`);
  if (name === undefined)
    return { table, ...keysInTable(table, range), doubts: doubtsIn(range, encodeBound) };
  const declared = typeof name === "string" && Object.hasOwn(indexes, name) && indexes[name];
  if (!declared)
    throw new TypeError(
      `table ${table} has no index ${shown(name)}: declare it with table().index(name, fields)`,
    );
  const index = { ...orderedSpec(table, declared), name, isGapless: declared.nulls !== "omit" };
  const needsGaps = index.isGapless && maySpanGap(index, range);
  const positions = positionsInIndex(index, range);
  const doubts = doubtsIn(range, (values) => encodeIndexBound(index, values));
  return { table, index, needsGaps, doubts, ...positions };
}

function doubtsIn(range: RangeBounds, encode: Order["encode"]): DoubtfulText[] {
  return BOUNDS.flatMap((option) => doubtfulTextsIn(option, range[option], encode));
}

/** Any other object could hide its bounds, and would then select all rows. */
function fieldsOf(value: unknown, subject: string, example: string): Readonly<Record<string, unknown>> {
  if (isObject(value) && kindOf(value) === "object") return { ...value };
  throw new TypeError(`${subject} must be an object such as ${example}, but is ${shown(value)}`);
}
