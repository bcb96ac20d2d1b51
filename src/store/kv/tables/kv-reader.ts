// The keys and records of one revision.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import { type Bounds, binaryString, boundsAfter } from "../../../util/rows.js";
import type { Work } from "../../../util/work.js";
import { binaryKey, keyOfBinary } from "../kv-key.js";
import type { KeySpan } from "../kv-key-range.js";
import type { KeyRecord } from "../kv-record.js";
import { isBefore, type LogPosition, positionAfter } from "./change-pages.js";
import type { KvVersions } from "./kv-versions.js";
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
    // Long keys with the same beginning are not stored in order. They are held back without their values until all are known.
    let held: string[] = [];
    let group = "";
    let limit = Math.min(expected, CHUNK_ROWS);
    for (let rest: Bounds | undefined = storedBounds(span, reverse); rest !== undefined;) {
      const chunk = this.#versions.scan(rest, limit, this.#revision);
      let found: KeyRecord[] = [];
      for (const { key, value: record } of chunk.rows) {
        if (record === undefined) continue;
        if (held.length > 0 && !(isLong(key) && groupOf(key) === group)) {
          yield found;
          yield* this.#inOrder(held, reverse);
          found = [];
          held = [];
        }
        if (record.longKey === undefined) found.push({ key, record });
        else if (span.includes(keyOf(key, record))) {
          group = groupOf(key);
          held.push(binaryString(record.longKey));
        }
      }
      rest = boundsAfter(rest, chunk);
      yield found;
      limit = Math.min(2 * limit, CHUNK_ROWS);
    }
    yield* this.#inOrder(held, reverse);
  }

  *#inOrder(binaryKeys: string[], reverse: boolean): Generator<readonly KeyRecord[]> {
    binaryKeys.sort();
    for (const key of reverse ? binaryKeys.reverse() : binaryKeys) {
      const record = this.get(keyOfBinary(key));
      if (record !== undefined) yield [{ key, record }];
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
    for (let from: LogPosition = { revision: this.#revision + 1n, position: 0 }; isBefore(from, end);) {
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
