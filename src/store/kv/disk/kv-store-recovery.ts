// A revision that does not fit into memory reaches the file in several transactions. If the node stops between them, the
// part that was written is undone here, and the log applies the command again.

import { binaryString } from "../../../util/rows.js";
import { encodeRow } from "../tables/buffered-table.js";
import { type Change, PAGE_CODEC, pageOf } from "../tables/change-pages.js";
import { RECORD_CODEC, VERSION_CODEC, versionKey } from "../tables/codecs.js";
import { RecordArena } from "../tables/kv-record-codec.js";
import type { StoredRow } from "../tables/rows.js";
import { storedKey } from "../tables/stored-keys.js";
import { KvStore } from "./kv-store.js";

const PAGES_PER_TRANSACTION = 32;

/** Opens a file whose tables are at the revision of its state. @throws StorageFault */
export async function openRecovered(path: string): Promise<KvStore> {
  const store = await KvStore.open(path);
  if (!store.summary.hasUnfinishedRevision) return store;
  try {
    await undoUnfinishedRevision(store);
  } finally {
    await store.close();
  }
  return KvStore.open(path);
}

/** Works from the last change backwards, so that it can be interrupted too. */
async function undoUnfinishedRevision(store: KvStore): Promise<void> {
  const state = store.readState();
  for (;;) {
    const arena = new RecordArena();
    const rows: StoredRow[] = [];
    const newest = store.scan("past", { start: "", end: undefined, reverse: true }, PAGES_PER_TRANSACTION);
    for (const { key, value } of newest.rows) {
      const changes = value === undefined ? [] : PAGE_CODEC.read(value, key).changes;
      const kept = changes.filter(({ revision }) => revision <= state.revision);
      if (kept.length === changes.length) break;
      rows.push(
        ...changes
          .slice(kept.length)
          .reverse()
          .flatMap((change) => undo(change, arena)),
      );
      rows.push(encodeRow(PAGE_CODEC, { key, value: kept.length > 0 ? pageOf(kept) : undefined }, arena));
    }
    if (rows.length === 0) return;
    await store.write(lastOfEachKey(rows), state);
  }
}

/** lmdb can abort if a transaction frees a large value that it has written. */
function lastOfEachKey(rows: readonly StoredRow[]): StoredRow[] {
  const byKey = new Map(rows.map((row) => [`${row.table} ${binaryString(row.key)}`, row]));
  return [...byKey.values()];
}

/** A row in "deletions" may stay: it only says that the key has a history. */
function undo(change: Change, arena: RecordArena): readonly StoredRow[] {
  if (change.key === "") return [];
  const stored = storedKey(change.key);
  return [
    encodeRow(RECORD_CODEC, { key: stored, value: change.previous }, arena),
    encodeRow(VERSION_CODEC, { key: versionKey(stored, change), value: undefined }, arena),
  ];
}
