// Reads from a log that is split between the storage and the unstable tail. Reads outside the log throw typed errors and never
// return a silent zero.

import { describe, expect, test } from "vitest";
import {
  type Entry,
  EntryType,
  type GetEntriesContext,
  InvariantViolation,
  MemoryStorage,
  NO_LIMIT,
  newConfState,
  newSnapshot,
} from "../../../../src/raft/core/index.js";
import { RaftLog } from "../../../../src/raft/core/log/raft-log.js";
import { entrySize, newEntry } from "../../../../src/raft/core/messages.js";
import { entriesAt, errorCodeOf, places } from "../../../support/entries.js";

const CONTEXT: GetEntriesContext = { canAsync: false, purpose: "other" };

interface Given {
  /** The last compacted position. */
  readonly boundary?: { readonly index: bigint; readonly term: bigint };
  readonly stored?: readonly bigint[];
  readonly unstable?: readonly bigint[];
}

/** Returns a log with these terms after `boundary`. */
function logOf({ boundary = { index: 0n, term: 0n }, stored = [], unstable = [] }: Given): {
  log: RaftLog;
  storage: MemoryStorage;
} {
  const storage = new MemoryStorage();
  storage.applySnapshot(newSnapshot(boundary.index, boundary.term, newConfState()));
  storage.append(entriesAt(boundary.index + 1n, ...stored));
  const log = new RaftLog(storage, 0n);
  log.append(entriesAt(boundary.index + 1n + BigInt(stored.length), ...unstable));
  return { log, storage };
}

/** A log whose entry at each index has that index as its term. */
function logCountingFrom(boundary: bigint, firstUnstable: bigint, last: bigint) {
  const terms = (from: bigint, to: bigint) =>
    Array.from({ length: Number(to - from) }, (_, position) => from + BigInt(position));
  return logOf({
    boundary: { index: boundary, term: boundary },
    stored: terms(boundary + 1n, firstUnstable),
    unstable: terms(firstUnstable, last + 1n),
  });
}

const read = (log: RaftLog, low: bigint, high: bigint, maxBytes = NO_LIMIT): string[] =>
  places(log.slice(low, high, maxBytes, CONTEXT));

const all = (log: RaftLog): string[] => read(log, log.firstIndex(), log.lastIndex() + 1n);

describe("term()", () => {
  const { log } = logOf({
    boundary: { index: 100n, term: 1n },
    unstable: Array.from({ length: 99 }, (_, position) => BigInt(position + 1)),
  });

  // raft-rs returns 0 at 99 and 200, so a message without a log term would match there.
  test.each([
    { at: 99n, expected: "compacted", why: "before the retained entries" },
    { at: 100n, expected: 1n, why: "just before the first entry" },
    { at: 150n, expected: 50n, why: "in the middle" },
    { at: 199n, expected: 99n, why: "the last entry" },
    { at: 200n, expected: "unavailable", why: "after the last entry" },
  ])("index $at gives $expected: $why", ({ at, expected }) => {
    const read = () => log.term(at);
    expect(typeof expected === "bigint" ? read() : errorCodeOf(read)).toBe(expected);
    expect(log.maybeTerm(at)).toBe(typeof expected === "bigint" ? expected : undefined);
    expect(log.matchTerm(at, 0n)).toBe(false);
  });

  test.each([
    { at: 10_064n, term: undefined, why: "the stored entries are about to be replaced" },
    { at: 10_065n, term: undefined, why: "it lies between the storage and the snapshot" },
    { at: 10_068n, term: undefined, why: "it lies between the storage and the snapshot" },
    { at: 10_069n, term: 1n, why: "it is the snapshot's index" },
  ])("index $at with a pending snapshot gives $term: $why", ({ at, term }) => {
    const { log } = logOf({ boundary: { index: 10_064n, term: 1n } });
    log.restore(newSnapshot(10_069n, 1n, newConfState()));
    expect(log.maybeTerm(at)).toBe(term);
    if (term === undefined) expect(errorCodeOf(() => log.term(at))).toBe("compacted");
  });
});

