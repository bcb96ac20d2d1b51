// Tests which calls the log view rejects, and which entries stay in the cache that logs share.

import { describe, expect, test } from "vitest";
import { InvariantViolation } from "../../../../src/raft/core/errors.js";
import { requireAppendable } from "../../../../src/raft/core/log/write-rules.js";
import { EntryCache } from "../../../../src/raft/storage/log/entry-cache.js";
import { LogView } from "../../../../src/raft/storage/log/log-view.js";
import { ENTRY_HEADER_BYTES } from "../../../../src/raft/storage/log/records/run-codec.js";
import { TermRuns } from "../../../../src/raft/storage/log/term-runs.js";
import { collectionsDuring, PACES_COLLECTIONS } from "../../../support/collections.js";
import { entriesAt, errorCodeOf } from "../../../support/entries.js";

/** Returns an empty log that follows entry 10 of term 2. Its entries carry no data. */
function viewOn(cache: EntryCache): LogView {
  return new LogView({ index: 10n, term: 2n }, 10n, new TermRuns(), () => [], cache);
}

function filled(): LogView {
  const view = viewOn(new EntryCache(Number.POSITIVE_INFINITY));
  view.append(entriesAt(11n, 2n, 3n, 3n));
  return view;
}

test.each([
  ["begin before the log", entriesAt(10n, 2n, 2n)],
  ["begin after a gap", entriesAt(15n, 3n)],
  ["have a gap", [...entriesAt(12n, 4n), ...entriesAt(14n, 4n)]],
  ["repeat an index", [...entriesAt(12n, 4n), ...entriesAt(12n, 4n)]],
  ["have a lower term than the last entry", entriesAt(14n, 2n)],
  ["have a lower term than the last compacted entry", entriesAt(11n, 1n)],
  ["have decreasing terms", entriesAt(12n, 5n, 4n)],
])("entries that %s cannot be appended", (_, entries) => {
  const view = filled();
  const log = {
    firstIndex: () => view.firstIndex,
    lastIndex: () => view.lastIndex,
    term: view.term.bind(view),
  };
  expect(() => requireAppendable(log, entries, 0n)).toThrow(InvariantViolation);
});

test("entries may replace those of a later term", () => {
  const view = filled();
  view.append(entriesAt(12n, 2n));
  expect([view.lastIndex, view.term(12n)]).toEqual([12n, 2n]);
});

test("indexes before the log are compacted, and those after it are unavailable", () => {
  const view = filled();
  expect(errorCodeOf(() => view.term(9n))).toBe("compacted");
  expect(errorCodeOf(() => view.term(14n))).toBe("unavailable");
  expect(errorCodeOf(() => view.entries(10n, 12n, Infinity))).toBe("compacted");
  expect(errorCodeOf(() => view.entries(11n, 15n, Infinity))).toBe("unavailable");
  expect(view.entries(14n, 14n, Infinity)).toEqual([]);
});

describe.runIf(PACES_COLLECTIONS)("garbage collections", () => {
  function collectionsWith(count: number, bytes: number): Promise<number> {
    const data = new Uint8Array(bytes);
    const entries = entriesAt(11n, ...Array<bigint>(count).fill(2n)).map((entry) => ({ ...entry, data }));
    const view = viewOn(new EntryCache(Number.POSITIVE_INFINITY));
    return collectionsDuring(() => view.append(entries));
  }

  test("come every few megabytes of large entries, and so free their buffers", async () => {
    expect(await collectionsWith(1_000, 100_000)).toBeGreaterThan(10);
  });

  test.each([
    ["small entries", 1_000, 256],
    ["the size of one huge entry", 1, 200_000_000],
  ])("do not multiply with %s", async (_, count, bytes) => {
    expect(await collectionsWith(count, bytes)).toBeLessThan(10);
  });
});

describe("the entry cache", () => {
  const cacheOf = (entries: number) => new EntryCache(entries * ENTRY_HEADER_BYTES);
  const held = (view: LogView) => view.cachedBytes / ENTRY_HEADER_BYTES;
  const grow = (view: LogView, count: number, term = 2n) =>
    view.append(entriesAt(view.lastIndex + 1n, ...Array<bigint>(count).fill(term)));

  test.each([
    { durable: 10n, applied: 50n, stay: 40 },
    { durable: 13n, applied: 10n, stay: 37 },
    { durable: 50n, applied: 10n, stay: 32 },
    { durable: 50n, applied: 30n, stay: 20 },
    { durable: 30n, applied: 50n, stay: 20 },
    { durable: 50n, applied: 50n, stay: 2 },
  ])(
    "keeps $stay of entries 11 to 50 with $durable durable and $applied applied",
    ({ durable, applied, stay }) => {
      const view = viewOn(cacheOf(2));
      grow(view, 40);
      view.markDurable(durable);
      view.markApplied(applied);
      expect(held(view)).toBe(stay);
    },
  );

  test.each<[string, (view: LogView) => void]>([
    ["replace durable ones", (view) => view.append(entriesAt(13n, 3n, 3n))],
    [
      "follow a snapshot below the durable index",
      (view) => {
        view.reset(12n, 3n);
        grow(view, 2, 3n);
      },
    ],
    [
      "follow a durable index beyond the log",
      (view) => {
        view.markDurable(99n);
        grow(view, 2);
      },
    ],
  ])("keeps non-durable entries that %s", (_, change) => {
    const view = viewOn(cacheOf(0));
    grow(view, 5);
    view.markDurable(15n);
    change(view);
    view.markApplied(view.lastIndex);
    expect(held(view)).toBe(2);
  });

  test("evicts the oldest entries across logs, skipping logs that have none", () => {
    const cache = cacheOf(3);
    const views = [viewOn(cache), viewOn(cache), viewOn(cache)] as const;
    const [closed, first, second] = views;
    for (const view of [closed, first, second, first]) grow(view, 2);
    closed.release();
    for (const view of [first, second]) {
      view.markDurable(view.lastIndex);
      view.markApplied(view.lastIndex);
    }
    expect(views.map(held)).toEqual([0, 2, 1]);
  });

  test("stays at its limit after thousands of entries", () => {
    const cache = cacheOf(4);
    const views = [viewOn(cache), viewOn(cache)];
    const counts = new Set<string>();
    for (let round = 0; round < 1_500; round += 1) {
      for (const view of views) {
        grow(view, 1);
        view.markDurable(view.lastIndex);
        view.markApplied(view.lastIndex);
      }
      counts.add(views.map(held).join());
    }
    expect([...counts]).toEqual(["1,1", "2,2"]);
  });
});
