// The kinds of objects that plain data can contain, and one way to take each of them apart and put it together again.

import { asBuffer, hasOwnProperties, isBuffer, types } from "./platform.js";
import { blame } from "./value-path.js";

export type Fields = Record<PropertyKey, unknown>;

export type ObjectKind = "object" | "array" | "map" | "set" | "bytes" | "date";

const SUPPORTED =
  "objects, arrays, Map, Set, Uint8Array, Date, strings, numbers, bigints, booleans, null and undefined";

export function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}

/** @throws TypeError if the object is not plain data */
export function kindOf(value: object): ObjectKind {
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null) return "object";
  if (Array.isArray(value)) return "array";
  // Test runners such as Jest load code in another realm, so prototypes cannot be compared.
  if (types.isUint8Array(value)) return "bytes";
  if (isGlobalDate(value)) return "date";
  const name = (prototype as object).constructor?.name;
  if (name === "Map") return "map";
  if (name === "Set") return "set";
  if (name === "Date") return "date";
  if (Object.getPrototypeOf(prototype) === null) return "object";
  // Nobody awaits a promise that is refused, and an unhandled rejection would end the process of every node.
  if (types.isPromise(value)) value.catch(() => {});
  throw notPlainData(
    "next" in value && Symbol.iterator in value ? "an iterator" : instanceName(value),
    value,
  );
}

/** The prototypes that the global `Date` has had. Fake timers replace it by a subclass, whose instances outlive them in a state. */
const DATE_PROTOTYPES = new WeakSet<object>();

export function isGlobalDate(value: object): boolean {
  return types.isDate(value) && DATE_PROTOTYPES.add(Date.prototype).has(Object.getPrototypeOf(value));
}

/** @param culprit the value that is described, or the object that has the described property */
export function notPlainData(description: string, culprit: unknown): TypeError {
  return blame(new TypeError(`${description} is not plain data: use only ${SUPPORTED}`), culprit);
}

function instanceName(value: object): string {
  return `an instance of ${Object.getPrototypeOf(value)?.constructor?.name || "a class"}`;
}

/** Returns the items of an array or set, or the keys and values of an object or map in turns. Bytes and dates have none. */
export function contentsOf(value: object, kind: ObjectKind): unknown[] {
  if (kind === "array" || kind === "set") return [...(value as Iterable<unknown>)];
  const contents: unknown[] = [];
  if (kind === "object") for (const key of Object.keys(value)) contents.push(key, (value as Fields)[key]);
  if (kind === "map") for (const [key, item] of value as Map<unknown, unknown>) contents.push(key, item);
  return contents;
}

/** Returns a copy without contents. Bytes and dates are copied whole. */
export function shellOf(value: object, kind: ObjectKind): object {
  switch (kind) {
    case "object":
      return Object.getPrototypeOf(value) === null ? Object.create(null) : {};
    case "array":
      return [];
    case "map":
      return new Map();
    case "set":
      return new Set();
    case "bytes": {
      const bytes = new Uint8Array(value as Uint8Array);
      return isBuffer(value) ? asBuffer(bytes) : bytes;
    }
    case "date":
      return new Date((value as Date).getTime());
  }
}

/** Adds contents in the form that `contentsOf` returns. */
export function fill(shell: object, kind: ObjectKind, contents: readonly unknown[]): void {
  const step = kind === "array" || kind === "set" ? 1 : 2;
  for (let at = 0; at < contents.length; at += step) {
    if (kind === "object") setField(shell, contents[at] as string, contents[at + 1]);
    else if (kind === "array") (shell as unknown[]).push(contents[at]);
    else if (kind === "map") (shell as Map<unknown, unknown>).set(contents[at], contents[at + 1]);
    else (shell as Set<unknown>).add(contents[at]);
  }
}

export function replaceContents(value: object, kind: ObjectKind, contents: readonly unknown[]): void {
  if (kind === "object") for (const key of Object.keys(value)) delete (value as Fields)[key];
  else if (kind === "array") (value as unknown[]).length = 0;
  else if (kind === "map" || kind === "set") (value as Set<unknown>).clear();
  fill(value, kind, contents);
}