describe("a new log", () => {
  test("starts from the storage's entries, with none unstable", () => {
    const { log } = logOf({ boundary: { index: 1000n, term: 1000n }, stored: [1000n, 1001n] });
    expect(all(log)).toEqual(["1001/1000", "1002/1001"]);
    expect(log).toMatchObject({ committed: 1000n, persisted: 1002n, applied: 1000n });
    expect(log.unstable.offset).toBe(1003n);
    expect([1000n, 1001n, 1002n].map((index) => log.term(index))).toEqual([1000n, 1000n, 1001n]);
  });

  test.each([
    { stored: [1n, 2n], unstable: [], tail: [] },
    { stored: [], unstable: [1n, 2n], tail: ["1/1", "2/2"] },
  ])("reports entries missing from the storage as unstable: $tail", ({ stored, unstable, tail }) => {
    const { log } = logOf({ stored, unstable });
    expect(places(log.unstable.entries)).toEqual(tail);
    log.unstable.stableTo(2n, 2n);
    expect(log.unstable.entries).toEqual([]);
    expect(log.unstable.offset).toBe(3n);
  });
});

test("the storage receives the purpose of a read", () => {
  const { storage } = logOf({ stored: [1n, 1n] });
  const contexts: GetEntriesContext[] = [];
  const read = storage.entries.bind(storage);
  storage.entries = (low, high, maxBytes, context) => {
    contexts.push(context);
    return read(low, high, maxBytes, context);
  };
  const log = new RaftLog(storage, 0n);
  log.commitTo(2n);
  expect(places(log.nextEntriesSince(0n, NO_LIMIT))).toEqual(["1/1", "2/1"]);
  expect(contexts).toEqual([{ canAsync: false, purpose: "ready", applied: 0n }]);
});

describe("compacting the storage", () => {
  test("keeps the unstable tail and the remaining terms", () => {
    const { log, storage } = logCountingFrom(0n, 751n, 1000n);
    expect(log.maybeCommit(1000n, 1000n)).toBe(true);
    storage.compact(500n);
    expect([log.firstIndex(), log.lastIndex()]).toEqual([501n, 1000n]);
    for (let index = 500n; index <= 1000n; index += 1n) expect(log.matchTerm(index, index)).toBe(true);
    expect(log.unstable.entries).toHaveLength(250);
    expect(log.unstable.entries[0]?.index).toBe(751n);
    expect(log.append(entriesAt(1001n, 1001n))).toBe(1001n);
    expect(read(log, 1001n, 1002n)).toEqual(["1001/1001"]);
  });

  test("keeps later entries and ignores a repeated or older index", () => {
    const { log, storage } = logOf({ stored: new Array<bigint>(1000).fill(1n) });
    const left = [300n, 500n, 800n, 900n, 900n, 300n].map((upTo) => {
      storage.compact(upTo);
      return all(log).length;
    });
    expect(left).toEqual([700, 500, 200, 100, 100, 100]);
    expect(errorCodeOf(() => storage.compact(1001n))).toBe("unavailable");
  });
});

describe("a slice", () => {
  // 101 … 149 are stored, 150 … 199 unstable.
  const { log } = logCountingFrom(100n, 150n, 199n);
  const size = log.slice(150n, 151n, NO_LIMIT, CONTEXT).reduce((bytes, entry) => bytes + entrySize(entry), 0);

  test.each([
    { low: 99n, high: 101n, code: "compacted" },
    { low: 100n, high: 102n, code: "compacted" },
    { low: 100n, high: 101n, code: "compacted" },
    { low: 101n, high: 101n, code: undefined },
    { low: 151n, high: 151n, code: undefined },
    { low: 200n, high: 200n, code: undefined },
    { low: 199n, high: 200n, code: undefined },
    { low: 199n, high: 201n, code: "unavailable" },
    { low: 200n, high: 201n, code: "unavailable" },
  ])("[$low, $high) gives error code $code", ({ low, high, code }) => {
    expect(errorCodeOf(() => log.slice(low, high, NO_LIMIT, CONTEXT))).toBe(code);
  });

  test.each([
    { low: 101n, high: 102n, maxBytes: NO_LIMIT, has: [101] },
    { low: 149n, high: 151n, maxBytes: NO_LIMIT, has: [149, 150] },
    { low: 150n, high: 151n, maxBytes: NO_LIMIT, has: [150] },
    { low: 198n, high: 199n, maxBytes: NO_LIMIT, has: [198] },
    { low: 149n, high: 151n, maxBytes: 0, has: [149] },
    { low: 149n, high: 151n, maxBytes: size + 1, has: [149] },
    { low: 148n, high: 151n, maxBytes: size + 1, has: [148] },
    { low: 149n, high: 151n, maxBytes: size * 2, has: [149, 150] },
    { low: 149n, high: 152n, maxBytes: size * 3, has: [149, 150, 151] },
    { low: 149n, high: 152n, maxBytes: size * 3 - 1, has: [149, 150] },
    { low: 150n, high: 152n, maxBytes: size, has: [150] },
    { low: 150n, high: 152n, maxBytes: size * 2, has: [150, 151] },
  ])("[$low, $high) within $maxBytes bytes returns $has", ({ low, high, maxBytes, has }) => {
    expect(read(log, low, high, maxBytes)).toEqual(has.map((index) => `${index}/${index}`));
  });

  test("excludes stored entries that a pending snapshot replaces", () => {
    const { log } = logOf({ stored: [1n, 1n, 1n, 1n] });
    log.restore(newSnapshot(3n, 2n, newConfState()));
    expect(errorCodeOf(() => read(log, 1n, 3n))).toBe("compacted");
    expect(errorCodeOf(() => read(log, 3n, 4n))).toBe("compacted");
    expect(errorCodeOf(() => read(log, 4n, 5n))).toBe("unavailable");
  });

  test("is empty when it starts beyond the last entry", () => {
    const { log } = logOf({ stored: [1n], unstable: [1n] });
    for (const low of [3n, 4n, 9n]) expect(log.entriesFrom(low, NO_LIMIT, CONTEXT)).toEqual([]);
    log.commitTo(2n);
    for (const since of [2n, 3n, 9n]) expect(log.nextEntriesSince(since, NO_LIMIT)).toEqual([]);
  });
});

