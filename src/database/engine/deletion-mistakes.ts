// Finds the ranges of a `deleteBatch` that are valid, but select more rows than their author can have meant.

import { type CheckedRange, isUndefinedIn } from "../tables/range-options.js";
import { AFTER_PREFIX } from "../tables/table.js";

/** A part of a table or an index, in encoded keys or values. */
export interface Span {
  readonly start: string;
  readonly end: string;
}

export interface BoundEncoding {
  prefix(prefix: unknown): string;
  bound(bound: unknown): string;
}

/** Each encoded value begins with a byte for its type. Only null has a lower one than this. */
const FIRST_TYPE = "\x01";

/** Describes an argument that is ignored. */
export function mistakeInArguments(args: readonly unknown[], range: CheckedRange): string | undefined {
  if (args.length > 1)
    return "has a second argument, which has no effect: pass one object, as in { prefix, end }";
  if (args.length === 1 && args[0] === undefined)
    return "has an undefined range, which selects every row: skip the call, or pass no argument to delete all rows";
  const name = (["start", "end"] as const).find((bound) => isUndefinedIn(args[0], range, bound));
  return (
    name &&
    `has an undefined ${name}, which excludes no row: skip the call if there is no value, or leave ${name} out if you mean that`
  );
}

/** Describes a bound that does not fit the prefix or the rows. It covers the whole range, so that the first batch fails. */
export function mistakeInBounds(
  range: CheckedRange,
  encode: BoundEncoding,
  selected: Span,
  hasRow: (span: Span) => boolean,
): string | undefined {
  for (const name of ["start", "end"] as const) {
    if (range[name] === undefined) continue;
    if (range.prefix !== undefined && !encode.bound(range[name]).startsWith(encode.prefix(range.prefix)))
      return `has a prefix with which its ${name} does not begin: repeat it, as in { prefix: [tenant], ${name}: [tenant, time] }`;
    for (let { start, end } of spansOfOtherTypes(name, range[name], encode)) {
      if (start < selected.start) ({ start } = selected);
      if (end > selected.end) ({ end } = selected);
      if (start < end && hasRow({ start, end }))
        return `selects a row only because its ${name} has another type: give ${name} the types of the rows, such as a number or a Date instead of a string or a bigint, and an array only for tuple keys or an index`;
    }
  }
  return undefined;
}

/**
 * Values sort by type first, so a bound includes whole types: every number is below the string "5". This yields the spans of those
 * types, for the bound itself and for each of its elements.
 */
function* spansOfOtherTypes(name: "start" | "end", bound: unknown, encode: BoundEncoding): Generator<Span> {
  const encoded = encode.bound(bound);
  const values: readonly unknown[] = Array.isArray(bound) ? bound.slice(0, encoded.length) : [];
  for (const head of new Set(["", ...Array.from(values, (_, at) => encode.bound(values.slice(0, at)))])) {
    const type = encoded.charAt(head.length);
    if (name === "end") yield { start: head + FIRST_TYPE, end: head + type };
    else if (type >= FIRST_TYPE)
      yield { start: head + String.fromCharCode(type.charCodeAt(0) + 1), end: head + AFTER_PREFIX };
  }
}
