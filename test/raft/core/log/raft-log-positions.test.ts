// Covers what an append replaces and how the committed, persisted and applied indexes move. Committed entries are never replaced,
// and no entry is returned for applying before it is safe.

import { describe, expect, test } from "vitest";
import {
  InvariantViolation,
  MemoryStorage,
  NO_LIMIT,
  newConfState,
  newSnapshot,
} from "../../../../src/raft/core/index.js";
import { RaftLog } from "../../../../src/raft/core/log/raft-log.js";
import { entriesAt, places } from "../../../support/entries.js";

const snapshotAt = (index: bigint, term: bigint) => newSnapshot(index, term, newConfState());

/** Returns a log whose storage holds these terms after `boundary`. */
function logOf(boundary: readonly [index: bigint, term: bigint], ...terms: readonly bigint[]): RaftLog {
  const [index, term] = boundary;
  const storage = new MemoryStorage();
  storage.applySnapshot(snapshotAt(index, term));
  storage.append(entriesAt(index + 1n, ...terms));
  return new RaftLog(storage, 0n);
}

/** Mirrors `advanceAppendAsync`: the storage serves the tail from now on, durable or not. */
function handOver(log: RaftLog): void {
  const storage = storageOf(log);
  const { snapshot, entries } = log.unstable;
  if (snapshot?.metadata !== undefined) {
    storage.applySnapshot(snapshot);
    log.unstable.stableSnapshot(snapshot.metadata.index);
  }
  storage.append(entries);
  const last = entries.at(-1);
  if (last !== undefined) log.unstable.stableTo(last.index, last.term);
}

function storageOf(log: RaftLog): MemoryStorage {
  if (log.storage instanceof MemoryStorage) return log.storage;
  throw new Error("a log in memory is always available");
}

const all = (log: RaftLog): string[] =>
  places(log.slice(log.firstIndex(), log.lastIndex() + 1n, NO_LIMIT, { canAsync: false, purpose: "other" }));

describe("appending", () => {
  test.each([
    { why: "nothing", at: 3n, terms: [], last: 2n, holds: ["1/1", "2/2"], offset: 3n },
    { why: "at the end", at: 3n, terms: [2n], last: 3n, holds: ["1/1", "2/2", "3/2"], offset: 3n },
    { why: "over all entries", at: 1n, terms: [2n], last: 1n, holds: ["1/2"], offset: 1n },
    {
      why: "over the last entry",
      at: 2n,
      terms: [3n, 3n],
      last: 3n,
      holds: ["1/1", "2/3", "3/3"],
      offset: 2n,
    },
  ])("appending $why updates the log and the unstable offset", ({ at, terms, last, holds, offset }) => {
    const log = logOf([0n, 0n], 1n, 2n);
    expect(log.append(entriesAt(at, ...terms))).toBe(last);
    expect(all(log)).toEqual(holds);
    expect(log.unstable.offset).toBe(offset);
  });
});

