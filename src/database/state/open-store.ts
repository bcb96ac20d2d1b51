// Opens the ordered store of a replica: a file in its folder, or memory if it has none.

import { MemoryRecordStore } from "./memory-record-store.js";
import type { RecordStore } from "./record-store.js";

export async function openStore(dir: string | undefined): Promise<RecordStore> {
  if (dir === undefined) return new MemoryRecordStore();
  // The import is dynamic so that raft-node/testing loads no native code.
  const { LmdbRecordStore } = await import("./lmdb-record-store.js");
  return LmdbRecordStore.open(dir);
}
