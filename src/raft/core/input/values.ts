// Checks the types of callers' values, which JavaScript does not. A value is converted if that loses nothing, and refused otherwise.
// `name` is the argument or field that an error names.

import { NO_BYTES } from "../messages.js";

/** @throws TypeError unless the value is a bigint, a safe integer, or a decimal string as in protobuf's JSON. */
export function toBigInt(name: string, value: unknown): bigint {
  return typeof value === "bigint" ? value : convertToBigInt(name, value);
}

function convertToBigInt(name: string, value: unknown): bigint {
  if (typeof value === "number" && Number.isSafeInteger(value)) return BigInt(value);
  if (typeof value === "string" && /^-?\d{1,20}$/.test(value)) return BigInt(value);
  throw wrongType(name, "a bigint", value);
}

const MAX_UINT64 = 2n ** 64n - 1n;

/** Reads an id, an index or a term. @throws TypeError or RangeError */
export function toUint64(name: string, value: unknown): bigint {
  const integer = toBigInt(name, value);
  if (integer >= 0n && integer <= MAX_UINT64) return integer;
  throw new RangeError(`${name} must be 0 to 2^64 - 1, got ${integer}`);
}

/** Reads a priority. @throws TypeError or RangeError */
export function toInt64(name: string, value: unknown): bigint {
  const integer = toBigInt(name, value);
  if (BigInt.asIntN(64, integer) === integer) return integer;
  throw new RangeError(`${name} must be -2^63 to 2^63 - 1, got ${integer}`);
}

/** The result may share memory with the value. @throws TypeError for text, which has no encoding, and for other objects. */
export function toBytes(name: string, value: unknown): Uint8Array {
  return value instanceof Uint8Array ? value : convertToBytes(name, value);
}

/** Avoids `instanceof`, which fails for the values of another realm, such as a test runner's sandbox. */
function convertToBytes(name: string, value: unknown): Uint8Array {
  if (ArrayBuffer.isView(value) && (Reflect.get(value, "BYTES_PER_ELEMENT") ?? 1) === 1) {
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  }
  if (isArrayBuffer(value)) return new Uint8Array(value);
  if (Array.isArray(value) && value.every(isByte)) return Uint8Array.from(value);
  if (value === "") return NO_BYTES;
  throw wrongType(name, "a Uint8Array, such as new TextEncoder().encode(text)", value);
}

function isArrayBuffer(value: unknown): value is ArrayBufferLike {
  return kindOf(value).endsWith("ArrayBuffer");
}

function isByte(value: unknown): boolean {
  return typeof value === "number" && (value & 0xff) === value;
}

/** Returns a new array of ids. @throws TypeError or RangeError */
export function toIds(name: string, ids: Iterable<unknown>): bigint[] {
  if (typeof ids !== "object" || ids === null || !(Symbol.iterator in ids))
    throw wrongType(name, "an array", ids);
  return [...ids].map((id) => toUint64(`an id in ${name}`, id));
}

export function requireArray(name: string, value: unknown): void {
  if (!Array.isArray(value)) throw wrongType(name, "an array", value);
}

export function requireObject(name: string, value: unknown): asserts value is object {
  if (typeof value !== "object" || value === null || Array.isArray(value))
    throw wrongType(name, "an object", value);
}

/** The message has only the type of a text or an object, which may be large or secret. */
export function wrongType(name: string, expected: string, value: unknown): TypeError {
  const isShown = value === null || ["number", "bigint", "boolean", "undefined"].includes(typeof value);
  return new TypeError(
    `${name} must be ${expected}; got ${isShown ? String(value) : `type ${kindOf(value)}`}`,
  );
}

/** Formats a value that should be a number. Without its type, `"10"` or `10n` would look valid. */
export function shownNumber(value: unknown): string {
  return typeof value === "number" ? String(value) : `type ${kindOf(value)}`;
}

/** Returns the built-in type, such as `String`, `Object` or `Map`. */
export function kindOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

/** Whether one of the functions above may have thrown this. */
export function isValueError(error: unknown): error is TypeError | RangeError {
  return error instanceof TypeError || error instanceof RangeError;
}
