// Builds log entries from their terms, and compares them as `index/term`.

import { type Entry, newNormalEntry } from "../../src/raft/core/index.js";

/** Returns consecutive entries from `firstIndex` on, one for each term. */
export function entriesAt(firstIndex: bigint, ...terms: readonly bigint[]): Entry[] {
  return terms.map((term, position) => newNormalEntry(term, firstIndex + BigInt(position)));
}

/** Returns the `index/term` of each entry. */
export function places(entries: readonly Entry[]): string[] {
  return entries.map(({ index, term }) => `${index}/${term}`);
}

/** Returns the code of the error that `input` throws, or undefined if it does not throw. */
export function errorCodeOf(input: () => unknown): unknown {
  try {
    input();
  } catch (error) {
    if (error instanceof Error && "code" in error) return error.code;
    throw error;
  }
  return undefined;
}