describe("hasConfChange", () => {
  class CountingStorage extends MemoryStorage {
    reads = 0;
    override entries(...args: Parameters<MemoryStorage["entries"]>): readonly Entry[] {
      this.reads += 1;
      return super.entries(...args);
    }
  }

  const NONE = new Uint8Array(0);
  const entryAt = (index: bigint, changes: ReadonlySet<bigint>): Entry =>
    newEntry(changes.has(index) ? EntryType.EntryConfChangeV2 : EntryType.EntryNormal, 1n, index, NONE, NONE);

  /** Ten entries, the last three of them unstable. */
  function logWithChangesAt(...indexes: bigint[]): { log: RaftLog; storage: CountingStorage } {
    const changes = new Set(indexes);
    const storage = new CountingStorage();
    const entries = Array.from({ length: 10 }, (_, position) => entryAt(BigInt(position + 1), changes));
    storage.append(entries.slice(0, 7));
    const log = new RaftLog(storage, 0n);
    log.append(entries.slice(7));
    return { log, storage };
  }

  const size = entrySize(entryAt(1n, new Set()));

  test.each([0, 1, size, size + 1, 3 * size, NO_LIMIT])(
    "finds a change with a page size of %d bytes",
    (pageBytes) => {
      for (const at of [3n, 7n, 8n, 10n]) {
        const { log } = logWithChangesAt(at);
        for (let low = 1n; low <= 10n; low += 1n) {
          for (let high = low; high <= 11n; high += 1n) {
            const found = log.hasConfChange(low, high, pageBytes, CONTEXT);
            expect(found, `change at ${at}, [${low}, ${high})`).toBe(low <= at && at < high);
          }
        }
      }
    },
  );

  test("throws instead of looping when the storage returns no entries", () => {
    const { log, storage } = logWithChangesAt(10n);
    storage.entries = () => [];
    expect(() => log.hasConfChange(1n, 11n, NO_LIMIT, CONTEXT)).toThrow(InvariantViolation);
  });

  test("reads full pages and stops at the first change", () => {
    // A membership change is two bytes larger than an empty entry.
    const pageBytes = 2 * size + 2;
    const early = logWithChangesAt(2n);
    expect(early.log.hasConfChange(1n, 11n, pageBytes, CONTEXT)).toBe(true);
    expect(early.storage.reads).toBe(1);
    const late = logWithChangesAt(10n);
    expect(late.log.hasConfChange(1n, 11n, pageBytes, CONTEXT)).toBe(true);
    // 1 and 2, 3 and 4, 5 and 6, 7 with 8 from the tail; the rest needs no storage.
    expect(late.storage.reads).toBe(4);
  });
});

