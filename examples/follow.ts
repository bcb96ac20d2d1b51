// Reads a set of keys and follows their changes. The service registry and the live configuration are built on this.

import { type KeyedEntry, type KeySelection, type PlacementClient, PlacementError } from "raft-node/client";

/** Yields all entries immediately, and again after every change, until `signal` is aborted. */
export async function* follow(
  client: PlacementClient,
  keys: KeySelection,
  signal?: AbortSignal,
): AsyncGenerator<ReadonlyMap<string, KeyedEntry>> {
  for (;;) {
    try {
      const { revision } = await client.range(keys, { limit: 1, keysOnly: true, signal });
      const entries = new Map<string, KeyedEntry>();
      for await (const entry of client.entries(keys, { revision, signal })) entries.set(entry.key, entry);
      yield new Map(entries);
      for await (const { changes } of client.watch(keys, { fromRevision: revision + 1n, signal })) {
        for (const change of changes) {
          if (change.kind === "set") entries.set(change.entry.key, change.entry);
          else entries.delete(change.key);
        }
        if (changes.length > 0) yield new Map(entries);
      }
      return;
    } catch (error) {
      if (signal?.aborted === true) return;
      // After a long disconnection, the missed changes may have been compacted. In that case, read everything again.
      if (!(error instanceof PlacementError && error.reason === "compacted")) throw error;
    }
  }
}
