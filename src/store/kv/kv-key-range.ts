// The keys that a request covers: one key, a prefix or an interval. Keys are ordered by their UTF-8 bytes, as in LMDB. The order
// of JavaScript strings differs beyond U+FFFF.

import { isUtf8 } from "node:buffer";
import type { KeyRange } from "../../gen/raftnode/kv_pb.js";
import { LIMITS } from "./kv-formats.js";
import { keyBytes } from "./kv-key.js";
import { type CommandLimits, keyProblem } from "./kv-limits.js";

export interface KeySpan {
  /** The inclusive start. */
  readonly start: Buffer;
  /** The exclusive end. Undefined if there is none. */
  readonly end: Buffer | undefined;
  /** Set if the span is a single key. */
  readonly key?: string;
  /** Set if the span is all keys with this prefix. */
  readonly prefix?: string;
  includes(key: string): boolean;
}

/** Returns an error message, or undefined if the range is valid. Every node must reach the same result. */
export function keyRangeProblem(range: KeyRange | undefined, limits = LIMITS): string | undefined {
  const chosen = range?.range;
  switch (chosen?.case) {
    case "key":
      return keyProblem(chosen.value, limits);
    case "prefix":
      return lengthProblem("prefix", chosen.value, limits);
    case "interval": {
      const { start, end } = chosen.value;
      const problem = lengthProblem("start", start, limits) ?? lengthProblem("end", end, limits);
      if (problem !== undefined || end === "") return problem;
      if (Buffer.compare(Buffer.from(start), Buffer.from(end)) < 0) return undefined;
      return `the interval from ${JSON.stringify(start)} to ${JSON.stringify(end)} is empty: its end must come behind its start`;
    }
    case undefined:
      return "range is missing: give a key, a prefix or an interval";
  }
}

/** The range must have passed `keyRangeProblem`. */
export function keySpan(range: KeyRange | undefined): KeySpan {
  const chosen = range?.range;
  switch (chosen?.case) {
    case "key":
      return singleSpan(chosen.value);
    case "prefix":
      return prefixSpan(chosen.value);
    case "interval": {
      const { start, end } = chosen.value;
      return intervalSpan(Buffer.from(start), end === "" ? undefined : Buffer.from(end));
    }
    case undefined:
      return prefixSpan("");
  }
}

/** @param end the exclusive end, or undefined for none */
export function intervalSpan(start: Buffer, end: Buffer | undefined): KeySpan {
  if (end !== undefined && isUtf8(start)) {
    // etcd's clients express a prefix as an interval.
    const alike = prefixSpan(start.toString("utf8"));
    if (alike.end?.equals(end) === true) return alike;
  }
  return { start, end, includes: (key) => isWithin(keyBytes(key), start, end) };
}

export function singleSpan(key: string): KeySpan {
  return new SingleSpan(key);
}

/** Most users need only the key, so the bounds are computed on demand. */
class SingleSpan implements KeySpan {
  readonly includes = (key: string): boolean => key === this.key;

  constructor(readonly key: string) {}

  get start(): Buffer {
    return keyBytes(this.key);
  }

  /** No key sorts between a key and the same key followed by a zero byte. */
  get end(): Buffer {
    return keyBytes(`${this.key}\0`);
  }
}

export function prefixSpan(prefix: string): KeySpan {
  const start = keyBytes(prefix);
  const last = start.at(-1);
  if (last === undefined) return { start, end: undefined, prefix, includes: () => true };
  // A prefix ends with a UTF-8 character, which never contains 0xff, so adding one cannot overflow.
  const end = Buffer.concat([start.subarray(0, -1), Buffer.of(last + 1)]);
  return { start, end, prefix, includes: (key) => key.startsWith(prefix) };
}

function isWithin(key: Buffer, start: Buffer, end: Buffer | undefined): boolean {
  return Buffer.compare(start, key) <= 0 && (end === undefined || Buffer.compare(key, end) < 0);
}

function lengthProblem(name: string, text: string, { maxKeyBytes }: CommandLimits): string | undefined {
  if (Buffer.byteLength(text, "utf8") <= maxKeyBytes) return undefined;
  return `${name} has more than ${maxKeyBytes.toLocaleString("en")} bytes of UTF-8: no key is that long`;
}
