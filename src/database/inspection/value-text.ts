// Formats plain data as one line for people. Unlike `util.inspect`, it stops at a total length, however large or deep the value is.

import { escapeInvisible } from "../../util/visible-text.js";
import { type Fields, isObject, kindOf } from "../protocol/values/object-kinds.js";

const MAX_DEPTH = 16;
const IDENTIFIER = /^[a-z_$][\w$]{0,99}$/i;

/** Returns the value in the notation of JavaScript. A text that was cut at `maxLength` ends with an ellipsis. */
export function valueText(value: unknown, maxLength: number): string {
  let text = "";
  for (const part of partsOf(value, maxLength, [])) {
    text += part;
    if (text.length > maxLength) return `${text.slice(0, maxLength).toWellFormed()}…`;
  }
  return text;
}

function* partsOf(value: unknown, maxLength: number, parents: readonly object[]): Generator<string> {
  if (!isObject(value)) return yield primitiveText(value, maxLength);
  if (parents.includes(value)) return yield "[Circular]";
  if (parents.length >= MAX_DEPTH) return yield "…";
  const inner = (item: unknown): Iterable<string> => partsOf(item, maxLength, [...parents, value]);
  switch (kindOf(value)) {
    case "date":
      return yield (value as Date).toJSON() ?? "Invalid Date";
    case "bytes":
      return yield `0x${Buffer.from((value as Uint8Array).subarray(0, maxLength)).toString("hex")}`;
    case "array":
      return yield* listed("[", value as unknown[], "]", inner);
    case "set":
      return yield* listed(`Set(${(value as Set<unknown>).size}) {`, value as Set<unknown>, "}", inner);
    case "map": {
      const map = value as Map<unknown, unknown>;
      return yield* listed(`Map(${map.size}) {`, map, "}", function* ([key, item]) {
        yield* inner(key);
        yield " => ";
        yield* inner(item);
      });
    }
    case "object":
      return yield* listed("{", Object.keys(value), "}", function* (key) {
        yield `${IDENTIFIER.test(key) ? key : primitiveText(key, maxLength)}: `;
        yield* inner((value as Fields)[key]);
      });
  }
}

function* listed<Item>(
  open: string,
  items: Iterable<Item>,
  close: string,
  format: (item: Item) => Iterable<string>,
): Generator<string> {
  yield open;
  let separator = "";
  for (const item of items) {
    yield separator;
    yield* format(item);
    separator = ", ";
  }
  yield close;
}

function primitiveText(value: unknown, maxLength: number): string {
  if (typeof value === "string") return escapeInvisible(JSON.stringify(value.slice(0, maxLength)));
  return typeof value === "bigint" ? `${value}n` : String(value);
}
