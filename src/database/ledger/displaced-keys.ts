// The idempotency keys whose outcomes have made room for newer ones. Such a key must not count as new, so its hash is kept.
//
// A million separate objects would take three times the memory. So the hashes are spread over buckets, each of which is one string
// and one record.

import { KEY_RETENTION_MS } from "../../raft/runtime/receipts/key-rules.js";
import { hashOfKey, KEY_HASH_LENGTH } from "./fingerprint.js";
import type { KeyedOutcome } from "./idempotency-keys.js";

/** Changing it changes which commands are applied, so it would need a new format. */
const MAX_KEYS = 1_000_000;
/** An entry of a bucket is the hash, a serial number and the time of the key. The numbers are in base 36. */
const DIGITS = 10;
const ENTRY_LENGTH = KEY_HASH_LENGTH + 2 * DIGITS;

export class DisplacedKeys {
  /** The entries of a bucket are in the order of their serial numbers. The outdated ones stay until it gets the next one. */
  #buckets = new Map<string, string>();
  #newest: Entry | undefined;

  /** @param onChange is called with the name of each bucket that changes */
  constructor(private readonly onChange: (bucket: string) => void) {}

  has(key: string, nowMs: number): boolean {
    if (this.#newest === undefined) return false;
    const hash = hashOfKey(key);
    const text = this.bucket(bucketOf(hash)) ?? "";
    for (let at = 0; at < text.length; at += ENTRY_LENGTH)
      if (text.startsWith(hash, at) && this.#isKept(entryAt(text, at), nowMs)) return true;
    return false;
  }

  add({ key, timeMs }: Pick<KeyedOutcome, "key" | "timeMs">, nowMs: number): void {
    const serial = (this.#newest?.serial ?? 0) + 1;
    this.#newest = { serial, timeMs };
    const hash = hashOfKey(key);
    const name = bucketOf(hash);
    const text = this.bucket(name) ?? "";
    let start = 0;
    while (start < text.length && !this.#isKept(entryAt(text, start), nowMs)) start += ENTRY_LENGTH;
    // Unlike `+`, `join` copies its parts, so the result does not retain the old text.
    this.#buckets.set(name, [text.slice(start), hash, digitsOf(serial), digitsOf(timeMs)].join(""));
    this.onChange(name);
  }

  /** Frees all buckets once their newest key has expired. */
  expire(nowMs: number): void {
    if (this.#newest === undefined || this.#isKept(this.#newest, nowMs)) return;
    for (const name of this.#buckets.keys()) this.onChange(name);
    this.load(new Map());
  }

  bucket(name: string): string | undefined {
    return this.#buckets.get(name);
  }

  buckets(): Iterable<readonly [name: string, text: string]> {
    return this.#buckets;
  }

  /** Replaces all buckets with stored ones. */
  load(buckets: Map<string, string>): void {
    this.#buckets = buckets;
    this.#newest = undefined;
    for (const text of buckets.values()) {
      const last = entryAt(text, text.length - ENTRY_LENGTH);
      if (last.serial > (this.#newest?.serial ?? 0)) this.#newest = last;
    }
  }

  #isKept({ serial, timeMs }: Entry, nowMs: number): boolean {
    return (this.#newest?.serial ?? 0) - serial < MAX_KEYS && nowMs - timeMs <= KEY_RETENTION_MS;
  }
}

interface Entry {
  readonly serial: number;
  readonly timeMs: number;
}

/** Returns the first two bytes of the hash, so that a bucket has about 15 of a million keys. */
function bucketOf(hash: string): string {
  return Buffer.from(hash, "base64").toString("latin1", 0, 2);
}

function digitsOf(number: number): string {
  return number.toString(36).padStart(DIGITS, "0");
}

function entryAt(text: string, at: number): Entry {
  const numberAt = (start: number): number => Number.parseInt(text.slice(start, start + DIGITS), 36);
  return { serial: numberAt(at + KEY_HASH_LENGTH), timeMs: numberAt(at + KEY_HASH_LENGTH + DIGITS) };
}
