// Hashes that tell whether a command with a known idempotency key is the same request again.

import { hash } from "node:crypto";
import type { InputCodec, Payload } from "../input/input.js";
import { contentsOf, isObject, kindOf } from "../protocol/values/object-kinds.js";
import { encodeValue } from "../protocol/values/plain-data.js";

export const FINGERPRINT_BYTES = 12;
const FINGERPRINT_LENGTH = (FINGERPRINT_BYTES * 4) / 3;
const HALF_LENGTH = FINGERPRINT_LENGTH / 2;
export const KEY_HASH_LENGTH = 16;
/** A short text stands for itself, because an input can have many small objects. */
const MAX_UNHASHED_LENGTH = 128;

/** Matches only the same bytes. */
export function fingerprintOfBytes(name: string, payload: Uint8Array | string): string {
  const head = `${name}\0`;
  const data = typeof payload === "string" ? head + payload : Buffer.concat([Buffer.from(head), payload]);
  return hash("sha256", data, "base64").slice(0, FINGERPRINT_LENGTH);
}

export function joinHalves(first: string, second: string): string {
  return first.slice(0, HALF_LENGTH) + second.slice(HALF_LENGTH);
}

export function sharesHalf(a: string, b: string): boolean {
  return a.startsWith(b.slice(0, HALF_LENGTH)) || a.endsWith(b.slice(HALF_LENGTH));
}

/** Stands for an idempotency key whose outcome is not kept. */
export function hashOfKey(key: string): string {
  return hash("sha256", key, "base64").slice(0, KEY_HASH_LENGTH);
}

/**
 * Ignores what depends on the way by which a request arrived: the order of keys, fields that are undefined, prototypes, `Buffer`
 * or `Uint8Array`, and whether equal parts are the same object. Returns undefined for an input that is not plain data, is too
 * deep or contains itself.
 */
export function fingerprintOfInput(name: string, input: unknown): string | undefined {
  /** An object that is still being hashed has no hash yet. */
  const hashes = new Map<object, string | undefined>();
  let isCircular = false;
  const hashOf = (value: unknown): string => {
    if (!isObject(value)) return encodeValue(value);
    if (!hashes.has(value)) {
      hashes.set(value, undefined);
      const text = textOf(value, hashOf);
      hashes.set(
        value,
        text.length <= MAX_UNHASHED_LENGTH ? `(${text})` : `#${fingerprintOfBytes("", text)}`,
      );
    }
    const hash = hashes.get(value);
    isCircular ||= hash === undefined;
    return hash ?? "";
  };
  try {
    const hash = hashOf(input);
    return isCircular ? undefined : fingerprintOfBytes(name, hash);
  } catch {
    return undefined;
  }
}

/** Hashes what a schema has produced. */
export function fingerprintOfParsed(
  { name, input }: { readonly name: string; readonly input: InputCodec },
  payload: Payload,
): string {
  return fingerprintOfInput(name, input.decode(Buffer.from(payload))) ?? fingerprintOfBytes(name, payload);
}

function textOf(value: object, hashOf: (value: unknown) => string): string {
  // A protobuf message may have a prototype with its defaults.
  const kind = Object.hasOwn(value, "$typeName") ? "object" : kindOf(value);
  if (kind === "date") return encodeValue(value);
  if (kind === "bytes") return `bytes ${Buffer.from(value as Uint8Array).toString("base64")}`;
  const hashes = contentsOf(value, kind).map(hashOf);
  if (kind === "array") return `array ${hashes.length} ${hashes.join()}`;
  if (kind === "set") return `set ${hashes.length} ${hashes.sort().join()}`;
  const entries = hashes.flatMap((key, at) =>
    at % 2 === 1 || (kind === "object" && hashes[at + 1] === "") ? [] : [`${key}:${hashes[at + 1]}`],
  );
  return `${kind} ${entries.sort().join()}`;
}
