// Lists keys by folder, one page at a time. The contents of subfolders are skipped rather than loaded.

import type { KeyValue } from "../../../gen/raftnode/kv_pb.js";
import { kv } from "../calls.js";
import { endOf, sortsBefore } from "./key-names.js";
import { readFresh } from "./read-fresh.js";

export type Row = { readonly kind: "folder" | "key"; readonly name: string };

export interface Level {
  readonly rows: readonly Row[];
  /** The first key of the next page. Undefined on the last page. */
  readonly next: string | undefined;
  /** The rows reflect all changes up to this revision. */
  readonly revision: bigint;
}

export const ROWS_PER_PAGE = 100;
const KEYS_PER_PAGE = 200;
const KEYS_PER_REQUEST = 5_000;
const MAX_FOUND_KEYS = 200;

/** Lists the keys and folders directly below a prefix, beginning at the key `start`. */
export async function listLevel(
  prefix: string,
  start: string,
  signal: AbortSignal,
  maxRows = ROWS_PER_PAGE,
): Promise<Level> {
  const rows: Row[] = [];
  const end = endOf(prefix);
  let revision: bigint | undefined;
  for (let from = start; ;) {
    const range = { range: { case: "interval", value: { start: from, end } } } as const;
    const page = await readFresh((consistency, timeoutMs) =>
      kv.range({ range, limit: KEYS_PER_PAGE, keysOnly: true, consistency }, { signal, timeoutMs }),
    );
    revision ??= page.revision;
    for (const { key } of page.entries) {
      const row = rowOf(key, prefix);
      if (row.name === rows.at(-1)?.name && row.kind === "folder") continue;
      if (rows.length === maxRows) return { rows, next: key, revision };
      rows.push(row);
    }
    const last = rows.at(-1);
    const lastKey = page.entries.at(-1)?.key;
    if (page.nextPageToken.length === 0 || last === undefined || lastKey === undefined)
      return { rows, next: undefined, revision };
    from = last.kind === "folder" ? endOf(last.name) : `${lastKey}\0`;
    if (from === "") return { rows, next: undefined, revision };
  }
}

/** Returns the row below a prefix that is the key or contains it. */
export function rowOf(key: string, prefix: string): Row {
  const slash = key.indexOf("/", prefix.length);
  return slash < 0 ? { kind: "key", name: key } : { kind: "folder", name: key.slice(0, slash + 1) };
}

/** Returns the store's revision, and whether no key has this prefix. */
export async function peek(
  prefix: string,
  signal: AbortSignal,
): Promise<{ readonly revision: bigint; readonly isEmpty: boolean }> {
  const range = { range: { case: "prefix", value: prefix } } as const;
  const { revision, entries } = await readFresh((consistency, timeoutMs) =>
    kv.range({ range, limit: 1, keysOnly: true, consistency }, { signal, timeoutMs }),
  );
  return { revision, isEmpty: entries.length === 0 };
}

export interface Found {
  readonly keys: readonly string[];
  /** How many keys were searched. Undefined if the store has gained or lost keys since. */
  readonly searched: number | undefined;
  readonly isDone: boolean;
  /** True if the search stopped because it found too many keys. */
  readonly isCut: boolean;
}

/** Returns whether a key contains the text, ignoring case. */
export function matches(key: string, text: string): boolean {
  return key.toLowerCase().includes(text.toLowerCase());
}

/**
 * Brings the result of a search up to date.
 * @param changes whether each matching key that was created or deleted exists now
 */
export function withChanges(found: Found, changes: ReadonlyMap<string, boolean>): Found {
  const keys = [...new Set([...found.keys, ...changes.keys()])]
    .filter((key) => changes.get(key) !== false)
    .sort((one, other) => (sortsBefore(one, other) ? -1 : 1));
  return {
    ...found,
    keys: keys.slice(0, MAX_FOUND_KEYS),
    isCut: found.isCut || keys.length > MAX_FOUND_KEYS,
  };
}

/** Finds the keys that match the text. Yields its progress after each page. */
export async function* search(prefix: string, text: string, signal: AbortSignal): AsyncGenerator<Found> {
  const keys: string[] = [];
  let searched = 0;
  for (let pageToken: Uint8Array = new Uint8Array(); ;) {
    const range = { range: { case: "prefix", value: prefix } } as const;
    const page = await readFresh((consistency, timeoutMs) =>
      kv.range(
        { range, limit: KEYS_PER_REQUEST, keysOnly: true, pageToken, consistency },
        { signal, timeoutMs },
      ),
    );
    const found = page.entries.map(({ key }: KeyValue) => key).filter((key) => matches(key, text));
    keys.push(...found.slice(0, MAX_FOUND_KEYS - keys.length));
    searched += page.entries.length;
    const isCut = keys.length === MAX_FOUND_KEYS;
    const isDone = page.nextPageToken.length === 0 || isCut;
    yield { keys: [...keys], searched, isDone, isCut };
    if (isDone) return;
    pageToken = page.nextPageToken;
  }
}