describe("maybeAppend on 1/1 2/2 3/3 with commit index 1", () => {
  const given = (): RaftLog => {
    const log = logOf([0n, 0n], 1n, 2n, 3n);
    log.commitTo(1n);
    return log;
  };

  test.each([
    { why: "the previous entry has a different term", previous: [3n, 2n], at: 4n, terms: [4n], commit: 3n },
    { why: "the previous entry is missing", previous: [4n, 3n], at: 5n, terms: [4n], commit: 3n },
    {
      why: "the previous index is beyond the log, with term 0",
      previous: [4n, 0n],
      at: 5n,
      terms: [4n],
      commit: 3n,
    },
  ] as const)(
    "rejects an append whose previous entry does not match: $why",
    ({ previous: [index, term], at, terms, commit }) => {
      const log = given();
      expect(log.maybeAppend({ index, term }, commit, entriesAt(at, ...terms))).toBeUndefined();
      expect(log).toMatchObject({ committed: 1n, persisted: 3n });
      expect(all(log)).toEqual(["1/1", "2/2", "3/3"]);
    },
  );

  test.each([
    {
      after: [3n, 3n],
      terms: [],
      commit: 3n,
      matched: 3n,
      committed: 3n,
      persisted: 3n,
      why: "commits all entries",
    },
    {
      after: [3n, 3n],
      terms: [],
      commit: 4n,
      matched: 3n,
      committed: 3n,
      persisted: 3n,
      why: "does not commit beyond the matched entries",
    },
    {
      after: [3n, 3n],
      terms: [],
      commit: 2n,
      matched: 3n,
      committed: 2n,
      persisted: 3n,
      why: "commits up to the leader's commit index",
    },
    {
      after: [3n, 3n],
      terms: [],
      commit: 0n,
      matched: 3n,
      committed: 1n,
      persisted: 3n,
      why: "never lowers the commit index",
    },
    // Only entries that this append confirms can be committed, however long the log is.
    {
      after: [0n, 0n],
      terms: [],
      commit: 3n,
      matched: 0n,
      committed: 1n,
      persisted: 3n,
      why: "no new entries",
    },
    {
      after: [3n, 3n],
      terms: [4n],
      commit: 3n,
      matched: 4n,
      committed: 3n,
      persisted: 3n,
      why: "appends one entry",
    },
    {
      after: [3n, 3n],
      terms: [4n],
      commit: 4n,
      matched: 4n,
      committed: 4n,
      persisted: 3n,
      why: "appends an entry and commits it",
    },
    {
      after: [3n, 3n],
      terms: [4n],
      commit: 5n,
      matched: 4n,
      committed: 4n,
      persisted: 3n,
      why: "does not commit beyond the matched entries",
    },
    {
      after: [3n, 3n],
      terms: [4n, 4n],
      commit: 5n,
      matched: 5n,
      committed: 5n,
      persisted: 3n,
      why: "appends two entries",
    },
    {
      after: [2n, 2n],
      terms: [4n],
      commit: 3n,
      matched: 3n,
      committed: 3n,
      persisted: 2n,
      why: "replaces 3",
    },
    {
      after: [1n, 1n],
      terms: [4n],
      commit: 3n,
      matched: 2n,
      committed: 2n,
      persisted: 1n,
      why: "replaces 2 and 3",
    },
    {
      after: [1n, 1n],
      terms: [4n, 4n],
      commit: 3n,
      matched: 3n,
      committed: 3n,
      persisted: 1n,
      why: "replaces two entries",
    },
    {
      after: [1n, 1n],
      terms: [2n, 4n, 4n],
      commit: 5n,
      matched: 4n,
      committed: 4n,
      persisted: 2n,
      why: "keeps 2",
    },
  ] as const)(
    "accepts an append after $after: $why",
    ({ after: [index, term], terms, commit, matched, committed, persisted }) => {
      const log = given();
      const entries = entriesAt(index + 1n, ...terms);
      expect(log.maybeAppend({ index, term }, commit, entries)).toBe(matched);
      expect(log).toMatchObject({ committed, persisted });
      expect(all(log).slice(Number(index), Number(matched))).toEqual(places(entries));
    },
  );

  test("a conflict with a committed entry throws", () => {
    const log = given();
    expect(() => log.maybeAppend({ index: 0n, term: 0n }, 3n, entriesAt(1n, 4n))).toThrow(InvariantViolation);
    expect(all(log)).toEqual(["1/1", "2/2", "3/3"]);
  });
});

describe("the commit index", () => {
  test.each([
    { to: 3n, committed: 3n },
    { to: 1n, committed: 2n },
  ])("commitTo($to) from 2 gives $committed", ({ to, committed }) => {
    const log = logOf([0n, 0n], 1n, 2n, 3n);
    log.commitTo(2n);
    log.commitTo(to);
    expect(log.committed).toBe(committed);
  });

  test("committing beyond the log throws and advises replacing the node", () => {
    const log = logOf([0n, 0n], 1n, 2n, 3n);
    expect(() => log.commitTo(4n)).toThrow(/Replace this node/);
    expect(log.committed).toBe(0n);
  });

  test.each([
    { index: 2n, term: 2n, moves: true },
    { index: 2n, term: 3n, moves: false },
    { index: 1n, term: 1n, moves: false },
    { index: 4n, term: 0n, moves: false },
  ])("maybeCommit($index, $term) returns $moves", ({ index, term, moves }) => {
    const log = logOf([0n, 0n], 1n, 2n, 3n);
    log.commitTo(1n);
    expect(log.maybeCommit(index, term)).toBe(moves);
    expect(log.committed).toBe(moves ? index : 1n);
  });
});

