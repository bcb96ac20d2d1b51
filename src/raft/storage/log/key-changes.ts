// The changes to the receipts of all groups that wait for the next batch of the log, so that they cost no flush of their own.

import { LogDatabase } from "../../../gen/records/raft_pb.js";
import type { GroupId } from "../../core/types.js";
import type { ReadableDatabase } from "./readable-database.js";
import { groupOfPage, rangeOfGroup } from "./records/key-records.js";
import type { WriteSet } from "./write-set.js";

export class KeyChanges {
  /** The groups whose earlier pages are all deleted. */
  readonly cleared = new Set<GroupId>();
  /** The last change of each key. One without a record deletes it. */
  readonly pages = new Map<string, { readonly key: Buffer; readonly record: Buffer | undefined }>();
  // The published declarations must compile with the target ES2023, which lacks the type `PromiseWithResolvers`.
  readonly written: { promise: Promise<void>; resolve: () => void; reject: (error: unknown) => void } =
    Promise.withResolvers();

  set(key: Buffer, record: Buffer | undefined): void {
    this.pages.set(key.toString("latin1"), { key, record });
  }

  clear(groupId: GroupId): void {
    this.cleared.add(groupId);
    for (const [name, { key }] of this.pages) if (groupOfPage(key) === groupId) this.pages.delete(name);
  }

  /** No commit may be in flight. */
  prepare(database: ReadableDatabase, writes: WriteSet): void {
    for (const groupId of this.cleared)
      for (const key of database.getKeys(rangeOfGroup(groupId))) writes.remove(LogDatabase.KEYS, key);
    for (const { key, record } of this.pages.values()) {
      if (record === undefined) writes.discard(LogDatabase.KEYS, key);
      else writes.put(LogDatabase.KEYS, key, record);
    }
  }
}
