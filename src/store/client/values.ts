// Converts values between bytes, as the store has them, and text or objects.

import { invalidArgument, PlacementError } from "../../client/error.js";
import { parseJson } from "../../util/json.js";

/** A value to store. A string is stored as UTF-8, a Uint8Array unchanged, and everything else as JSON. */
export type ValueInput = string | Uint8Array | number | boolean | object;

/**
 * Encodes a value for the store.
 * @throws PlacementError `invalidArgument` for a value that JSON cannot represent
 */
export function toBytes(value: ValueInput): Uint8Array {
  if (value instanceof Uint8Array) return value;
  return Buffer.from(typeof value === "string" ? value : toJsonText(value), "utf8");
}

/** A stored value, readable as bytes, text or JSON. */
export class StoredValue {
  constructor(readonly value: Uint8Array) {}

  /** The value as UTF-8. */
  get text(): string {
    const { buffer, byteOffset, length } = this.value;
    return Buffer.from(buffer, byteOffset, length).toString("utf8");
  }

  /**
   * Parses the value as JSON.
   * @param parse validates or converts the result, such as a schema's `parse`. Any error that it throws is passed on.
   * @throws PlacementError `notJson`
   */
  json(): unknown;
  json<T>(parse: (value: unknown) => T): T;
  json(parse: (value: unknown) => unknown = (value) => value): unknown {
    return parse(fromJsonText(this.text));
  }
}

function fromJsonText(text: string): unknown {
  try {
    return parseJson(text);
  } catch (error) {
    const message = `the value is not JSON: read its \`text\` or \`value\` instead (${String(error)})`;
    throw new PlacementError(message, "notJson", "notApplied", undefined, error);
  }
}

function toJsonText(value: number | boolean | object): string {
  try {
    const json = isJsonValue(value) ? JSON.stringify(value) : undefined;
    if (typeof json === "string") return json;
  } catch (error) {
    throw invalidValue(`it cannot be written as JSON (${String(error)})`, error);
  }
  const kind = typeof value === "object" && value !== null ? value.constructor?.name : String(value);
  throw invalidValue(`JSON cannot represent ${kind}`, undefined);
}

/** Rejects values such as a Map, a Set, a buffer or a promise, which JSON would turn into an empty object. */
function isJsonValue(value: unknown): boolean {
  if (typeof value === "number") return Number.isFinite(value);
  if (typeof value !== "object") return typeof value === "boolean";
  if (value === null || Array.isArray(value)) return value !== null;
  if ("toJSON" in value) return true;
  if (ArrayBuffer.isView(value)) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || prototype === Object.prototype || Object.keys(value).length > 0;
}

function invalidValue(why: string, cause: unknown): PlacementError {
  return invalidArgument(
    `the value cannot be stored: ${why}; pass a string, a Uint8Array, or a plain object or array`,
    cause,
  );
}
