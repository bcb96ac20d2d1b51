// Lists the records of a state's copy in batches. Between two of them, the thread is free for other tasks.

import type { DatabaseSync } from "node:sqlite";
import type { ContentRecord } from "../../raft/runtime/ports/state-machine.js";
import { openForReading } from "../sql/connect.js";
import { recordsOf } from "../sql/records.js";

/** The main thread receives a batch in one step. A record counts as its length plus `RECORD_SIZE`. */
const BATCH_SIZE = 512 * 1024;
const RECORD_SIZE = 256;

interface Listing {
  readonly db: DatabaseSync;
  readonly records: Iterator<ContentRecord>;
}

/** By file. */
const listings = new Map<string, Listing>();

export function beginListing(file: string): void {
  const db = openForReading(file);
  listings.set(file, { db, records: recordsOf(db) });
}

/** Returns an empty batch at the end. */
export function continueListing(file: string): ContentRecord[] {
  const listing = listings.get(file);
  if (listing === undefined) throw new Error("the listing of the state has been ended");
  const batch: ContentRecord[] = [];
  for (let size = 0; size < BATCH_SIZE;) {
    const next = listing.records.next();
    if (next.done === true) break;
    const [key, value] = next.value;
    batch.push(next.value);
    size += RECORD_SIZE + key.length + value.length;
  }
  return batch;
}

export function endListing(file: string): void {
  listings.get(file)?.db.close();
  listings.delete(file);
}
