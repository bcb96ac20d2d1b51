// Reads the argument of `range`. JavaScript can pass anything, and the layers below must all see the same values.

import { describeUnknownOption } from "../../util/unknown-option.js";

/** The options of one range. The table validates the keys when it encodes them. */
export interface CheckedRange {
  readonly prefix: unknown;
  readonly start: unknown;
  readonly end: unknown;
  readonly reverse: boolean;
  readonly limit: number;
}

export type RangeBounds = Pick<CheckedRange, "prefix" | "start" | "end">;

export interface CheckedPage extends CheckedRange {
  readonly after: unknown;
}

const OPTIONS = ["prefix", "start", "end", "reverse", "limit"];
const DATABASE_OPTIONS = ["after", ...OPTIONS];

/**
 * Reads each option once.
 * @param onIgnored is told what has no effect, which often means that the range selects the whole table
 * @throws TypeError if the options are null, or the limit is invalid
 */
export function readRangeOptions(options: unknown, onIgnored: (problem: string) => void): CheckedRange {
  const ignored = ignoredIn(options, OPTIONS, "range");
  if (ignored !== undefined) onIgnored(ignored);
  const range = readKnown(options);
  if (isUndefinedIn(options, range, "prefix")) onIgnored(undefinedPrefix("range"));
  return range;
}

/** Reads the options of a range in a database. @throws TypeError if one is unknown or invalid */
export function readStrictRangeOptions(
  options: unknown,
  method: string,
  names: readonly string[] = DATABASE_OPTIONS,
): CheckedPage {
  const problem = ignoredIn(options, names, method);
  if (problem !== undefined) throw new TypeError(problem);
  const range = readKnown(options);
  if (isUndefinedIn(options, range, "prefix")) throw new TypeError(undefinedPrefix(method));
  const mistake = missingPrefix(range);
  if (mistake !== undefined) throw new TypeError(`${method} ${mistake}`);
  const { prefix, start, end, reverse, limit } = range;
  return { prefix, start, end, reverse, limit, after: Object(options).after };
}

/** Whether the options have a bound, but no value for it. @param range is what has been read from them */
export function isUndefinedIn(
  options: unknown,
  range: CheckedRange,
  bound: "prefix" | "start" | "end",
): boolean {
  return range[bound] === undefined && bound in Object(options);
}

/** An undefined `start` or `end` is no such mistake, because it stands for the first page or an open end. */
function undefinedPrefix(method: string): string {
  return `${method} has an undefined prefix, which excludes no row: skip the call if there is no value, or leave prefix out to select all rows`;
}

/** Describes a sole bound such as `end: [tenant, cutoff]`, which also selects all earlier tenants. */
export function missingPrefix({ prefix, start, end }: RangeBounds): string | undefined {
  if (prefix !== undefined || (start !== undefined && end !== undefined)) return undefined;
  const bound = start ?? end;
  if (!Array.isArray(bound) || bound.length < 2) return undefined;
  const name = start === undefined ? "end" : "start";
  const side = start === undefined ? "lower" : "higher";
  return (
    `has several values in its ${name} but no prefix, so it also selects every row with a ${side} first value: ` +
    `add one, as in { prefix: [tenant], ${name}: [tenant, time] }, or pass prefix: [] if you mean that`
  );
}

function readKnown(options: unknown): CheckedRange {
  const { prefix, start, end, reverse, limit: givenLimit }: Partial<CheckedRange> = Object(options);
  const limit = givenLimit ?? Number.POSITIVE_INFINITY;
  if (!(limit >= 0)) throw new TypeError(`limit must be 0 or more, but is ${limit}`);
  return { prefix, start, end, reverse: Boolean(reverse), limit };
}

function ignoredIn(options: unknown, names: readonly string[], method: string): string | undefined {
  if (options === null) throw new TypeError(`the options of ${method} must be an object, but are null`);
  const kind = mistakenKind(options, method);
  if (kind !== undefined) {
    const example = method === "scan" ? "scan(table, { prefix })" : `${method}({ prefix })`;
    return `${method} takes an object, as in ${example}, but got ${kind}`;
  }
  return describeUnknownOption(Object(options), { names, owner: method, checksInherited: true });
}

/** Describes an argument that has no options, and would therefore select the whole table. */
function mistakenKind(options: unknown, method: string): string | undefined {
  if (typeof options !== "object") return `a ${typeof options}`;
  if (Array.isArray(options)) return "an array";
  // Released programs may pass any other object to `range`.
  if (method === "range") return undefined;
  if (Symbol.iterator in Object(options)) return "an iterable";
  const type = Object.prototype.toString.call(options).slice("[object ".length, -1);
  return type === "Object" ? undefined : `an instance of ${type}`;
}
