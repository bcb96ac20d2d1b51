// Compares RaftLog with a plain array under random appends, truncations, writes, compactions and restores. Every entry that the
// log considers persisted must be on the simulated disk.

import assert from "node:assert/strict";
import * as fc from "fast-check";
import { test } from "vitest";
import {
  type Entry,
  type GetEntriesContext,
  InvariantViolation,
  MemoryStorage,
  NO_LIMIT,
  newConfState,
  newSnapshot,
  type Snapshot,
} from "../../../../src/raft/core/index.js";
import { RaftLog } from "../../../../src/raft/core/log/raft-log.js";
import { limitSize, snapshotPosition } from "../../../../src/raft/core/messages.js";
import { maxOf, minOf } from "../../../../src/raft/core/types.js";
import { entriesAt, errorCodeOf, places } from "../../../support/entries.js";
import { propertyRuns } from "../../../support/property.js";

const CONTEXT: GetEntriesContext = { canAsync: false, purpose: "other" };

/** A log reduced to its terms. `terms[0]` is the term at `boundary`, just before the first entry. */
class PlainLog {
  boundary = 0n;
  terms: bigint[] = [0n];

  get last(): bigint {
    return this.boundary + BigInt(this.terms.length) - 1n;
  }

  term(index: bigint): bigint | undefined {
    return index < this.boundary ? undefined : this.terms[Number(index - this.boundary)];
  }

  replaceFrom(index: bigint, terms: readonly bigint[]): void {
    this.terms = [...this.terms.slice(0, Number(index - this.boundary)), ...terms];
  }

  cutBefore(index: bigint): void {
    this.terms = this.terms.slice(Number(index - this.boundary));
    this.boundary = index;
  }

  become(index: bigint, term: bigint): void {
    this.boundary = index;
    this.terms = [term];
  }

  entries(): Entry[] {
    return entriesAt(this.boundary + 1n, ...this.terms.slice(1));
  }
}

/** One write that was handed to the disk. */
interface Write {
  readonly snapshot: Snapshot | undefined;
  readonly entries: readonly Entry[];
}

/** A log, its model, and a disk that lags by the writes in flight. */
class Bench {
  readonly storage = new MemoryStorage();
  readonly log = new RaftLog(this.storage, 0n);
  readonly plain = new PlainLog();
  readonly disk = new PlainLog();
  #inFlight: Write[] = [];
  /** The term that precedes each `index/term` seen so far. */
  readonly #termBefore = new Map<string, bigint>();
  committed = 0n;
  #newestTerm = 0n;

