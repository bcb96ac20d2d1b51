// Builds the store's file, blank or from a snapshot.

import { create } from "@bufbuild/protobuf";
import { type KvStoreState, KvStoreStateSchema } from "../../../gen/records/store_pb.js";
import { copyAndSwap } from "../../../raft/storage/lmdb/copy-and-swap.js";
import { encodeRow } from "../tables/buffered-table.js";
import { type ChangePage, PAGE_CODEC, positionKey } from "../tables/change-pages.js";
import { DELETION_CODEC, VERSION_CODEC, versionKey } from "../tables/codecs.js";
import { RecordArena } from "../tables/kv-record-codec.js";
import type { StoredRow } from "../tables/rows.js";
import { storedKey } from "../tables/stored-keys.js";
import { isIndexOfState, KvSnapshotInvalid, readSnapshot } from "./kv-snapshot-format.js";
import { KvStore } from "./kv-store.js";

export const INCOMING_PREFIX = "incoming";
const BATCH_BYTES = 1024 * 1024;

/** @param install must close the current store, if there is one, and then call `swap` */
export async function buildStore(
  file: string,
  fill: (store: KvStore) => Promise<void>,
  install: (swap: () => Promise<void>) => Promise<void> = (swap) => swap(),
): Promise<void> {
  await copyAndSwap({
    file,
    prefix: INCOMING_PREFIX,
    create: (path) => KvStore.create(path),
    fill: async (store, swap) => {
      await fill(store).finally(() => store.close());
      await install(swap);
    },
  });
}

export function buildBlankStore(file: string): Promise<void> {
  return buildStore(file, (store) => store.write([], create(KvStoreStateSchema)));
}

/** @throws KvSnapshotInvalid if the body is not a complete snapshot at `appliedIndex` */
export async function fillFromSnapshot(
  store: KvStore,
  appliedIndex: bigint,
  body: AsyncIterable<Uint8Array>,
): Promise<void> {
  let state: KvStoreState | undefined;
  const arena = new RecordArena();
  let batch: StoredRow[] = [];
  let batchBytes = 0;
  const unfinished = create(KvStoreStateSchema);
  for await (const part of readSnapshot(body)) {
    if (part.kind === "header") {
      state = { ...part.state, appliedIndex };
      if (isIndexOfState(appliedIndex, part.state.appliedIndex)) continue;
      throw new KvSnapshotInvalid(
        `the snapshot is as of ${part.state.appliedIndex}, expected ${appliedIndex}`,
      );
    }
    for (const row of part.kind === "changes" ? historyRows(part.page, arena) : [part.row]) {
      batch.push(row);
      batchBytes += row.key.length + (row.encoded?.length ?? 0);
    }
    if (batchBytes < BATCH_BYTES) continue;
    await store.write(batch, unfinished);
    batch = [];
    batchBytes = 0;
  }
  if (state === undefined) throw new KvSnapshotInvalid("the snapshot is empty");
  await store.write(batch, state);
}

/**
 * Yields a page of the change log and its index rows. The log does not mark deletions, so each change is indexed as a possible
 * one.
 */
function* historyRows(page: ChangePage, arena: RecordArena): Iterable<StoredRow> {
  for (const [at, change] of page.changes.entries()) {
    if (at === 0) yield encodeRow(PAGE_CODEC, { key: positionKey(change), value: page }, arena);
    if (change.previous === undefined) continue;
    const stored = storedKey(change.key);
    yield encodeRow(VERSION_CODEC, { key: versionKey(stored, change), value: true }, arena);
    yield encodeRow(DELETION_CODEC, { key: stored, value: change.revision }, arena);
  }
}
