// A checksum of what one command leaves in a state in memory, for the check of a replay. It covers where each value is stored, but
// neither the order of the writes nor a value that a later write replaces. Another release compares it, so it must never change.

import { hash32 } from "../../../util/hash32.js";
import { contentsOf, isLeaf, isObject, kindOf } from "../../protocol/values/object-kinds.js";
import { originOf } from "./proxies.js";
import type { Position } from "./scope.js";

/** A handler may append to a long string in every command, so only the length of a longer one counts. */
const MAX_HASHED_CHARS = 16_384;
/** Bounds the cost of a write deep in a linked list. */
const MAX_PATH_LENGTH = 16;

export class NetChanges {
  readonly #written = new Map<Position, Map<unknown, unknown>>();

  set(container: Position, key: unknown, value: unknown): void {
    const values = this.#written.get(container) ?? new Map<unknown, unknown>();
    this.#written.set(container, values.set(key, value));
  }

  /** The objects of the handler must be known to be plain data. */
  checksum(): number {
    const pending: (readonly [value: object, seed: number])[] = [];
    let sum = 0;
    const add = (seed: number, key: unknown, value: unknown): void => {
      const ofKey = hashOf(key, seed);
      sum = (sum + hashOf(value, ofKey)) | 0;
      if (isAdded(key)) pending.push([key, seed]);
      if (isAdded(value)) pending.push([value, ofKey]);
    };
    for (const [container, values] of this.#written) {
      const seed = hashOfPath(container, 0);
      for (const [key, value] of values) add(seed, key, value);
    }
    const visited = new Set<object>();
    // The list grows while it is walked.
    for (const [object, seed] of pending) {
      if (visited.has(object)) continue;
      visited.add(object);
      const kind = kindOf(object);
      if (isLeaf(kind)) {
        sum = (sum + hashOfLeaf(object, seed)) | 0;
        continue;
      }
      const items = contentsOf(object, kind);
      if (kind === "array" || kind === "set")
        for (let at = 0; at < items.length; at += 1) add(seed, at, items[at]);
      else for (let at = 0; at < items.length; at += 2) add(seed, items[at], items[at + 1]);
    }
    return sum;
  }
}

/** Hashes bytes or a date. */
export function hashOfLeaf(leaf: object, seed: number): number {
  return hash32(ArrayBuffer.isView(leaf) ? (leaf as Uint8Array) : String(Number(leaf)), seed);
}

function isAdded(value: unknown): value is object {
  return isObject(value) && originOf(value) === undefined;
}

/** An object of the state stands for itself by its path. The contents of an added one are hashed later. */
function hashOf(value: unknown, seed: number): number {
  const origin = originOf(value);
  return origin === undefined ? hashOfPrimitive(value, seed) : hashOfPath(origin, seed);
}

function hashOfPrimitive(value: unknown, seed: number): number {
  // Most numbers are small integers, which need no text.
  if (typeof value === "number" && value === (value | 0)) return hash32("", hash32("", seed + 3) ^ value);
  if (typeof value === "string")
    return value.length > MAX_HASHED_CHARS ? hash32("long", seed + value.length) : hash32(value, seed);
  return hash32(isObject(value) ? "" : String(value), seed + (typeof value === "bigint" ? 1 : 2));
}

function hashOfPath(position: Position, seed: number): number {
  let hash = seed;
  let at: Position | undefined = position;
  for (let length = 0; at !== undefined && length < MAX_PATH_LENGTH; length += 1) {
    hash = hashOfPrimitive(at.key, hash);
    at = at.parent;
  }
  return hash;
}