describe("the persisted index", () => {
  test.each([
    { index: 6n, term: 2n, added: [], persisted: 5n },
    { index: 5n, term: 2n, added: [], persisted: 5n },
    { index: 4n, term: 2n, added: [], persisted: 5n },
    { index: 6n, term: 3n, added: [], persisted: 5n },
    { index: 5n, term: 3n, added: [], persisted: 5n },
    { index: 4n, term: 3n, added: [], persisted: 5n },
    { index: 6n, term: 2n, added: [2n], persisted: 6n },
    { index: 5n, term: 2n, added: [2n], persisted: 5n },
    { index: 4n, term: 2n, added: [2n], persisted: 5n },
    { index: 6n, term: 3n, added: [2n], persisted: 5n },
    { index: 5n, term: 3n, added: [2n], persisted: 5n },
    { index: 4n, term: 3n, added: [2n], persisted: 5n },
  ])(
    "is $persisted after a write up to $index/$term, with $added after snapshot 5/2",
    ({ index, term, added, persisted }) => {
      const log = logOf([5n, 2n]);
      log.append(entriesAt(6n, ...added));
      handOver(log);
      expect(log.maybePersist(index, term)).toBe(persisted > 5n);
      expect(log.persisted).toBe(persisted);
    },
  );

  test("never covers entries that the storage has not received", () => {
    const log = logOf([0n, 0n]);
    log.restore(snapshotAt(100n, 1n));
    for (const index of [101n, 102n]) {
      log.append(entriesAt(index, 1n));
      expect(log.maybePersist(index, 1n)).toBe(false);
    }
    expect(log.persisted).toBe(0n);
  });

  test("ignores a late write of entries that successive snapshots replaced", () => {
    const log = logOf([0n, 0n]);
    log.append(entriesAt(1n, 1n, 1n));
    handOver(log);
    log.restore(snapshotAt(1n, 1n));
    handOver(log);
    log.restore(snapshotAt(3n, 1n));
    expect(log.maybePersist(2n, 1n)).toBe(false);
    expect(log.persisted).toBe(0n);
  });

  test("ignores a write that ends at the index of a pending snapshot", () => {
    const log = logOf([0n, 0n]);
    log.append(entriesAt(1n, 1n, 1n, 1n));
    handOver(log);
    log.restore(snapshotAt(3n, 2n));
    expect(log.maybePersist(3n, 1n)).toBe(false);
    expect(log.maybePersist(2n, 1n), "the preceding entries are persisted").toBe(true);
    expect(log.persisted).toBe(2n);
  });

  test("ignores a write that ends at the index of a stored snapshot of another term", () => {
    const log = logOf([0n, 0n]);
    log.append(entriesAt(1n, 1n, 1n));
    handOver(log);
    log.restore(snapshotAt(2n, 2n));
    handOver(log);
    expect(log.maybePersist(2n, 1n)).toBe(false);
    expect(log.persisted).toBe(0n);
  });

  test("advances to an entry that has since been compacted", () => {
    const log = logOf([0n, 0n], 1n);
    log.append(entriesAt(2n, 1n, 1n, 1n));
    handOver(log);
    log.commitTo(4n);
    storageOf(log).compact(3n);
    expect(log.maybePersist(2n, 1n)).toBe(true);
    expect(log.persisted).toBe(2n);
  });
});

