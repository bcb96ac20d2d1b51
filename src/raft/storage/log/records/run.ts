// A run is the consecutive entries that one record holds. They share one put, one checksum and one deletion.

import type { LogIndex } from "../../../core/types.js";

export interface Run {
  /** The index of the last entry. */
  readonly index: LogIndex;
  readonly count: number;
}

const COUNT_BYTES = 2;

export function firstIndexOf({ index, count }: Run): LogIndex {
  return index - BigInt(count - 1);
}

/**
 * Returns how many bytes the count adds to the end of a key. The key of a single entry has none. So a program that knows only
 * single entries finds no record for a longer run, instead of misreading it.
 */
export function runCountBytes(count: number): number {
  return count === 1 ? 0 : COUNT_BYTES;
}

/** Reads the count with which a key ends. Returns undefined if the key does not end as that of a run. */
export function readRunCount(key: Buffer, at: number): number | undefined {
  if (key.length === at) return 1;
  if (key.length !== at + COUNT_BYTES) return undefined;
  const count = key.readUInt16BE(at);
  return count > 1 ? count : undefined;
}
