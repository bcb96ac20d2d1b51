// The stored form of inputs, results and states: JSON, with a tagged object `{"$": kind, "v": content}` for each value that JSON
// would lose or change. An object that occurs twice is stored once, so a state behaves the same after a snapshot is restored.
// Nothing here recurses without a bound, because a state may be deeper than the call stack.

import { parseJson } from "../../../util/json.js";
import { LIMIT_MESSAGES } from "./library-limits.js";
import { sharingOwnDefaults, withOwnDefaults } from "./message-defaults.js";
import { contentsOf, type Fields, isObject, kindOf, type ObjectKind, requireExact } from "./object-kinds.js";
import { isBuffer, toBase64, types } from "./platform.js";
import { primitiveText, tagged } from "./primitive-text.js";
import { lookUpGetter, smallValueText } from "./small-value.js";
import { type Unwrap, ValueCopier } from "./value-copier.js";
import { ValueDecoder } from "./value-decoder.js";
import { locate } from "./value-path.js";

const DIRECT_LEVELS = 16;
/** It bounds the call stack. */
const MAX_DEPTH = 16;

export interface EncodeOptions {
  readonly maxDepth?: number;
  /** The limit for the encoded text, in characters. */
  readonly maxLength?: number | undefined;
  /** Refuses what the encoding would otherwise simplify, such as a getter or a gap in an array. */
  readonly isStrict?: boolean | undefined;
  /** Accepts protobuf messages that inherit their defaults. Logged commands that have failed on one must fail again. */
  readonly acceptsDefaults?: boolean;
}

/** @throws TypeError if the value is not plain data, or exceeds a limit. Report it with `messageWithPath`. */
export function encodeValue(value: unknown, options: EncodeOptions = {}): string {
  if (value === undefined) return "";
  return encodeIfSmall(value, options) ?? encodeAnyValue(value, options);
}

export interface EncodedCopy {
  readonly text: string;
  /** What decoding the text gives. */
  readonly copy: unknown;
}

/** Like `encodeValue` followed by `decodeValue`. A small value is copied instead, which is cheaper and shares its strings. */
export function encodeAndCopy(value: unknown, options: EncodeOptions): EncodedCopy {
  if (value === undefined) return { text: "", copy: undefined };
  const small = encodeIfSmall(value, options);
  const text = small ?? encodeAnyValue(value, options);
  return { text, copy: small === undefined ? decodeValue(text) : copyResult(value) };
}

function encodeIfSmall(value: unknown, options: EncodeOptions): string | undefined {
  const { isStrict = false, maxDepth, maxLength = Number.POSITIVE_INFINITY } = options;
  const text = smallValueText(value, isStrict, maxDepth);
  return text !== undefined && text.length <= maxLength ? text : undefined;
}

/** The general encoder, which defines the stored form and every refusal. */
export function encodeAnyValue(value: unknown, options: EncodeOptions): string {
  try {
    return new Encoder(options).encode(value);
  } catch (error) {
    throw locate(error, [{ value }]);
  }
}

/** @throws SyntaxError or TypeError if `encodeValue` did not produce the text */
export function decodeValue(text: string): unknown {
  if (text === "") return undefined;
  const json = parseJson(text);
  return text.includes('{"$":') ? new ValueDecoder().decode(json) : json;
}

/**
 * Returns the deep copy that encoding and decoding would give.
 * @param unwrap returns the object to read in place of a proxy
 * @throws TypeError if the value is not plain data
 */
export function copyValue<T>(value: T, unwrap: Unwrap = (object) => object): T {
  return isObject(value) ? new ValueCopier(unwrap).copy(value) : value;
}

/** A faster `copyValue` for code that is not replicated. It also accepts protobuf messages that inherit their defaults. */
export function copyResult<T>(value: T): T {
  return isObject(value) ? new ValueCopier(sharingOwnDefaults(), DIRECT_LEVELS).copy(value) : value;
}

/** Returns what `encodeValue(copyResult(value))` does, usually without making the copy. It is not for replicated code. */
export function encodeResult(value: unknown): string {
  if (value === undefined) return "";
  if (needsNoTags(value)) return JSON.stringify(value);
  return encodeIfSmall(value, {}) ?? encodeAnyValue(copyResult(value), {});
}

/** An object whose contents are being written. */
interface OpenObject {
  readonly contents: readonly unknown[];
  /** The text between the contents at an even position and the next ones. */
  readonly afterKey: string;
  readonly end: string;
  at: number;
}

