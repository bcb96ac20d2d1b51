// Nodes and clients return bigints, Maps and bytes, which JSON cannot represent. These helpers make `JSON.stringify` work on
// them.

import { base64Encode } from "@bufbuild/protobuf/wire";

/** A value that JSON can represent. */
export type JsonValue =
  string | number | boolean | null | JsonValue[] | { readonly [name: string]: JsonValue };

/**
 * Converts a value to JSON in the format that the services use. A bigint becomes a decimal string, because a number could lose
 * precision. Bytes become base64 and a Map becomes an object. Values that JSON omits are omitted.
 */
export function toJson(value: unknown): JsonValue {
  return toJsonOrUndefined(value) ?? null;
}

/** Makes `JSON.stringify` serialize `view` and every object nested in it as `toJson` does. Nothing else is affected. */
export function withJson<T extends object>(view: T): T {
  if (Object.hasOwn(view, "toJSON") || ArrayBuffer.isView(view) || view instanceof Error) return view;
  withShallowJson(view);
  for (const inner of view instanceof Map ? view.values() : Object.values(view)) {
    if (typeof inner === "object" && inner !== null) withJson(inner);
  }
  return view;
}

/**
 * Like `withJson`, but nested objects get no `toJSON` of their own. Use it for long lists, where each item would cost a
 * microsecond.
 */
export function withShallowJson<T extends object>(view: T): T {
  return Object.isExtensible(view) ? Object.defineProperty(view, "toJSON", TO_JSON) : view;
}

/** Not enumerable, so that comparing, spreading and cloning see only the view's data. */
const TO_JSON: PropertyDescriptor = {
  value(this: unknown) {
    return toJson(this);
  },
};

function toJsonOrUndefined(value: unknown): JsonValue | undefined {
  switch (typeof value) {
    case "bigint":
      return value.toString();
    case "string":
    case "boolean":
      return value;
    case "number":
      return Number.isFinite(value) ? value : null;
    case "object":
      return value === null ? null : objectToJson(value);
    default:
      return undefined;
  }
}

function objectToJson(value: object): JsonValue {
  if (value instanceof Uint8Array) return base64Encode(value);
  if (value instanceof Date) return value.toJSON();
  if (value instanceof Error) return { name: value.name, message: value.message };
  if (Array.isArray(value) || value instanceof Set) return [...value].map(toJson);
  const entries = value instanceof Map ? [...value] : Object.entries(value);
  const named: [string, JsonValue][] = [];
  for (const [name, inner] of entries) {
    const json = toJsonOrUndefined(inner);
    // A protobuf message's type name is not part of its content.
    if (json !== undefined && name !== "$typeName") named.push([String(name), json]);
  }
  return Object.fromEntries(named);
}
