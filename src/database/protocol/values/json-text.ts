// Plain data as the JSON that people and their tools read and edit. It is the stored form, which plain-data.ts describes. The
// decoder trusts that form, so a text from outside is checked here first.

import { endOfString, parseJson } from "../../../util/json.js";
import { abridged } from "../../../util/shown.js";
import { contentsOf, type Fields, fill, isObject, kindOf, shellOf } from "./object-kinds.js";
import { decodeValue, encodeValue } from "./plain-data.js";
import { primitiveText } from "./primitive-text.js";
import { ValueDecoder } from "./value-decoder.js";

const REFERENCE = '{"$":"ref"';
/** A value keeps its references if it is circular, or if copies would make it this much deeper or longer. */
const MAX_COPIED_DEPTH = 100;
const MAX_ADDED_LENGTH = 65_536;
/** An estimate, which ends the copying long before it takes much time. */
const OBJECT_LENGTH = 16;
const MAX_QUOTED_LENGTH = 80;

/** Every number that a double cannot hold has one of these. */
const LARGE_NUMBER = /\d{16}|\d[eE]\+?\d{3}/;
/** A quote, or a number. The suffix is that of a bigint in a key. */
const QUOTE_OR_NUMBER = /"|-?\d[\d.eE+-]*n?/g;
const INTEGER = /^(-?\d+)(?:\.0+)?$/;

const isList = (content: unknown): content is readonly unknown[] => Array.isArray(content);
const isPairs = (content: unknown): content is readonly unknown[] =>
  isList(content) && content.length % 2 === 0;
const isFields = (content: unknown): boolean =>
  isPairs(content) && content.every((item, at) => at % 2 === 1 || typeof item === "string");

/** An example of each tag, and the test of its content. Without one, the content must be what the encoder would write. */
const TAGS = new Map<unknown, readonly [example: string, accepts?: (content: unknown) => boolean]>([
  ["bigint", ['"v":"7"']],
  ["date", ['"v":"1700000000000", in milliseconds since 1970']],
  ["number", ['"v":"NaN", "Infinity", "-Infinity" or "-0"']],
  ["bytes", ['"v":"AQI=", in base64']],
  ["buffer", ['"v":"AQI=", in base64']],
  ["undefined", ["no other field", (content) => content === undefined]],
  ["set", ['"v":[ITEM, ...]', isList]],
  ["map", ['"v":[KEY, VALUE, ...]', isPairs]],
  ["object", ['"v":["NAME", VALUE, ...]', isFields]],
  ["bare", ['"v":["NAME", VALUE, ...]', isFields]],
  ["ref", ['"v":0, the position of an earlier object', Number.isInteger]],
]);

export interface TextLimits {
  /** The time to convert a bigint grows faster than its length. */
  readonly maxBigintLength: number;
}

/** Returns the text of a value. @throws TypeError if it is not plain data */
export function toJsonText(value: unknown): string {
  return storedToJsonText(encodeValue(value));
}

/** Returns the text of a value that is in its stored form. `parseJsonText` accepts it, whatever the value is. */
export function storedToJsonText(stored: string, { keepsReferences = false } = {}): string {
  if (stored === "") return primitiveText(undefined);
  const text = !keepsReferences && stored.includes(REFERENCE) ? withoutReferences(stored) : stored;
  // JavaScript pads the digits of a large double with zeros, which looks like an exact integer.
  return replaceLargeNumbers(text, (number) => (isRounded(number) ? Number(number).toExponential() : number));
}

/** @throws SyntaxError if the text is not JSON, has a malformed tag, or has a number that JavaScript would round */
export function parseJsonText(text: string, limits?: TextLimits): unknown {
  const json = parseJson(text);
  requireExactNumbers(text);
  return fromJson(json, limits);
}

/** Converts parsed JSON in place. @throws SyntaxError if it has a malformed tag */
export function fromJson(json: unknown, limits?: TextLimits): unknown {
  let references = checkTags(json, limits);
  const value = new ValueDecoder(() => {
    references -= 1;
  }).decode(json);
  if (references > 0) throw new SyntaxError('a tag "ref" refers to no earlier object');
  return value;
}