  /** Simulates a leader's append. Each rise is an entry's term minus that of the previous entry. */
  append(back: bigint, previousTermIsRight: boolean, rises: readonly bigint[], commit: bigint): void {
    const { log, plain } = this;
    const index = maxOf(plain.last - back, plain.boundary);
    const previousTerm = plain.term(index) ?? 0n;
    const previous = { index, term: previousTermIsRight ? previousTerm : previousTerm + 1n };
    let term = previousTerm;
    const terms = rises.map((rise) => {
      term += rise;
      this.#newestTerm = maxOf(this.#newestTerm, term);
      return term;
    });
    const entries = entriesAt(index + 1n, ...terms);
    if (!this.#keepsLogMatching(previousTerm, entries)) return;
    if (!previousTermIsRight) {
      assert.equal(log.maybeAppend(previous, commit, entries), undefined);
      return;
    }
    const conflict = entries.find((entry) => plain.term(entry.index) !== entry.term)?.index;
    assert.equal(log.findConflict(entries), conflict);
    if (conflict !== undefined && conflict <= this.committed) {
      assert.throws(() => log.maybeAppend(previous, commit, entries), InvariantViolation);
      return;
    }
    const lastNew = index + BigInt(terms.length);
    assert.equal(log.maybeAppend(previous, commit, entries), lastNew);
    if (conflict !== undefined) plain.replaceFrom(conflict, terms.slice(Number(conflict - index - 1n)));
    this.committed = maxOf(this.committed, minOf(commit, lastNew));
  }

  /** In Raft, an entry's index and term determine all earlier entries (paper §5.3). No leader violates this. */
  #keepsLogMatching(previousTerm: bigint, entries: readonly Entry[]): boolean {
    const before = entries.map((_, position) => entries[position - 1]?.term ?? previousTerm);
    const keys = places(entries);
    if (keys.some((key, position) => (this.#termBefore.get(key) ?? before[position]) !== before[position])) {
      return false;
    }
    for (const [position, term] of before.entries()) this.#termBefore.set(keys[position] ?? "", term);
    return true;
  }

  /** Mirrors `ready()` and `advanceAppendAsync`: the storage serves the tail now, and the disk follows later. */
  handOver(): void {
    const { log, storage } = this;
    const { snapshot } = log.unstable;
    const entries = [...log.unstable.entries];
    if (snapshot !== undefined) {
      storage.applySnapshot(snapshot);
      log.unstable.stableSnapshot(snapshotPosition(snapshot).index);
    }
    storage.append(entries);
    const last = entries.at(-1);
    if (last !== undefined) log.unstable.stableTo(last.index, last.term);
    if (snapshot !== undefined || last !== undefined) this.#inFlight.push({ snapshot, entries });
  }

  /** Mirrors `onPersistReady`: the oldest write reaches the disk. */
  completeWrite(): void {
    const write = this.#inFlight.shift();
    if (write === undefined) return;
    const { snapshot, entries } = write;
    if (snapshot !== undefined) {
      const { index, term } = snapshotPosition(snapshot);
      this.disk.become(index, term);
      this.log.maybePersistSnapshot(index);
    }
    const [first] = entries;
    const last = entries.at(-1);
    if (first === undefined || last === undefined) return;
    this.disk.replaceFrom(
      first.index,
      entries.map(({ term }) => term),
    );
    this.log.maybePersist(last.index, last.term);
  }

  /** Applies all applicable entries, then compacts some of them. */
  compact(back: bigint): void {
    const { log, plain, storage } = this;
    const next = log.nextEntriesSince(log.applied, NO_LIMIT).at(-1);
    if (next !== undefined) log.appliedTo(next.index);
    const upTo = log.applied - back;
    if (log.unstable.snapshot !== undefined || upTo <= plain.boundary || upTo > storage.lastIndex()) return;
    storage.compact(upTo);
    plain.cutBefore(upTo);
  }

  restore(ahead: bigint): void {
    const index = this.committed + ahead;
    if (index === 0n) return;
    // Committed entries are the same everywhere. Later ones may come from a leader of a new term.
    this.#newestTerm += 1n;
    const term = (ahead === 0n ? this.plain.term(index) : undefined) ?? this.#newestTerm;
    this.log.restore(newSnapshot(index, term, newConfState()));
    this.plain.become(index, term);
    this.committed = index;
    // An embedder applies the snapshot when it takes it.
    this.log.appliedTo(index);
  }

  check(): void {
    const { log, plain } = this;
    assert.deepEqual([log.firstIndex(), log.lastIndex()], [plain.boundary + 1n, plain.last]);
    assert.equal(log.committed, this.committed);
    for (let index = plain.boundary; index <= plain.last; index += 1n) {
      assert.equal(log.term(index), plain.term(index));
      // This is the key property. A snapshot on the disk covers everything up to its index.
      if (index <= log.persisted && index > this.disk.boundary) {
        assert.equal(
          this.disk.term(index),
          plain.term(index),
          `persisted ${log.persisted}, but not ${index}`,
        );
      }
    }
    if (plain.boundary > 0n)
      assert.equal(
        errorCodeOf(() => log.term(plain.boundary - 1n)),
        "compacted",
      );
    assert.equal(
      errorCodeOf(() => log.term(plain.last + 1n)),
      "unavailable",
    );
    assert.equal(log.appliedIndexUpperBound(), minOf(log.committed, log.persisted));
  }

  /** Checks every slice, with and without a size limit. */
  checkSlices(maxBytes: number): void {
    const { log, plain } = this;
    const all = plain.entries();
    for (let from = 0; from <= all.length; from += 1) {
      for (let to = from; to <= all.length; to += 1) {
        const [low, high] = [plain.boundary + 1n + BigInt(from), plain.boundary + 1n + BigInt(to)];
        const whole = all.slice(from, to);
        assert.deepEqual(places(log.slice(low, high, NO_LIMIT, CONTEXT)), places(whole));
        assert.deepEqual(places(log.slice(low, high, maxBytes, CONTEXT)), places(limitSize(whole, maxBytes)));
      }
    }
  }

  /** The search skips entries, so it is compared with a linear scan. */
  checkConflictSearch(): void {
    const { log, plain } = this;
    for (let from = plain.boundary; from <= plain.last; from += 1n) {
      for (let term = 0n; term <= log.lastTerm() + 1n; term += 1n) {
        let index = from;
        while (index >= plain.boundary && (plain.term(index) ?? 0n) > term) index -= 1n;
        const expected = { index: maxOf(index, 0n), term: plain.term(index) };
        assert.deepEqual(log.findConflictByTerm(from, term), expected, `from ${from}, term ${term}`);
      }
    }
  }
}

const action = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      kind: fc.constant("append" as const),
      back: fc.bigInt(0n, 4n),
      right: fc.oneof({ weight: 4, arbitrary: fc.constant(true) }, fc.constant(false)),
      rises: fc.array(fc.bigInt(0n, 2n), { maxLength: 4 }),
      commit: fc.bigInt(0n, 20n),
    }),
  },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant("handOver" as const) }) },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant("completeWrite" as const) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("compact" as const), back: fc.bigInt(0n, 3n) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("restore" as const), ahead: fc.bigInt(0n, 4n) }) },
);
type Action = typeof action extends fc.Arbitrary<infer T> ? T : never;

function take(bench: Bench, step: Action): void {
  switch (step.kind) {
    case "append":
      bench.append(step.back, step.right, step.rises, step.commit);
      return;
    case "handOver":
      bench.handOver();
      return;
    case "completeWrite":
      bench.completeWrite();
      return;
    case "compact":
      bench.compact(step.back);
      return;
    case "restore":
      bench.restore(step.ahead);
  }
}

test("a log matches a plain array, and its persisted entries are on the disk", async () => {
  await fc.assert(
    fc.property(fc.array(action, { maxLength: 30 }), (actions) => {
      const bench = new Bench();
      for (const step of actions) {
        take(bench, step);
        bench.check();
      }
    }),
    propertyRuns(500),
  );
});

test("every slice matches a plain array, with and without a size limit", async () => {
  await fc.assert(
    fc.property(fc.array(action, { maxLength: 15 }), fc.nat(40), (actions, maxBytes) => {
      const bench = new Bench();
      for (const step of actions) take(bench, step);
      bench.checkSlices(maxBytes);
    }),
    propertyRuns(300),
  );
});

test("findConflictByTerm matches a linear scan", async () => {
  await fc.assert(
    fc.property(fc.array(action, { maxLength: 20 }), (actions) => {
      const bench = new Bench();
      for (const step of actions) take(bench, step);
      bench.checkConflictSearch();
    }),
    propertyRuns(500),
  );
});