/** Many short strings take several times the memory of one long one. */
const PARTS_PER_CHUNK = 4_096;

class Encoder {
  /** The objects that have been visited, each with its position in the order of visits. */
  #positions: Map<object, number> | undefined;
  readonly #open: OpenObject[] = [];

  constructor(private readonly options: EncodeOptions) {}

  encode(value: unknown): string {
    const { maxLength = Number.POSITIVE_INFINITY } = this.options;
    let text = "";
    let parts: string[] = [];
    let length = 0;
    for (let part: string | undefined = this.#begin(value); part !== undefined; part = this.#next()) {
      length += part.length;
      if (length > maxLength) throw new TypeError(LIMIT_MESSAGES.value(maxLength));
      if (parts.push(part) < PARTS_PER_CHUNK) continue;
      text += parts.join("");
      parts = [];
    }
    return text + parts.join("");
  }

  #next(): string | undefined {
    const open = this.#open.at(-1);
    if (open === undefined) return undefined;
    const { at, contents } = open;
    if (at >= contents.length) return this.#open.pop()?.end;
    open.at += 1;
    return (at === 0 ? "" : at % 2 === 1 ? open.afterKey : ",") + this.#begin(contents[at]);
  }

  /** Returns the text of a value, up to its contents. */
  #begin(value: unknown): string {
    return isObject(value) ? this.#beginObject(value) : primitiveText(value);
  }

  #beginObject(given: object): string {
    this.#positions ??= new Map();
    const position = this.#positions.get(given);
    if (position !== undefined) return `{"$":"ref","v":${position}}`;
    this.#positions.set(given, this.#positions.size);
    const { maxDepth = Number.POSITIVE_INFINITY, isStrict = false, acceptsDefaults = false } = this.options;
    const value = acceptsDefaults ? withOwnDefaults(given) : given;
    if (this.#open.length >= maxDepth)
      throw new TypeError(`the value is nested more than ${maxDepth} levels deep`);
    const kind = kindOf(value);
    if (isStrict) requireExact(value, kind);
    if (kind === "date") return tagged("date", String((value as Date).getTime()));
    if (kind === "bytes") return tagged(isBuffer(value) ? "buffer" : "bytes", toBase64(value as Uint8Array));
    // An array is not copied, because one with gaps can be far longer than the memory.
    const contents = kind === "array" ? (value as unknown[]) : contentsOf(value, kind);
    const tag = tagOf(value, kind);
    const isFields = tag === undefined && kind === "object";
    const end = tag !== undefined ? "]}" : isFields ? "}" : "]";
    this.#open.push({ contents, afterKey: isFields ? ":" : ",", end, at: 0 });
    return tag !== undefined ? `{"$":"${tag}","v":[` : isFields ? "{" : "[";
  }
}

/** Returns undefined if JSON can express the object. */
function tagOf(value: object, kind: ObjectKind): string | undefined {
  if (kind !== "object") return kind === "array" ? undefined : kind;
  if (Object.getPrototypeOf(value) === null) return "bare";
  return Object.hasOwn(value, "$") || Object.hasOwn(value, "__proto__") ? "object" : undefined;
}

/** Whether the value is a tree of ordinary objects and arrays that needs no tag. */
function needsNoTags(value: unknown, visited = new Set<object>(), levels = MAX_DEPTH): boolean {
  if (typeof value === "number") return Number.isFinite(value) && !Object.is(value, -0);
  if (!isObject(value)) return value === null || typeof value === "string" || typeof value === "boolean";
  const { size } = visited;
  if (levels < 1 || types.isProxy(value) || visited.add(value).size === size || "toJSON" in value)
    return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  if (Array.isArray(value)) {
    if (prototype !== Array.prototype) return false;
    for (const item of value) if (!needsNoTags(item, visited, levels - 1)) return false;
    return true;
  }
  // `JSON.stringify` unwraps a boxed primitive, whatever its prototype is.
  if (prototype !== Object.prototype || Object.prototype.toString.call(value) !== "[object Object]")
    return false;
  for (const key in value) {
    // A getter would run twice, and could return something else the second time.
    if (key === "$" || key === "__proto__" || lookUpGetter.call(value, key) !== undefined) return false;
    if (!needsNoTags((value as Fields)[key], visited, levels - 1)) return false;
  }
  return true;
}
