// The applied records of a database as they were when a scan began. Like a `MovingPin`, a cursor keeps the earlier values of the
// changed records that it has yet to read. But the application sets its pace, so it must not hold a pin: it lays these values over the
// live records, and ends if they need too much memory.

import { RaftNodeError } from "../../raft/runtime/errors.js";
import { type Bounds, boundsAfter, mergeChunks, type Row } from "../../util/rows.js";
import { SortedRows } from "../../util/sorted-rows.js";
import { type RecordChange, weightOf } from "../records.js";
import type { RecordSource } from "./record-store.js";

const MAX_SCANS = 16;
/** The limit for the earlier values of all scans together. */
const MAX_EARLIER_MIB = 64;
const PAGE_RECORDS = 256;

export function stoppedDuringScan(): RaftNodeError {
  return new RaftNodeError("nodeStopped", "the node has stopped: scan again on another node", {
    outcome: "notApplied",
  });
}

export class OpenScans {
  /** Each open cursor, with the function that tells its reader why it was ended. */
  readonly #open = new Map<ScanCursor, (reason: Error) => void>();

  constructor(private readonly records: RecordSource) {}

  /** @throws RaftNodeError `inboxFull` if too many scans are open */
  open(bounds: Bounds, onEnded: (reason: Error) => void): ScanCursor {
    if (this.#open.size >= MAX_SCANS)
      throw new RaftNodeError(
        "inboxFull",
        `${MAX_SCANS} scans are already open on this node: read each scan to its end, leave its loop or abort its signal`,
      );
    const cursor = new ScanCursor(this.records, bounds);
    this.#open.set(cursor, onEnded);
    return cursor;
  }

  close(cursor: ScanCursor): void {
    this.#open.delete(cursor);
    cursor.clear();
  }

  /** Must be called before the records change. */
  willChange(changes: readonly RecordChange[]): void {
    if (this.#open.size === 0) return;
    for (const [key] of changes) {
      let bytes = 0;
      for (const cursor of this.#open.keys()) {
        cursor.willChange(key);
        bytes += cursor.earlierBytes;
      }
      if (bytes > MAX_EARLIER_MIB * 1024 * 1024) this.#endLargest();
    }
  }

  endAll(reason: Error): void {
    for (const cursor of this.#open.keys()) this.#end(cursor, reason);
  }

  #endLargest(): void {
    const largest = [...this.#open.keys()].reduce((a, b) => (b.earlierBytes > a.earlierBytes ? b : a));
    const problem = `the scan is too slow, because over ${MAX_EARLIER_MIB} MiB of the rows that this node's scans have yet to read have changed: do less work for each row, or scan a smaller range`;
    this.#end(largest, new RaftNodeError("readDropped", problem));
  }

  #end(cursor: ScanCursor, reason: Error): void {
    this.#open.get(cursor)?.(reason);
    this.close(cursor);
  }
}

export class ScanCursor {
  earlierBytes = 0;
  #earlier = new SortedRows<Row<string>>();
  /** The keys that have yet to be read. */
  #rest: Bounds | undefined;

  constructor(
    private readonly records: RecordSource,
    bounds: Bounds,
  ) {
    // The cursor ends at the last record that exists now, so appended ones cost no memory.
    const [last] = records.scan({ ...bounds, reverse: true }, 1);
    this.#rest = last && { start: bounds.start, end: `${last[0]}\0` };
  }

  willChange(key: string): void {
    const rest = this.#rest;
    if (rest?.end === undefined || key < rest.start || key >= rest.end) return;
    if (this.#earlier.first({ start: key, end: rest.end }, 1)[0]?.key === key) return;
    const value = this.records.get(key);
    this.#earlier.insert({ key, value });
    this.earlierBytes += weightOf([key, value ?? ""]);
  }

  /** Returns undefined at the end. A record that was created later is listed without a value, so that each page is little work. */
  nextPage(): readonly Row<string>[] | undefined {
    const rest = this.#rest;
    if (rest === undefined) return undefined;
    const live = this.records.scan(rest, PAGE_RECORDS).map(([key, value]) => ({ key, value }));
    const earlier = this.#earlier.first(rest, PAGE_RECORDS);
    const page = mergeChunks(
      { rows: earlier, more: earlier.length === PAGE_RECORDS },
      { rows: live, more: live.length > 0 },
      rest,
    );
    this.#rest = boundsAfter(rest, page);
    for (const { key, value = "" } of earlier) {
      if (this.#rest !== undefined && key >= this.#rest.start) break;
      this.#earlier.remove(key);
      this.earlierBytes -= weightOf([key, value]);
    }
    return page.rows;
  }

  /** Frees the memory, because the application may keep a scan that has ended. */
  clear(): void {
    this.#earlier = new SortedRows();
  }
}
