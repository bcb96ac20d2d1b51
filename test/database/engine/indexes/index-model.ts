// A plain implementation of the order and the bounds of an index, and random rows that make it difficult.

import * as fc from "fast-check";

export type Key = number | string | [number] | [number, string];
export type Row = [key: Key, value: unknown];

/** Without fields, it stands for the table itself. */
export interface Index {
  readonly fields: readonly ("a" | "b" | "c")[];
  readonly unique?: boolean;
  readonly nulls?: "first" | undefined;
}

export interface Selection {
  readonly prefix?: readonly unknown[] | undefined;
  readonly start?: readonly unknown[] | undefined;
  readonly end?: readonly unknown[] | undefined;
  readonly after?: Row | undefined;
  readonly reverse?: boolean | undefined;
}

type Part = number | bigint | string;

const TYPE_ORDER = ["number", "bigint", "string"];

/** Returns undefined for a value that no index holds. */
function partOf(value: unknown): Part | undefined {
  if (typeof value === "string") return value;
  if (typeof value === "bigint") return value >= -(2n ** 64n) && value < 2n ** 64n ? value : undefined;
  const isNumeric = typeof value === "number" || typeof value === "boolean" || value instanceof Date;
  return isNumeric && !Number.isNaN(Number(value)) ? Number(value) : undefined;
}

function compareParts(a: Part, b: Part): number {
  if (typeof a !== typeof b) return TYPE_ORDER.indexOf(typeof a) - TYPE_ORDER.indexOf(typeof b);
  if (typeof a === "string" || typeof b === "string")
    return Buffer.compare(Buffer.from(`${a}`), Buffer.from(`${b}`));
  return a < b ? -1 : Number(a > b);
}

/** Compares as many values as both lists have. */
function compareLists(a: readonly unknown[], b: readonly unknown[]): number {
  const orders = a
    .slice(0, b.length)
    .map(
      (value, at) =>
        Number(b[at] === null) - Number(value === null) ||
        compareParts(partOf(value) ?? 0, partOf(b[at]) ?? 0),
    );
  return orders.find((order) => order !== 0) ?? 0;
}

function compareKeys(a: Key, b: Key): number {
  if (Array.isArray(a) && Array.isArray(b)) return compareLists(a, b) || a.length - b.length;
  return Array.isArray(a) ? 1 : Array.isArray(b) ? -1 : compareParts(a, b);
}

/** Returns what `range` must yield. */
export function select(
  all: readonly Row[],
  { fields, nulls }: Index,
  { prefix, start, end, after, reverse }: Selection,
): Row[] {
  const valuesOf = ([, value]: Row): unknown[] => fields.map((field) => Object(value)[field] ?? null);
  const compare = (a: Row, b: Row): number =>
    compareLists(valuesOf(a), valuesOf(b)) || compareKeys(a[0], b[0]);
  const found = all
    .filter(([, value]) => fields.length === 0 || (typeof value === "object" && value !== null))
    .filter((row) => valuesOf(row).every((value) => (value === null ? nulls : partOf(value)) !== undefined))
    .filter((row) => prefix === undefined || compareLists(valuesOf(row), prefix) === 0)
    .filter((row) => start === undefined || compareLists(valuesOf(row), start) >= 0)
    .filter((row) => end === undefined || compareLists(valuesOf(row), end) < 0)
    .filter(
      (row) => after === undefined || (reverse === true ? compare(after, row) : compare(row, after)) > 0,
    )
    .sort(compare);
  return reverse === true ? found.reverse() : found;
}

/** Whether `range` must fail, because it spans a row that an index with nulls first cannot hold. The others omit such rows. */
export function spansGap(all: readonly Row[], { fields, nulls }: Index, selection: Selection): boolean {
  const { prefix = [], start = [], end } = selection;
  if (nulls !== "first" || prefix.length === fields.length) return false;
  return all.some(([, row]) => {
    const values: unknown[] = fields.map((field) => Object(row)[field] ?? null);
    const at = values.findIndex((value) => value !== null && partOf(value) === undefined);
    if (at === -1) return false;
    const head = [...values.slice(0, at), ...(typeof values[at] === "bigint" ? [2n ** 64n - 1n] : [])];
    const beginsWith = (bound: readonly unknown[]): boolean =>
      bound.length <= head.length && compareLists(head, bound) === 0;
    const isAfterStart = beginsWith(start) || compareLists(head, start) > 0;
    return beginsWith(prefix) && isAfterStart && (end === undefined || compareLists(head, end) < 0);
  });
}

/** Returns the rows that share their value of `c` with another. */
export function duplicates(all: readonly Row[]): Row[] {
  const sorted = select(all, { fields: ["c"] }, {});
  const isEqual = ([, value]: Row, other?: Row): boolean =>
    other !== undefined && compareLists([Object(value).c], [Object(other[1]).c]) === 0;
  return sorted.filter((row, at) => isEqual(row, sorted[at - 1]) || isEqual(row, sorted[at + 1]));
}

/** Index records are cut at 896 bytes: within such a value, at its end, or within the field or key behind it. */
const longTexts = fc
  .tuple(fc.constantFrom(880, 886, 893, 894, 895, 896, 1_100), fc.constantFrom("", "a", "\0", "é"))
  .map(([length, end]) => "x".repeat(length) + end);

const indexable = fc.oneof(
  longTexts,
  fc.constantFrom<unknown>(
    ...["", "a", "a\0", "a\x01", "ab", "ÿ", "\uffff", "😀", "\ud800"],
    ...[-Infinity, -1.5, -0, 0, 1, 2 ** 53, Infinity, true, false, new Date(1), new Date(-5)],
    ...[-(2n ** 64n), -1n, 0n, 2n ** 64n - 1n],
  ),
);

const fieldValues = fc.oneof(
  { weight: 8, arbitrary: indexable },
  { weight: 1, arbitrary: fc.constantFrom(undefined, null) },
  {
    weight: 1,
    arbitrary: fc.constantFrom<unknown>(Number.NaN, 2n ** 64n, [1], { a: 1 }, new Uint8Array(1)),
  },
);

export const values: fc.Arbitrary<unknown> = fc.oneof(
  {
    weight: 10,
    arbitrary: fc.record({ a: fieldValues, b: fieldValues, c: fieldValues }, { noNullPrototype: true }),
  },
  { weight: 1, arbitrary: fc.constantFrom<unknown>(null, 5, "text", [], {}, { a: 1 }, { b: "a" }) },
);

export const keys: fc.Arbitrary<Key> = fc.oneof(
  fc.integer({ min: -15, max: 15 }),
  fc.constantFrom<Key>("", "k", "k\0", "é", [1], [1, ""], [1, "a"], [2]),
  fc.nat(9).map((at) => "k".repeat(1_000) + at),
);

export const rows: fc.Arbitrary<Row[]> = fc.array(fc.tuple(keys, values), { minLength: 30, maxLength: 50 });

const bounds = fc.option(fc.array(fc.option(indexable), { minLength: 1, maxLength: 2 }), {
  nil: undefined,
  freq: 2,
});

export const selections: fc.Arbitrary<Selection> = fc.oneof(
  fc.record({ reverse: fc.boolean() }),
  fc.record({ prefix: bounds, reverse: fc.boolean() }),
  fc.record({ start: bounds, end: bounds, reverse: fc.boolean() }),
  fc.record({ prefix: bounds, start: bounds, end: bounds, reverse: fc.boolean() }),
);
