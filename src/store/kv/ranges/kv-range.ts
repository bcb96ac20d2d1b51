// Reads a range for either API. The cost follows the size of the result, unless it is filtered or sorted by something other
// than the key.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import { NO_BYTES } from "../../../raft/core/messages.js";
import { sortInSlices } from "../../../util/sliced-sort.js";
import { mapInSlices, type Work } from "../../../util/work.js";
import type { KeySpan } from "../kv-key-range.js";
import type { KeyRecord } from "../kv-record.js";
import type { KvReader } from "../tables/kv-reader.js";
import { RecordArena } from "../tables/kv-record-codec.js";
import { messageBytes, type ReadMeter } from "./read-memory.js";

export interface RangeQuery {
  readonly span: KeySpan;
  /** 0 reads nothing, which is for counting. */
  readonly limit: number;
  /** The result ends with the entry that reaches this size. */
  readonly maxBytes: number;
  /** The size added to each entry's key and value. Default 0. */
  readonly entryBytes?: number | undefined;
  readonly keysOnly: boolean;
  /** Whether to count all keys of the span, regardless of limits and filter. */
  readonly counts?: boolean | undefined;
  readonly filter?: ((record: KvRecord) => boolean) | undefined;
  /** Equal records stay in ascending key order. Default: by key. */
  readonly sortBy?: ((a: KvRecord, b: KvRecord) => number) | undefined;
  /**
   * Must be set if `sortBy` reads values. With `keysOnly`, the sort holds about twice this size of values at most, and scans the
   * span again if it needs more. It does not affect the result.
   */
  readonly sortValueBytes?: number | undefined;
  readonly descending?: boolean | undefined;
  /** Counts the memory of the entries that the read holds. */
  readonly meter?: Pick<ReadMeter, "add"> | undefined;
}

export interface RangeResult {
  readonly entries: readonly KeyRecord[];
  /** Whether `limit` or `maxBytes` left entries out. */
  readonly more: boolean;
  readonly bytes: number;
  /** 0 unless the query counts. */
  readonly count: number;
}

/** Entries that are collected beyond twice the limit before they are sorted and cut again. */
const UNSORTED_ENTRIES = 4_096;

type Scanner = Pick<KvReader, "scan">;

export function* readRange(reader: KvReader, query: RangeQuery): Work<RangeResult> {
  const { entries, more, bytes } = yield* readEntries(reader, query);
  if (query.counts !== true) return { entries, more, bytes, count: 0 };
  const isComplete = query.limit > 0 && !more && query.filter === undefined;
  return { entries, more, bytes, count: isComplete ? entries.length : yield* reader.count(query.span) };
}

/** Like `readRange`, without the count. */
export function* readEntries(reader: Scanner, query: RangeQuery): Work<Omit<RangeResult, "count">> {
  const page = new Page(query);
  if (query.limit > 0)
    yield* query.sortBy === undefined
      ? fillByKey(reader, query, page)
      : fillSorted(reader, query, query.sortBy, page);
  return page;
}

function* fillByKey(
  reader: Scanner,
  { span, limit, keysOnly, filter, descending, meter }: RangeQuery,
  page: Page,
): Work<void> {
  const detach = keysOnly ? withoutValue : detacher();
  for (const chunk of reader.scan(span, { reverse: descending, expected: limit + 1 })) {
    const wanted = filter === undefined ? chunk : chunk.filter(({ record }) => filter(record)).map(detach);
    const before = page.memoryBytes;
    const isFull = !wanted.every((entry) => page.add(entry));
    meter?.add(page.memoryBytes - before);
    if (isFull) return;
    yield;
  }
}

function* fillSorted(
  reader: Scanner,
  query: RangeQuery,
  sortBy: NonNullable<RangeQuery["sortBy"]>,
  page: Page,
): Work<void> {
  const { keysOnly, sortValueBytes, descending } = query;
  const compare = (a: KeyRecord, b: KeyRecord): number =>
    descending === true ? sortBy(b.record, a.record) : sortBy(a.record, b.record);
  // The size of the result does not limit values that only the sort needs, so those may take several passes.
  const pass =
    keysOnly && sortValueBytes !== undefined
      ? { ...query, keysOnly: false, maxBytes: sortValueBytes }
      : query;
  let last: KeyRecord | undefined;
  do {
    const { entries, more, memoryBytes } = yield* firstSorted(reader, pass, compare, last);
    const before = page.memoryBytes;
    yield* mapInSlices(entries, (entry) => page.add(entry));
    query.meter?.add(page.memoryBytes - before - memoryBytes);
    last = more ? entries.at(-1) : undefined;
  } while (last !== undefined && !page.more);
}

