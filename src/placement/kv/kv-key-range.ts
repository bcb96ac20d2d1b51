// Which keys a request is about: one, those with a prefix, or an interval. Keys are ordered by their UTF-8 bytes, as
// LMDB orders them; the order of JavaScript strings differs beyond U+FFFF.

import { isUtf8 } from "node:buffer";
import type { KeyRange } from "../../gen/service_pb.js";
import { keyBytes } from "./kv-key.js";
import { type CommandLimits, keyProblem, LIMITS } from "./kv-limits.js";

export interface KeySpan {
  /** The first key that may belong. */
  readonly start: Buffer;
  /** The key behind the last one; undefined: no end. */
  readonly end: Buffer | undefined;
  /** If the span is this key alone. */
  readonly key?: string;
  /** If the span is all keys that begin like this. */
  readonly prefix?: string;
  includes(key: string): boolean;
}

/** What is wrong with a range, as a sentence; undefined when nothing is. Every node must decide alike. */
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

/** Only for ranges without a `keyRangeProblem`. */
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

/** @param end the key behind the last one; undefined: no end */
export function intervalSpan(start: Buffer, end: Buffer | undefined): KeySpan {
  if (end !== undefined && isUtf8(start)) {
    // As clients of etcd say it.
    const alike = prefixSpan(start.toString("utf8"));
    if (alike.end?.equals(end) === true) return alike;
  }
  return { start, end, includes: (key) => isWithin(keyBytes(key), start, end) };
}

export function singleSpan(only: string): KeySpan {
  const start = keyBytes(only);
  // Nothing lies between a key and the same key with a zero byte behind it.
  return { start, end: Buffer.concat([start, Buffer.alloc(1)]), key: only, includes: (key) => key === only };
}

export function prefixSpan(prefix: string): KeySpan {
  const start = keyBytes(prefix);
  const last = start.at(-1);
  if (last === undefined) return { start, end: undefined, prefix, includes: () => true };
  // Prefixes end with a character, and no byte of those is 0xff, so that adding one always works.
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
