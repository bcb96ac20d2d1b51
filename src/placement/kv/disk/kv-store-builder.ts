// Builds a store, blank or from a snapshot, in a new file, and then renames it over the current one. After a crash at any point,
// either the old file or the complete new one is in place.

import { rename, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { type KvStoreState, KvStoreStateSchema } from "../../../gen/records_pb.js";
import { syncFolder } from "../../../storage/storage-files.js";
import { encodeRow } from "../tables/buffered-table.js";
import { type ChangePage, PAGE_CODEC, positionKey } from "../tables/change-pages.js";
import { DELETION_CODEC, VERSION_CODEC, versionKey } from "../tables/codecs.js";
import type { StoredRow } from "../tables/rows.js";
import { storedKey } from "../tables/stored-keys.js";
import { RecordArena } from "./kv-record-codec.js";
import { KvSnapshotInvalid, readSnapshot } from "./kv-snapshot-format.js";
import { KvStore } from "./kv-store.js";

const BATCH_BYTES = 1024 * 1024;

export class KvStoreBuilder {
  private constructor(
    readonly path: string,
    readonly store: KvStore,
  ) {}

  /** Deletes an unfinished store that a crash has left. */
  static async discardLeftovers(dir: string): Promise<void> {
    await removeStore(incomingPath(dir));
  }

  static async begin(dir: string): Promise<KvStoreBuilder> {
    await KvStoreBuilder.discardLeftovers(dir);
    const path = incomingPath(dir);
    return new KvStoreBuilder(path, await KvStore.create(path));
  }

  /** Leaves the store empty. */
  async fillBlank(): Promise<void> {
    await this.store.write([], create(KvStoreStateSchema));
    await this.store.close();
  }

  /**
   * Reads the whole body into the new store and makes it durable.
   * @throws KvSnapshotInvalid if the body is not a complete snapshot at `appliedIndex`
   */
  async fill(appliedIndex: bigint, body: AsyncIterable<Uint8Array>): Promise<void> {
    let state: KvStoreState | undefined;
    const arena = new RecordArena();
    let batch: StoredRow[] = [];
    let batchBytes = 0;
    const unfinished = create(KvStoreStateSchema);
    for await (const part of readSnapshot(body)) {
      if (part.kind === "header") {
        state = part.state;
        if (state.appliedIndex === appliedIndex) continue;
        throw new KvSnapshotInvalid(`the snapshot is as of ${state.appliedIndex}, expected ${appliedIndex}`);
      }
      for (const row of part.kind === "changes" ? historyRows(part.page, arena) : [part.row]) {
        batch.push(row);
        batchBytes += row.key.length + (row.encoded?.length ?? 0);
      }
      if (batchBytes < BATCH_BYTES) continue;
      await this.store.write(batch, unfinished);
      batch = [];
      batchBytes = 0;
    }
    if (state === undefined) throw new KvSnapshotInvalid("the snapshot is empty");
    await this.store.write(batch, state);
    await this.store.close();
  }

  async abandon(): Promise<void> {
    await this.store.close();
    await removeStore(this.path);
  }

  /** Both stores must be closed. */
  async replace(path: string): Promise<void> {
    await rename(this.path, path);
    await removeStore(this.path);
    await syncFolder(dirname(path));
  }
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

function incomingPath(dir: string): string {
  return join(dir, "incoming.mdb");
}

async function removeStore(path: string): Promise<void> {
  await rm(path, { force: true });
  await rm(`${path}-lock`, { force: true });
}
