// Validates the numbers that users pass to the test helpers.

import { shown } from "../util/shown.js";

/** @throws RangeError that names the argument. */
export function requireInteger(name: string, value: number, min: number, max = 2 ** 31 - 1): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw new RangeError(`${name} must be an integer from ${min} to ${max}, got ${shown(value)}`);
}

/** Returns the ids 1 to `size`. */
export function nodeIds(size: number): bigint[] {
  return Array.from({ length: requireInteger("size", size, 1, 100) }, (_, at) => BigInt(at + 1));
}
