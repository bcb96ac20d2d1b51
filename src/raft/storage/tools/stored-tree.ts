// One database of a log's file, as a start would find it: with the puts of a lost batch.

import type { LogDatabase } from "../../../gen/records/raft_pb.js";
import type { LmdbFile, TreeInfo } from "../lmdb/lmdb-file.js";
import { type KeySpan, readTree, type TreeItem } from "../lmdb/lmdb-tree.js";
import type { LostBatch } from "../log/loading/lost-batch.js";
import { PutOverlay } from "../log/loading/put-overlay.js";
import type { Put } from "../log/write-set.js";

export class StoredTree {
  readonly #puts: readonly Put[];

  constructor(
    readonly file: LmdbFile,
    private readonly database: LogDatabase,
    private readonly tree: TreeInfo,
    lostBatch: LostBatch | undefined,
  ) {
    this.#puts = lostBatch?.puts.filter((put) => put.database === database) ?? [];
  }

  /** See `readTree`. */
  *items(span?: KeySpan): Generator<TreeItem> {
    const overlay = new PutOverlay(this.#puts);
    for (const item of readTree(this.file, this.tree, span)) {
      if (item.key !== undefined) yield* overlay.takeUpTo(this.database, item.key).map(itemOf);
      // A start refuses a damaged page, even if the batch would replace its value.
      if (item.kind !== "value" || !overlay.hasReplaced(this.database, item.key)) yield item;
    }
    yield* overlay.takeRest().map(itemOf);
  }
}

function itemOf({ key, value }: Put): TreeItem {
  return { kind: "value", key, value };
}