describe("a snapshot that replaces the log", () => {
  test("is committed at once and persisted once it is written", () => {
    const log = logOf([100n, 1n]);
    log.restore(snapshotAt(200n, 1n));
    expect(log).toMatchObject({ committed: 200n, persisted: 100n });
    log.append(entriesAt(201n, 1n, 1n));
    handOver(log);
    expect(log.maybePersistSnapshot(200n)).toBe(true);
    expect(log.maybePersist(202n, 1n)).toBe(true);
    expect(log.persisted).toBe(202n);
  });

  test("resets the persisted index to the old commit index", () => {
    const log = logOf([200n, 1n], 1n, 1n, 1n, 1n, 1n, 1n, 1n, 1n, 1n);
    expect(log.persisted).toBe(209n);
    log.restore(snapshotAt(205n, 1n));
    expect(log).toMatchObject({ committed: 205n, persisted: 200n });
    expect(() => log.restore(snapshotAt(204n, 1n))).toThrow(InvariantViolation);
  });

  test("counts as persisted when it is written while a newer one is pending", () => {
    const log = logOf([0n, 0n]);
    log.restore(snapshotAt(5n, 1n));
    handOver(log);
    log.restore(snapshotAt(8n, 1n));
    expect(log.maybePersistSnapshot(5n)).toBe(true);
    expect(log.maybePersistSnapshot(5n)).toBe(false);
    expect(log.persisted).toBe(5n);
  });

  test("cannot be persisted before it is committed and passed to the storage", () => {
    const log = logOf([0n, 0n], 1n, 1n);
    expect(() => log.maybePersistSnapshot(3n)).toThrow(InvariantViolation);
    const longer = logOf([0n, 0n]);
    longer.append(entriesAt(1n, 1n, 1n, 1n));
    longer.commitTo(3n);
    for (const index of [1n, 2n, 3n]) {
      expect(() => longer.maybePersistSnapshot(index), "not passed to the storage yet").toThrow(
        InvariantViolation,
      );
    }
    expect(longer.persisted).toBe(0n);
    const uncommitted = logOf([0n, 0n]);
    uncommitted.append(entriesAt(1n, 1n, 1n, 1n));
    handOver(uncommitted);
    expect(() => uncommitted.maybePersistSnapshot(2n)).toThrow(InvariantViolation);
    expect(uncommitted.persisted).toBe(0n);
  });
});

