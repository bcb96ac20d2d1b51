// The keys and records of one revision.

import type { KvRecord } from "../../../gen/records_pb.js";
import { binaryKey, keyOfBinary } from "../kv-key.js";
import type { KeySpan } from "../kv-key-range.js";
import type { Work } from "../kv-work.js";
import { isBefore, type LogPosition, positionAfter } from "./change-pages.js";
import type { KeyRecord } from "./key-record.js";
import type { KvVersions } from "./kv-versions.js";
import { type Bounds, binaryString, boundsAfter } from "./rows.js";
import { groupOf, isLong, keyOf, storedBounds } from "./stored-keys.js";

export interface ScanOptions {
  readonly reverse?: boolean | undefined;
  /** How many records the caller expects to need. */
  readonly expected?: number | undefined;
}

const CHUNK_ROWS = 256;

/** Its methods throw StorageFault for damaged rows. */
export class KvReader {
  readonly #versions: KvVersions;
  readonly #revision: bigint | undefined;

  /**
   * @param revision must be held while it is read. If undefined, the reader sees the newest records, for the command that writes
   *   them.
   */
  constructor(versions: KvVersions, revision?: bigint) {
    this.#versions = versions;
    this.#revision = revision;
  }

  get(key: string): KvRecord | undefined {
    return this.#revision === undefined
      ? this.#versions.newest(key)
      : this.#versions.recordAt(key, this.#revision);
  }

  /** The records of a span in key order, in chunks that may be empty. The store may change between two chunks. */
  *scan(span: KeySpan, options?: ScanOptions): Generator<readonly KeyRecord[]> {
    for (const chunk of this.scanBinary(span, options))
      yield chunk.map(({ key, record }) => ({ key: span.key ?? keyOfBinary(key), record }));
  }

  /** Like `scan`, with the keys in the form of `binaryKey`. */
  *scanBinary(
    span: KeySpan,
    { reverse = false, expected = CHUNK_ROWS }: ScanOptions = {},
  ): Generator<readonly KeyRecord[]> {
    if (span.key !== undefined) {
      const record = this.get(span.key);
      if (record !== undefined) yield [{ key: binaryKey(span.key), record }];
      return;
    }
    const longKeys = new LongKeys(span, reverse);
    let limit = Math.min(expected, CHUNK_ROWS);
    for (let rest: Bounds | undefined = storedBounds(span, reverse); rest !== undefined; ) {
      const chunk = this.#versions.scan(rest, limit, this.#revision);
      const found: KeyRecord[] = [];
      for (const { key, value: record } of chunk.rows)
        if (record !== undefined) longKeys.order(key, record, found);
      rest = boundsAfter(rest, chunk);
      if (rest === undefined) longKeys.flush(found);
      yield found;
      limit = Math.min(2 * limit, CHUNK_ROWS);
    }
  }

  /** Counts the keys of a span. At an earlier revision, the cost follows the number of changes since, or the size of the span if that is smaller. */
  *count(span: KeySpan): Work<number> {
    const isIndexed = span.key === undefined && !isLong(span.start) && !isLong(span.end ?? "");
    if (!isIndexed) return yield* this.#countByScan(span);
    const { log } = this.#versions;
    const { end } = log;
    let count = this.#versions.count(storedBounds(span));
    if (this.#revision === undefined) return count;
    if (end.revision - this.#revision > count + CHUNK_ROWS) return yield* this.#countByScan(span);
    for (let from: LogPosition = { revision: this.#revision + 1n, position: 0 }; isBefore(from, end); ) {
      const changes = log.pageFrom(from)?.changes ?? [];
      for (const change of changes) {
        if (isBefore(change, from) || !isBefore(change, end) || change.key === "") continue;
        if (!span.includes(change.key)) continue;
        if (change.previous === undefined) count -= 1;
        else if (this.#versions.recordAfter(change) === undefined) count += 1;
      }
      const last = changes.at(-1);
      from = last === undefined ? end : positionAfter(last);
      yield;
    }
    return count;
  }

  *#countByScan(span: KeySpan): Work<number> {
    let count = 0;
    for (const chunk of this.scanBinary(span)) {
      count += chunk.length;
      yield;
    }
    return count;
  }
}

/** Holds back long keys with the same beginning until all of them are known, and sorts them. */
class LongKeys {
  #group = "";
  #held: KeyRecord[] = [];

  constructor(
    private readonly span: KeySpan,
    private readonly reverse: boolean,
  ) {}

  /** Appends the entries whose order is now certain to `found`. */
  order(stored: string, record: KvRecord, found: KeyRecord[]): void {
    const group = isLong(stored) ? groupOf(stored) : "";
    if (group !== this.#group) this.flush(found);
    this.#group = group;
    if (record.longKey === undefined) found.push({ key: stored, record });
    else if (this.span.includes(keyOf(stored, record)))
      this.#held.push({ key: binaryString(record.longKey), record });
  }

  flush(found: KeyRecord[]): void {
    const direction = this.reverse ? -1 : 1;
    for (const entry of this.#held.sort((a, b) => (a.key < b.key ? -direction : direction)))
      found.push(entry);
    this.#held = [];
  }
}
