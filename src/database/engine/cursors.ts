// Positions that travel as text. JSON and URLs turn numbers, bigints and dates into strings, which sort after all of those, so a page
// would skip or repeat rows. A cursor keeps the types, and a string that may have lost its type is refused.

import { invalid } from "../../raft/runtime/errors.js";
import { hash32 } from "../../util/hash32.js";
import { shown } from "../../util/shown.js";
import { encodePart } from "../tables/table-keys.js";

/** The first bytes of encoded values. */
const NUMERIC_TYPES = [0, 0n].map((value) => encodePart(value).charAt(0));
export const STRING_TYPE = encodePart("").charAt(0);

const NUMERIC_TEXT = /^(-?\d+(\.\d+)?(e[+-]\d+)?|-?Infinity|true|false)$/;

/** How numbers and dates also arrive in a bound: from the fields of a form, and from `toString` and `toUTCString`. */
const ENTERED_TEXTS = [
  /^[+-]?(\d+(\.\d+)?|\.\d+)([eE][+-]?\d+)?$/,
  /^(\d{4}|[+-]\d{6})-\d\d-\d\d($|[T ]\d\d:\d\d)/,
  /^\w{3}(, \d\d \w{3}| \w{3} \d\d) \d{4} \d\d:\d\d:\d\d GMT/,
];

/** The rows of a table or an index, in their order. */
export interface Order {
  readonly encode: (values: readonly unknown[]) => string;
  /** Whether the position of a row begins with this text. */
  hasRowAt(beginning: string): boolean;
}

/** @param owner names the table or index */
export function encodeCursor(owner: string, position: string): string {
  return `${checksumOf(owner, position)}.${Buffer.from(position, "latin1").toString("base64url")}`;
}

/**
 * Returns the position. A cursor comes from the program's caller, who would retry any other error.
 * @throws RaftNodeError `invalidArgument` if the text is damaged, or is no cursor of this owner
 */
export function decodeCursor(owner: string, cursor: string): string {
  const position = positionIn(owner, cursor);
  if (position !== undefined) return position;
  throw invalid(`after must be a [key, value] row, or cursor(row) of ${owner}, but is ${shown(cursor)}`);
}

/** A cursor would pass for a string key, and select arbitrary rows. @throws TypeError */
export function requireNoCursor(owner: string, bound: unknown): void {
  if (typeof bound === "string" && positionIn(owner, bound) !== undefined)
    throw new TypeError(`start and end must be keys, but ${shown(bound)} is a cursor: pass it as after`);
}

function positionIn(owner: string, text: string): string | undefined {
  const dot = text.indexOf(".");
  if (dot === -1) return undefined;
  const position = Buffer.from(text.slice(dot + 1), "base64url").toString("latin1");
  return encodeCursor(owner, position) === text ? position : undefined;
}

function checksumOf(owner: string, position: string): string {
  return (hash32(position, hash32(owner)) >>> 0).toString(36);
}

export function isDateInJson(value: unknown): value is string {
  return typeof value === "string" && value.endsWith("Z") && new Date(value).toJSON() === value;
}

/** A row was read from a table, so only the forms of JSON and URLs are doubtful in it. */
function mayHaveLostType(text: string, isBound: boolean): boolean {
  if (NUMERIC_TEXT.test(text) || (isBound && ENTERED_TEXTS.some((form) => form.test(text)))) return true;
  return isDateInJson(text);
}

/** A string that may have lost its type. */
export interface DoubtfulText {
  readonly option: "prefix" | "start" | "end" | "key" | "after";
  readonly text: string;
  /** The encoded values that precede it. */
  readonly head: string;
}

/** @param given a key, or the values of an index */
export function doubtfulTextsIn(
  option: DoubtfulText["option"],
  given: unknown,
  encode: Order["encode"],
): DoubtfulText[] {
  const values: readonly unknown[] = Array.isArray(given) ? given : [given];
  const doubts: DoubtfulText[] = [];
  for (let at = 0; at < values.length; at += 1) {
    const text = values[at];
    if (typeof text === "string" && mayHaveLostType(text, option !== "after"))
      doubts.push({ option, text, head: Array.isArray(given) ? encode(values.slice(0, at)) : "" });
  }
  return doubts;
}

/** Returns how the positions of the rows begin that have a number, a date or the like in place of the string. */
export function rivalsOf({ head }: DoubtfulText): string[] {
  return NUMERIC_TYPES.map((type) => head + type);
}

/** A bound may be such a string if rows have strings in its place. `after` must be exact, so no row may have a number there. */
export function describeLostType(doubt: DoubtfulText, order: Order): string | undefined {
  const { option, text, head } = doubt;
  if (option !== "after" && order.hasRowAt(head + STRING_TYPE)) return undefined;
  if (!rivalsOf(doubt).some((beginning) => order.hasRowAt(beginning))) return undefined;
  const alternative = option === "after" ? ", or pass cursor(row)" : "";
  return `${option} has the string ${shown(text)} where rows have another type, such as numbers or dates: convert it back${alternative}`;
}

/** @throws TypeError */
export function requireStoredTypes(option: DoubtfulText["option"], given: unknown, order: Order): void {
  for (const doubt of doubtfulTextsIn(option, given, order.encode)) {
    const problem = describeLostType(doubt, order);
    if (problem !== undefined) throw new TypeError(problem);
  }
}

export const BOUNDS = ["prefix", "start", "end"] as const;

/** @throws TypeError */
export function requireBoundTypes(
  range: Readonly<Record<"prefix" | "start" | "end", unknown>>,
  order: Order,
): void {
  for (const option of BOUNDS)
    if (range[option] !== undefined) requireStoredTypes(option, range[option], order);
}