/** Returns the first entries that sort after `after`: all of them, or more than the query's limits allow. */
function* firstSorted(
  reader: Scanner,
  query: RangeQuery,
  compare: (a: KeyRecord, b: KeyRecord) => number,
  after: KeyRecord | undefined,
): Work<Pick<RangeResult, "entries" | "more"> & { readonly memoryBytes: number }> {
  const { span, limit, maxBytes, keysOnly, filter } = query;
  const detach = keysOnly ? withoutValue : detacher();
  const isRemaining = after === undefined ? undefined : sortsAfter(after, compare);
  const alwaysDetaches = keysOnly || filter !== undefined || after !== undefined;
  let found: KeyRecord[] = [];
  let bytes = 0;
  let memoryBytes = 0;
  /** The first entry that is known not to belong to the result. Those that sort after it need not be kept. */
  let excluded: KeyRecord | undefined;
  for (const chunk of reader.scan(span)) {
    for (const entry of chunk) {
      if (filter?.(entry.record) === false || isRemaining?.(entry) === false) continue;
      if (excluded !== undefined && compare(entry, excluded) >= 0) continue;
      // An entry would retain memory that `bytes` does not count: its unwanted value, or that of skipped neighbours.
      found.push(alwaysDetaches || excluded !== undefined ? detach(entry) : entry);
      bytes += sizeOf(entry, query);
    }
    const before = memoryBytes;
    // These entries are not encoded, so their values are in memory only once.
    memoryBytes = bytes + messageBytes(0, found.length);
    query.meter?.add(memoryBytes - before);
    yield;
    if (found.length <= 2 * limit + UNSORTED_ENTRIES && bytes <= 2 * maxBytes) continue;
    found = yield* sortInSlices(found, compare);
    const first = new Page(query);
    yield* mapInSlices(found, (entry) => first.add(entry));
    // One entry beyond the result shows that there are more.
    found = yield* mapInSlices(found.slice(0, first.entries.length + 1), detach);
    if (first.more) excluded = found.at(-1);
    bytes = first.bytes;
  }
  return { entries: yield* sortInSlices(found, compare), more: excluded !== undefined, memoryBytes };
}

/** Returns a predicate that must be called in key order, because that is the order of equal records. */
function sortsAfter(
  after: KeyRecord,
  compare: (a: KeyRecord, b: KeyRecord) => number,
): (entry: KeyRecord) => boolean {
  let isPastKey = false;
  return (entry) => {
    const order = compare(entry, after);
    const isAfter = order > 0 || (order === 0 && isPastKey);
    isPastKey ||= entry.key === after.key;
    return isAfter;
  };
}

function withoutValue({ key, record }: KeyRecord): KeyRecord {
  return { key, record: { ...record, value: NO_BYTES } };
}

function sizeOf({ key, record }: KeyRecord, { entryBytes = 0, keysOnly }: RangeQuery): number {
  return entryBytes + key.length + (keysOnly ? 0 : record.value.length);
}

/** Returns a function that copies an entry. Records that are read together share memory, which a few of them must not retain. */
function detacher(): (entry: KeyRecord) => KeyRecord {
  let arena: RecordArena | undefined;
  return ({ key, record }) => {
    arena ??= new RecordArena();
    const value = arena.take(record.value.length);
    value.set(record.value);
    return { key, record: { ...record, value } };
  };
}

class Page {
  readonly entries: KeyRecord[] = [];
  more = false;
  bytes = 0;

  constructor(private readonly query: RangeQuery) {}

  get memoryBytes(): number {
    return messageBytes(this.bytes, this.entries.length);
  }

  /** Returns false if the page is full. */
  add(entry: KeyRecord): boolean {
    const { limit, maxBytes, keysOnly } = this.query;
    this.more = this.entries.length >= limit || this.bytes >= maxBytes;
    if (this.more) return false;
    this.entries.push(keysOnly ? withoutValue(entry) : entry);
    this.bytes += sizeOf(entry, this.query);
    return true;
  }
}