/** @throws SyntaxError if the JSON has an integer that JavaScript would round, or a number that it would take for infinite */
export function requireExactNumbers(text: string): void {
  replaceLargeNumbers(text, (number) => {
    if (!isRounded(number)) return number;
    throw new SyntaxError(
      `JavaScript would round the number ${abridged(number, MAX_QUOTED_LENGTH)}: write it as a string, or as a bigint such as {"$":"bigint","v":"7"}`,
    );
  });
}

/** Whether the text of a number is an integer that no double has, or is too large for one. */
export function isRounded(number: string): boolean {
  const double = Number(number);
  if (Math.abs(double) === Number.POSITIVE_INFINITY) return true;
  const digits = INTEGER.exec(number)?.[1];
  return digits !== undefined && !Number.isSafeInteger(double) && BigInt(digits) !== BigInt(double);
}

/** It leaves strings alone, and returns early if no number can be large. */
function replaceLargeNumbers(text: string, replace: (number: string) => string): string {
  if (!LARGE_NUMBER.test(text)) return text;
  const tokens = new RegExp(QUOTE_OR_NUMBER);
  let result = "";
  let copied = 0;
  for (let match = tokens.exec(text); match !== null; match = tokens.exec(text)) {
    if (match[0] === '"') {
      const end = endOfString(text, match.index);
      if (end === -1) break;
      tokens.lastIndex = end;
    } else {
      result += text.slice(copied, match.index) + replace(match[0]);
      copied = tokens.lastIndex;
    }
  }
  return result + text.slice(copied);
}

/** Returns the number of references. */
function checkTags(json: unknown, limits: TextLimits | undefined): number {
  let references = 0;
  for (const pending = [json]; pending.length > 0;) {
    const item = pending.pop();
    if (!isObject(item)) continue;
    if (Object.hasOwn(item, "$") && checkTag({ ...item }, limits) === "ref") references += 1;
    for (const inner of Object.values(item)) if (isObject(inner)) pending.push(inner);
  }
  return references;
}

/** Returns the kind. */
function checkTag({ $: kind, v: content, ...others }: Fields, limits: TextLimits | undefined): unknown {
  if (limits && kind === "bigint" && typeof content === "string" && content.length > limits.maxBigintLength)
    throw new SyntaxError(
      `a bigint may have ${limits.maxBigintLength} characters: send a larger one as bytes`,
    );
  const [example, accepts = () => isStoredLeaf(kind, content)] = TAGS.get(kind) ?? [];
  if (example === undefined)
    throw new SyntaxError(
      `the field "$" is reserved for the tags ${[...TAGS.keys()].join(", ")}: write an object that has such a field as {"$":"object","v":["$", VALUE, ...]}`,
    );
  if (Object.keys(others).length === 0 && accepts(content)) return kind;
  throw new SyntaxError(`an object with the tag "$":"${kind}" is malformed: give it ${example}`);
}

function isStoredLeaf(kind: unknown, content: unknown): boolean {
  if (typeof content !== "string") return false;
  const text = JSON.stringify({ $: kind, v: content });
  try {
    return encodeValue(decodeValue(text)) === text;
  } catch {
    return false;
  }
}

/** A reference is a position, which tools cannot follow, and which changes its meaning when they add or reorder fields. */
function withoutReferences(stored: string): string {
  const maxLength = stored.length + MAX_ADDED_LENGTH;
  const seen = new Set<object>();
  let added = 0;
  const copyOf = (value: unknown, depth: number): unknown => {
    if (!isObject(value)) return value;
    const kind = kindOf(value);
    const contents = contentsOf(value, kind);
    if (seen.has(value))
      added += OBJECT_LENGTH + (kind === "bytes" ? (value as Uint8Array) : contents).length;
    seen.add(value);
    if (depth > MAX_COPIED_DEPTH || added > MAX_ADDED_LENGTH) throw new RangeError("the copy is too large");
    const copy = shellOf(value, kind);
    const copies = contents.map((item) => copyOf(item, depth + 1));
    fill(copy, kind, copies);
    return copy;
  };
  try {
    return encodeValue(copyOf(decodeValue(stored), 0), { maxLength });
  } catch {
    return stored;
  }
}
