// The storage that the core reads. It is the log, except for snapshots, which are created on demand.

import { StorageError } from "../../core/errors.js";
import type { Storage } from "../../core/log/storage.js";
import type { RuntimeOptions } from "../runtime-options.js";
import type { Snapshotting } from "../snapshots/snapshotting.js";

interface SnapshotSource extends Pick<Snapshotting, "provide"> {
  isQuarantined(): boolean;
}

export function coreStorage(
  { log: { storage }, applyGuard }: Pick<RuntimeOptions, "log" | "applyGuard">,
  source: SnapshotSource,
): Storage {
  return {
    initialState: () => storage.initialState(),
    entries: (low, high, maxBytes, context) => {
      const entries = storage.entries(low, high, maxBytes, context);
      return applyGuard?.withoutSkipped(entries) ?? entries;
    },
    term: (index) => storage.term(index),
    firstIndex: () => storage.firstIndex(),
    lastIndex: () => storage.lastIndex(),
    snapshot: (requestIndex, to) => {
      if (source.isQuarantined()) throw new StorageError("snapshotTemporarilyUnavailable");
      return source.provide(requestIndex, to);
    },
  };
}
