// The changes to the receipts of all groups that wait for the next batch of the log, so that they cost no flush of their own.

import { LogDatabase } from "../../../gen/records/raft_pb.js";
import type { WriteSet } from "./write-set.js";

export class KeyChanges {
  /** The last change of each key. One without a record deletes it. */
  readonly pages = new Map<string, { readonly key: Buffer; readonly record: Buffer | undefined }>();
  // The published declarations must compile with the target ES2023, which lacks the type `PromiseWithResolvers`.
  readonly written: { promise: Promise<void>; resolve: () => void; reject: (error: unknown) => void } =
    Promise.withResolvers();

  set(key: Buffer, record: Buffer | undefined): void {
    this.pages.set(key.toString("latin1"), { key, record });
  }

  prepare(writes: WriteSet): void {
    for (const { key, record } of this.pages.values()) {
      if (record === undefined) writes.discard(LogDatabase.KEYS, key);
      else writes.put(LogDatabase.KEYS, key, record);
    }
  }
}
