// What plain data needs from Node.js, with substitutes for browsers. A bundler would fail on an import of `node:util`.

import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";

type NodeUtil = Pick<typeof import("node:util"), "isDeepStrictEqual" | "types">;
type Checks = Pick<
  NodeUtil["types"],
  "isDate" | "isMap" | "isPromise" | "isProxy" | "isSet" | "isUint8Array"
>;

const util: NodeUtil | undefined = globalThis.process?.getBuiltinModule?.("node:util");
const NodeBuffer: typeof Buffer | undefined = globalThis.Buffer;

/** Those of Node.js also recognize the objects of other realms. */
export const types: Checks = util?.types ?? {
  isDate: (value): value is Date => value instanceof Date,
  isMap: ((value: unknown) => value instanceof Map) as Checks["isMap"],
  isPromise: (value): value is Promise<unknown> => value instanceof Promise,
  isProxy: () => false,
  isSet: ((value: unknown) => value instanceof Set) as Checks["isSet"],
  isUint8Array: (value): value is Uint8Array => value instanceof Uint8Array,
};

export function hasOwnProperties(bytes: Uint8Array): boolean {
  if (util === undefined) return Reflect.ownKeys(bytes).length > bytes.length;
  // Listing the keys would create a string for each byte.
  return !util.isDeepStrictEqual(bytes, bytes.subarray());
}

export function isBuffer(value: unknown): boolean {
  return NodeBuffer?.isBuffer(value) === true;
}

/** Returns a `Buffer` with the same memory. A browser has none, and gets the bytes themselves. */
export function asBuffer(bytes: Uint8Array): Uint8Array {
  return NodeBuffer?.from(bytes.buffer, bytes.byteOffset, bytes.length) ?? bytes;
}

export function toBase64(bytes: Uint8Array): string {
  return NodeBuffer?.from(bytes).toString("base64") ?? base64Encode(bytes);
}

export function fromBase64(text: string): Uint8Array {
  return new Uint8Array(NodeBuffer?.from(text, "base64") ?? base64Decode(text));
}