export function isSameList(one: readonly unknown[], other: readonly unknown[]): boolean {
  return one.length === other.length && one.every((item, at) => Object.is(item, other[at]));
}

/** Bytes and dates contain no other values, and native functions do not accept proxies of them. */
export function isLeaf(kind: ObjectKind): boolean {
  return kind === "bytes" || kind === "date";
}

export function overwriteLeaf(leaf: object, source: object): void {
  if (types.isUint8Array(leaf)) leaf.set(source as Uint8Array);
  else (leaf as Date).setTime((source as Date).getTime());
}

/** Unlike an assignment, this treats `__proto__` as an ordinary key. */
export function setField(object: object, key: string, value: unknown): void {
  if (key !== "__proto__") (object as Fields)[key] = value;
  else Object.defineProperty(object, key, { value, writable: true, enumerable: true, configurable: true });
}

/** @throws TypeError if the object has more to it than its kind and contents, which is all that is stored */
export function requireExact(value: object, kind: ObjectKind): void {
  if (!hasBuiltInPrototype(value, kind)) throw notPlainData(instanceName(value), value);
  if (kind === "object" || kind === "array") {
    // For an object, the two calls together are much faster than `Reflect.ownKeys`.
    const keys =
      kind === "array"
        ? Reflect.ownKeys(value)
        : [...Object.getOwnPropertyNames(value), ...Object.getOwnPropertySymbols(value)];
    if (Array.isArray(value)) {
      // The indexes come first, then `length`, then any other key.
      if (keys.pop() !== "length") throw blame(extraProperties(), value);
      if (keys.length !== value.length) throw blame(arrayWithGaps(), value);
    }
    for (const key of keys) requireDataField(value, key);
  } else if (
    kind === "bytes"
      ? hasOwnProperties(value as Uint8Array)
      : Reflect.ownKeys(value).some((key) => !isFakeDateMark(value, key))
  ) {
    throw blame(extraProperties(), value);
  }
}

/** The dates of fake timers hide their class behind a `constructor` of their own. */
function isFakeDateMark(value: object, key: string | symbol): boolean {
  return key === "constructor" && types.isDate(value) && value.constructor.name === "Date";
}

function hasBuiltInPrototype(value: object, kind: ObjectKind): boolean {
  const prototype: object | null = Object.getPrototypeOf(value);
  if (prototype === null) return !Array.isArray(value);
  if (kind === "date" && isGlobalDate(value)) return true;
  switch (kind) {
    case "object":
      return !Array.isArray(value) && Object.hasOwn(prototype, "isPrototypeOf");
    case "array":
      return Array.isArray(prototype);
    case "bytes":
      return prototype === Buffer.prototype || Object.hasOwn(prototype, "BYTES_PER_ELEMENT");
    default: {
      const isOfKind = kind === "map" ? types.isMap : kind === "set" ? types.isSet : types.isDate;
      return isOfKind(value) && Object.getPrototypeOf(Object.getPrototypeOf(prototype) ?? {}) === null;
    }
  }
}

function requireDataField(value: object, key: string | symbol): void {
  if (typeof key === "symbol") throw notPlainData("a symbol", value);
  const field = Object.getOwnPropertyDescriptor(value, key) ?? {};
  if (!("value" in field)) throw notPlainData(`the getter or setter ${key}`, value);
  if (field.enumerable !== true) throw notPlainData(`the non-enumerable property ${key}`, value);
}

export function arrayWithGaps(): TypeError {
  return new TypeError("an array with gaps cannot be stored: fill the gaps, or use a Map");
}

export function extraProperties(): TypeError {
  return new TypeError(
    "an array, Map, Set, Uint8Array or Date with properties of its own, such as the match of a regular expression, cannot be " +
      "stored: store a copy without them, as in [...match]",
  );
}