describe("isUpToDate", () => {
  const { log } = logOf({ unstable: [1n, 2n, 3n] });

  test.each([
    { lastIndex: 2n, lastTerm: 4n, upToDate: true, why: "the later term wins" },
    { lastIndex: 3n, lastTerm: 4n, upToDate: true, why: "the later term wins" },
    { lastIndex: 4n, lastTerm: 4n, upToDate: true, why: "the later term wins" },
    { lastIndex: 2n, lastTerm: 2n, upToDate: false, why: "the earlier term loses" },
    { lastIndex: 3n, lastTerm: 2n, upToDate: false, why: "the earlier term loses" },
    { lastIndex: 4n, lastTerm: 2n, upToDate: false, why: "the earlier term loses even with a longer log" },
    { lastIndex: 2n, lastTerm: 3n, upToDate: false, why: "same term, shorter" },
    { lastIndex: 3n, lastTerm: 3n, upToDate: true, why: "same term, same length" },
    { lastIndex: 4n, lastTerm: 3n, upToDate: true, why: "same term, longer" },
  ])("$lastIndex/$lastTerm against 3/3 is $upToDate: $why", ({ lastIndex, lastTerm, upToDate }) => {
    expect(log.isUpToDate(lastIndex, lastTerm)).toBe(upToDate);
  });
});

describe("findConflict", () => {
  const { log } = logOf({ unstable: [1n, 2n, 3n] });

  test.each([
    { at: 1n, terms: [], conflict: undefined, why: "there are no entries" },
    { at: 1n, terms: [1n, 2n, 3n], conflict: undefined, why: "all entries match" },
    { at: 2n, terms: [2n, 3n], conflict: undefined, why: "all entries match" },
    { at: 3n, terms: [3n], conflict: undefined, why: "the entry matches" },
    { at: 1n, terms: [1n, 2n, 3n, 4n, 4n], conflict: 4n, why: "new" },
    { at: 2n, terms: [2n, 3n, 4n, 4n], conflict: 4n, why: "new" },
    { at: 3n, terms: [3n, 4n, 4n], conflict: 4n, why: "new" },
    { at: 4n, terms: [4n, 4n], conflict: 4n, why: "new" },
    { at: 1n, terms: [4n, 4n], conflict: 1n, why: "the log has a different term there" },
    { at: 2n, terms: [1n, 4n, 4n], conflict: 2n, why: "the log has a different term there" },
    { at: 3n, terms: [1n, 2n, 4n, 4n], conflict: 3n, why: "the log has a different term there" },
  ])("terms $terms from index $at give $conflict: $why", ({ at, terms, conflict }) => {
    expect(log.findConflict(entriesAt(at, ...terms))).toBe(conflict);
  });
});

describe("findConflictByTerm", () => {
  const whole = logOf({ stored: [2n, 2n], unstable: [5n, 5n, 5n] }).log;
  const compacted = logOf({
    boundary: { index: 10n, term: 3n },
    stored: [3n, 3n],
    unstable: [4n, 4n, 4n],
  }).log;

  test.each([
    { from: 100n, term: 2n, index: 100n, known: undefined },
    { from: 5n, term: 6n, index: 5n, known: 5n },
    { from: 5n, term: 5n, index: 5n, known: 5n },
    { from: 5n, term: 4n, index: 2n, known: 2n },
    { from: 5n, term: 2n, index: 2n, known: 2n },
    { from: 5n, term: 1n, index: 0n, known: 0n },
    { from: 1n, term: 2n, index: 1n, known: 2n },
    { from: 1n, term: 1n, index: 0n, known: 0n },
    { from: 0n, term: 0n, index: 0n, known: 0n },
  ])("index $from and term $term give $index in an uncompacted log", ({ from, term, index, known }) => {
    expect(whole.findConflictByTerm(from, term)).toEqual({ index, term: known });
  });

  test.each([
    { from: 30n, term: 3n, index: 30n, known: undefined },
    { from: 14n, term: 9n, index: 14n, known: 4n },
    { from: 14n, term: 4n, index: 14n, known: 4n },
    { from: 14n, term: 3n, index: 12n, known: 3n },
    { from: 14n, term: 2n, index: 9n, known: undefined },
    { from: 11n, term: 5n, index: 11n, known: 3n },
    { from: 10n, term: 5n, index: 10n, known: 3n },
    { from: 10n, term: 3n, index: 10n, known: 3n },
    { from: 10n, term: 2n, index: 9n, known: undefined },
    { from: 9n, term: 2n, index: 9n, known: undefined },
    { from: 4n, term: 2n, index: 4n, known: undefined },
    { from: 0n, term: 0n, index: 0n, known: undefined },
  ])("index $from and term $term give $index in a compacted log", ({ from, term, index, known }) => {
    expect(compacted.findConflictByTerm(from, term)).toEqual({ index, term: known });
  });
});
