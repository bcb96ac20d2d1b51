// Parses the JSON of one row, and finds what `JSON.parse` changes in silence: digits that a number cannot hold, and repeated fields.

import { isObject } from "../../../database/protocol/values/object-kinds.js";
import { endOfString, parseJson } from "../../../util/json.js";
import { messageOf } from "../../../util/thrown.js";
import { BadInput, excerpt } from "./bad-input.js";
import { COPY_ADVICE } from "./copy-escapes.js";

export type Fields = Readonly<Record<string, unknown>>;

export interface ParsedRow {
  readonly fields: Fields;
  /** The numbers that may not be exact, as they are written. */
  readonly longNumbers: readonly string[];
}

/** The start of a string, a colon, or a number. */
const TOKEN = /[":]|-?\d[\d.]*(?:[eE][+-]?\d+)?/g;
/** A double holds every decimal number of this many digits, unless it has an extreme exponent. */
const EXACT_DIGITS = 15;

/** Signs in a row that is not valid JSON, and what to do. */
const LIKELY_CAUSES: readonly (readonly [RegExp, string])[] = [
  [/\+\r?\n/, "psql ends lines with +, unless it runs with -At"],
  [/[:,[] ?-?(NaN|Infinity)\b/, "JSON has no NaN or Infinity, so write null or a string"],
  [/,\s*[\]}]/, "remove the comma in front of a closing bracket or brace"],
  [/\\\\"/, COPY_ADVICE],
];

/** @param text begins and ends with a brace. @throws BadInput */
export function parseRow(text: string): ParsedRow {
  const fields = parseObject(text);
  const { longNumbers, colons } = scan(text);
  if (colons === countFields(fields)) return { fields, longNumbers };
  throw new BadInput(
    `an object has the field ${excerpt(repeatedField(text))} twice, and one value would be lost: rename one, as with AS in SQL`,
  );
}

/** Returns the numbers in valid JSON that a double may not hold exactly. */
export function longNumbersIn(text: string): string[] {
  return scan(text).longNumbers;
}

function scan(text: string): { readonly longNumbers: string[]; readonly colons: number } {
  const longNumbers: string[] = [];
  let colons = 0;
  TOKEN.lastIndex = 0;
  for (let match = TOKEN.exec(text); match !== null; match = TOKEN.exec(text)) {
    const [token] = match;
    if (token === '"') TOKEN.lastIndex = endOfString(text, match.index);
    else if (token === ":") colons += 1;
    else if (token.length > EXACT_DIGITS || /e/i.test(token)) longNumbers.push(token);
  }
  return { longNumbers, colons };
}

/** Lists the fields for a message. */
export function namesOf(fields: Fields): string {
  return (
    excerpt(
      Object.keys(fields)
        .map((name) => JSON.stringify(name))
        .join(", "),
    ) || "no fields"
  );
}

function parseObject(text: string): Fields {
  try {
    return parseJson(text) as Fields;
  } catch (error) {
    const [, cause] = LIKELY_CAUSES.find(([sign]) => sign.test(text)) ?? [];
    const advice = cause === undefined ? "" : `: ${cause}`;
    throw new BadInput(`the row is not valid JSON (${messageOf(error).replace(/\s+/g, " ")})${advice}`);
  }
}

function countFields(root: object): number {
  let count = 0;
  const pending = [root];
  for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
    const values: unknown[] = Object.values(next);
    if (!Array.isArray(next)) count += values.length;
    for (const value of values) if (isObject(value)) pending.push(value);
  }
  return count;
}

/** Returns the name in quotes. */
function repeatedField(text: string): string {
  const open: Set<string>[] = [];
  const tokens = /[":{}]/g;
  let string = "";
  for (let match = tokens.exec(text); match !== null; match = tokens.exec(text)) {
    const [token] = match;
    if (token === "{") open.push(new Set());
    else if (token === "}") open.pop();
    else if (token === '"') {
      tokens.lastIndex = endOfString(text, match.index);
      string = JSON.stringify(JSON.parse(text.slice(match.index, tokens.lastIndex)));
    } else if (open.at(-1)?.has(string) === true) break;
    else open.at(-1)?.add(string);
  }
  return string;
}