describe("the next entries to apply after a snapshot at 3", () => {
  test.each([
    { applied: 0n, persisted: 3n, committed: 3n, next: [] },
    { applied: 0n, persisted: 3n, committed: 4n, next: [] },
    { applied: 0n, persisted: 4n, committed: 6n, next: [4] },
    { applied: 0n, persisted: 6n, committed: 4n, next: [4] },
    { applied: 0n, persisted: 5n, committed: 5n, next: [4, 5] },
    { applied: 0n, persisted: 5n, committed: 7n, next: [4, 5] },
    { applied: 0n, persisted: 7n, committed: 5n, next: [4, 5] },
    { applied: 3n, persisted: 4n, committed: 3n, next: [] },
    { applied: 3n, persisted: 5n, committed: 5n, next: [4, 5] },
    { applied: 3n, persisted: 6n, committed: 7n, next: [4, 5, 6] },
    { applied: 3n, persisted: 7n, committed: 6n, next: [4, 5, 6] },
    { applied: 4n, persisted: 5n, committed: 5n, next: [5] },
    { applied: 4n, persisted: 5n, committed: 7n, next: [5] },
    { applied: 4n, persisted: 7n, committed: 5n, next: [5] },
    { applied: 4n, persisted: 7n, committed: 7n, next: [5, 6, 7] },
    { applied: 5n, persisted: 5n, committed: 5n, next: [] },
    { applied: 5n, persisted: 7n, committed: 7n, next: [6, 7] },
    { applied: 7n, persisted: 7n, committed: 7n, next: [] },
  ])(
    "applied $applied, persisted $persisted, committed $committed gives $next",
    ({ applied, persisted, committed, next }) =>
      expectNext({ applied, persisted, committed, limit: 0, next }),
  );

  test.each([
    { applied: 0n, persisted: 3n, committed: 3n, limit: 0, next: [] },
    { applied: 0n, persisted: 3n, committed: 4n, limit: 0, next: [] },
    { applied: 0n, persisted: 3n, committed: 4n, limit: NO_LIMIT, next: [4] },
    { applied: 0n, persisted: 4n, committed: 6n, limit: 0, next: [4] },
    { applied: 0n, persisted: 4n, committed: 6n, limit: 2, next: [4, 5, 6] },
    { applied: 0n, persisted: 4n, committed: 6n, limit: 6, next: [4, 5, 6] },
    { applied: 0n, persisted: 4n, committed: 10n, limit: 0, next: [4] },
    { applied: 0n, persisted: 4n, committed: 10n, limit: 2, next: [4, 5, 6] },
    { applied: 0n, persisted: 4n, committed: 10n, limit: 6, next: [4, 5, 6, 7, 8, 9, 10] },
    { applied: 0n, persisted: 4n, committed: 10n, limit: 7, next: [4, 5, 6, 7, 8, 9, 10] },
    { applied: 0n, persisted: 6n, committed: 4n, limit: 0, next: [4] },
    { applied: 0n, persisted: 6n, committed: 4n, limit: NO_LIMIT, next: [4] },
    { applied: 0n, persisted: 5n, committed: 5n, limit: 0, next: [4, 5] },
    { applied: 3n, persisted: 4n, committed: 3n, limit: NO_LIMIT, next: [] },
    { applied: 3n, persisted: 5n, committed: 5n, limit: NO_LIMIT, next: [4, 5] },
    { applied: 3n, persisted: 6n, committed: 7n, limit: NO_LIMIT, next: [4, 5, 6, 7] },
    { applied: 3n, persisted: 7n, committed: 6n, limit: NO_LIMIT, next: [4, 5, 6] },
    { applied: 4n, persisted: 5n, committed: 5n, limit: NO_LIMIT, next: [5] },
    { applied: 4n, persisted: 5n, committed: 7n, limit: NO_LIMIT, next: [5, 6, 7] },
    { applied: 4n, persisted: 5n, committed: 9n, limit: NO_LIMIT, next: [5, 6, 7, 8, 9] },
    { applied: 4n, persisted: 5n, committed: 10n, limit: NO_LIMIT, next: [5, 6, 7, 8, 9, 10] },
    { applied: 4n, persisted: 7n, committed: 5n, limit: NO_LIMIT, next: [5] },
    { applied: 4n, persisted: 7n, committed: 7n, limit: 0, next: [5, 6, 7] },
    { applied: 5n, persisted: 5n, committed: 5n, limit: 0, next: [] },
    { applied: 5n, persisted: 7n, committed: 7n, limit: NO_LIMIT, next: [6, 7] },
    { applied: 7n, persisted: 7n, committed: 7n, limit: NO_LIMIT, next: [] },
    // The limit was larger when 7 and 8 were applied.
    { applied: 8n, persisted: 6n, committed: 8n, limit: 0, next: [] },
  ])("applied $applied, persisted $persisted, committed $committed, limit $limit gives $next", (row) =>
    expectNext(row),
  );

  interface Row {
    readonly applied: bigint;
    readonly persisted: bigint;
    readonly committed: bigint;
    readonly limit: number;
    readonly next: readonly number[];
  }

  function expectNext({ applied, persisted, committed, limit, next }: Row): void {
    const log = logOf([3n, 1n]);
    log.maxApplyUnpersistedLogLimit = limit;
    log.append(entriesAt(4n, 1n, 1n, 1n, 1n, 1n, 1n, 1n));
    handOver(log);
    log.maybePersist(persisted, 1n);
    log.maybeCommit(committed, 1n);
    expect(log).toMatchObject({ persisted, committed });
    if (applied > 0n) log.appliedTo(applied);
    expect(log.hasNextEntriesSince(applied)).toBe(next.length > 0);
    expect(places(log.nextEntriesSince(applied, NO_LIMIT))).toEqual(next.map((index) => `${index}/1`));
  }
});

test("commitInfo() returns zeros when the commit index has been compacted", () => {
  const log = logOf([0n, 0n], 1n, 1n, 1n);
  log.commitTo(1n);
  storageOf(log).compact(3n);
  expect(log.commitInfo()).toEqual({ index: 0n, term: 0n });
});
