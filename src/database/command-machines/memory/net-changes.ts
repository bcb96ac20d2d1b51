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

type HashOfPath = (position: Position, seed: number) => number;

export class NetChanges {
  readonly #written = new Map<Position, Map<unknown, unknown>>();
  readonly #deleted: (readonly [container: Position, key: Position])[] = [];
  #hasEntries = false;

  set(container: Position, key: unknown, value: unknown): void {
    const values = this.#written.get(container) ?? new Map<unknown, unknown>();
    this.#written.set(container, values.set(key, value));
  }

  /** Notes which object was deleted as a key. `set` is told only that one was. */
  delete(container: Position, key: Position): void {
    this.#deleted.push([container, key]);
  }

  /** The objects of the handler must be known to be plain data. */
  checksum(): number {
    return this.#sum((position, seed) => {
      this.#hasEntries ||= isInEntry(position);
      return hashOfPath(position, seed);
    });
  }

  /**
   * `checksum` takes all objects of a Set for the same, and all that are keys of a Map. This one tells them apart by their ranks.
   * It is 0 if the command has not touched any. Call it after `checksum`, which finds that out.
   */
  entryChecksum(): number {
    if (!this.#hasEntries && this.#deleted.length === 0) return 0;
    let sum = this.#sum(hashOfRankedPath);
    for (const [container, key] of this.#deleted)
      sum = (sum + hashOfRankedPath(key, hashOfRankedPath(container, 1))) | 0;
    return sum;
  }

  #sum(ofPath: HashOfPath): number {
    const pending: (readonly [value: object, seed: number])[] = [];
    let sum = 0;
    const add = (seed: number, key: unknown, value: unknown): void => {
      const ofKey = hashOf(key, seed, ofPath);
      sum = (sum + hashOf(value, ofKey, ofPath)) | 0;
      if (isAdded(key)) pending.push([key, seed]);
      if (isAdded(value)) pending.push([value, ofKey]);
    };
    for (const [container, values] of this.#written) {
      const seed = ofPath(container, 0);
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
function hashOf(value: unknown, seed: number, ofPath: HashOfPath): number {
  const origin = originOf(value);
  return origin === undefined ? hashOfPrimitive(value, seed) : ofPath(origin, seed);
}

function hashOfPrimitive(value: unknown, seed: number): number {
  // Most numbers are small integers, which need no text.
  if (typeof value === "number" && value === (value | 0)) return hash32("", hash32("", seed + 3) ^ value);
  if (typeof value === "string")
    return value.length > MAX_HASHED_CHARS ? hash32("long", seed + value.length) : hash32(value, seed);
  return hash32(isObject(value) ? "" : String(value), seed + (typeof value === "bigint" ? 1 : 2));
}

function hashOfPath(position: Position, seed: number, isRanked = false): number {
  let hash = seed;
  let at: Position | undefined = position;
  for (let length = 0; at !== undefined && length < MAX_PATH_LENGTH; length += 1) {
    if (isRanked) at = at.entry ?? at;
    hash = hashOfPrimitive(at.key, hash);
    at = at.parent;
  }
  return hash;
}

function hashOfRankedPath(position: Position, seed: number): number {
  return hashOfPath(position, seed, true);
}

function isInEntry(position: Position | undefined, length = MAX_PATH_LENGTH): boolean {
  if (position === undefined || length === 0) return false;
  return position.entry !== undefined || isInEntry(position.parent, length - 1);
}
