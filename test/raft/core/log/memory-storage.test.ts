// Checks MemoryStorage against the `Storage` contract, first case by case, then against a plain array.

import * as fc from "fast-check";
import { beforeEach, describe, expect, test } from "vitest";
import {
  type GetEntriesContext,
  InvariantViolation,
  MemoryStorage,
  NO_LIMIT,
  newConfState,
  newHardState,
  newSnapshot,
  type Storage,
} from "../../../../src/raft/core/index.js";
import { entriesSize, entrySize, snapshotPosition } from "../../../../src/raft/core/messages.js";
import { maxOf } from "../../../../src/raft/core/types.js";
import { entriesAt, errorCodeOf, places } from "../../../support/entries.js";
import { propertyRuns } from "../../../support/property.js";

const AT_ONCE: GetEntriesContext = { canAsync: false, purpose: "other" };
const MAY_WAIT: GetEntriesContext = {
  canAsync: true,
  purpose: "sendAppend",
  to: 2n,
  term: 1n,
  aggressively: false,
};

/** A storage that was compacted up to (2, 2) and holds these terms from index 3 on. */
function storageOf(...terms: readonly bigint[]): MemoryStorage {
  const storage = new MemoryStorage();
  storage.applySnapshot(newSnapshot(2n, 2n, newConfState({ voters: [1n, 2n, 3n] })));
  storage.append(entriesAt(3n, ...terms));
  return storage;
}

function allOf(storage: Storage): string[] {
  return places(storage.entries(storage.firstIndex(), storage.lastIndex() + 1n, NO_LIMIT, AT_ONCE));
}

let storage: MemoryStorage;
beforeEach(() => {
  storage = storageOf(3n, 4n, 5n);
});

describe("term()", () => {
  test.each([
    { at: 1n, expected: "compacted" },
    // raft-rs's MemStorage loses this term, which stops a follower that is probed there.
    { at: 2n, expected: 2n },
    { at: 3n, expected: 3n },
    { at: 5n, expected: 5n },
    { at: 6n, expected: "unavailable" },
  ])("index $at gives $expected", ({ at, expected }) => {
    const read = () => storage.term(at);
    expect(typeof expected === "bigint" ? read() : errorCodeOf(read)).toBe(expected);
  });
});

describe("entries()", () => {
  const two = entriesSize(entriesAt(4n, 4n, 5n));
  const three = entriesSize(entriesAt(4n, 4n, 5n, 6n));

  test.each([
    { low: 3n, high: 4n, maxBytes: NO_LIMIT, served: ["3/3"] },
    { low: 4n, high: 5n, maxBytes: NO_LIMIT, served: ["4/4"] },
    { low: 4n, high: 6n, maxBytes: NO_LIMIT, served: ["4/4", "5/5"] },
    { low: 4n, high: 7n, maxBytes: NO_LIMIT, served: ["4/4", "5/5", "6/6"] },
    { low: 4n, high: 7n, maxBytes: 0, served: ["4/4"] },
    { low: 4n, high: 7n, maxBytes: two, served: ["4/4", "5/5"] },
    { low: 4n, high: 7n, maxBytes: three - 1, served: ["4/4", "5/5"] },
    { low: 4n, high: 7n, maxBytes: three, served: ["4/4", "5/5", "6/6"] },
  ])("[$low, $high) within $maxBytes bytes returns $served", ({ low, high, maxBytes, served }) => {
    storage.append(entriesAt(6n, 6n));
    expect(places(storage.entries(low, high, maxBytes, AT_ONCE))).toEqual(served);
  });

  test.each([
    { low: 2n, high: 5n, code: "compacted" },
    { low: 4n, high: 7n, code: "unavailable" },
  ])("[$low, $high) throws $code", ({ low, high, code }) => {
    expect(errorCodeOf(() => storage.entries(low, high, NO_LIMIT, AT_ONCE))).toBe(code);
  });

  test("simulated unavailability affects only async reads and records their context", () => {
    storage.triggerLogUnavailable(true);
    expect(errorCodeOf(() => storage.entries(3n, 4n, NO_LIMIT, MAY_WAIT))).toBe("logTemporarilyUnavailable");
    expect(places(storage.entries(3n, 4n, NO_LIMIT, AT_ONCE))).toEqual(["3/3"]);
    expect(storage.takeGetEntriesContext()).toBe(MAY_WAIT);
    expect(storage.takeGetEntriesContext()).toBeUndefined();
    storage.triggerLogUnavailable(false);
    expect(places(storage.entries(3n, 4n, NO_LIMIT, MAY_WAIT))).toEqual(["3/3"]);
  });
});

describe("compaction", () => {
  // raft-rs takes the first index to keep; this storage takes the last index to discard.
  test.each([
    { upTo: 1n, firstIndex: 3n, left: ["3/3", "4/4", "5/5"] },
    { upTo: 2n, firstIndex: 3n, left: ["3/3", "4/4", "5/5"] },
    { upTo: 3n, firstIndex: 4n, left: ["4/4", "5/5"] },
    { upTo: 4n, firstIndex: 5n, left: ["5/5"] },
    { upTo: 5n, firstIndex: 6n, left: [] },
  ])("compact($upTo) keeps $left and the preceding term", ({ upTo, firstIndex, left }) => {
    storage.compact(upTo);
    expect(storage.firstIndex()).toBe(firstIndex);
    expect(storage.lastIndex()).toBe(5n);
    expect(allOf(storage)).toEqual(left);
    expect(storage.term(firstIndex - 1n)).toBe(firstIndex - 1n);
  });
});

describe("creating a snapshot", () => {
  test.each([
    { commit: 4n, requested: 0n, position: { index: 4n, term: 4n } },
    { commit: 5n, requested: 5n, position: { index: 5n, term: 5n } },
  ])("covers the log up to commit index $commit", ({ commit, requested, position }) => {
    storage.setHardState(newHardState(5n, 0n, commit));
    const snapshot = storage.snapshot(requested, 2n);
    expect(snapshotPosition(snapshot)).toMatchObject(position);
    expect(snapshot.metadata?.confState?.voters).toEqual([1n, 2n, 3n]);
  });

  test("throws beyond the commit index, where raft-rs relabels an older snapshot", () => {
    storage.setHardState(newHardState(5n, 0n, 5n));
    expect(errorCodeOf(() => storage.snapshot(6n, 2n))).toBe("snapshotTemporarilyUnavailable");
  });

  test("can simulate being unavailable once", () => {
    storage.triggerSnapshotUnavailable();
    expect(errorCodeOf(() => storage.snapshot(0n, 2n))).toBe("snapshotTemporarilyUnavailable");
    expect(snapshotPosition(storage.snapshot(0n, 2n)).index).toBe(2n);
  });

  test("carries the configured data and a copy of the membership", () => {
    storage.setSnapshotData(Uint8Array.of(1, 2));
    const given = storage.snapshot(0n, 2n);
    expect(given.data).toEqual(Uint8Array.of(1, 2));
    given.metadata?.confState?.voters.push(99n);
    expect(storage.snapshot(0n, 2n).metadata?.confState?.voters).toEqual([1n, 2n, 3n]);
  });
});

describe("appending", () => {
  test.each([
    { why: "identical entries", at: 3n, terms: [3n, 4n, 5n], holds: ["3/3", "4/4", "5/5"] },
    { why: "entries that replace the last two", at: 3n, terms: [3n, 6n, 6n], holds: ["3/3", "4/6", "5/6"] },
    {
      why: "identical entries and a new one",
      at: 3n,
      terms: [3n, 4n, 5n, 5n],
      holds: ["3/3", "4/4", "5/5", "6/5"],
    },
    { why: "an entry in the middle", at: 4n, terms: [5n], holds: ["3/3", "4/5"] },
    { why: "at the end", at: 6n, terms: [6n], holds: ["3/3", "4/4", "5/5", "6/6"] },
    { why: "nothing", at: 9n, terms: [], holds: ["3/3", "4/4", "5/5"] },
  ])("appending $why leaves $holds", ({ at, terms, holds }) => {
    storage.append(entriesAt(at, ...terms));
    expect(allOf(storage)).toEqual(holds);
  });

  test.each([
    { why: "over compacted entries", at: 2n, terms: [3n, 3n, 5n] },
    { why: "after a gap", at: 7n, terms: [7n] },
  ])("appending $why throws and changes nothing", ({ at, terms }) => {
    expect(() => storage.append(entriesAt(at, ...terms))).toThrow(InvariantViolation);
    expect(allOf(storage)).toEqual(["3/3", "4/4", "5/5"]);
  });
});

describe("installing a snapshot", () => {
  test("replaces the whole log and advances the hard state", () => {
    storage.applySnapshot(newSnapshot(4n, 6n, newConfState({ voters: [1n, 2n] })));
    expect(storage.firstIndex()).toBe(5n);
    expect(storage.lastIndex()).toBe(4n);
    expect(storage.term(4n)).toBe(6n);
    expect(storage.initialState()).toMatchObject({
      hardState: { term: 6n, vote: 0n, commit: 4n },
      confState: { voters: [1n, 2n] },
    });
  });

  test("reuses its data for later snapshots", () => {
    const body = new Uint8Array([1, 2, 3]);
    storage.applySnapshot(newSnapshot(4n, 6n, newConfState({ voters: [1n, 2n] }), body));
    body.fill(0);
    expect(storage.snapshot(0n, 1n).data).toEqual(new Uint8Array([1, 2, 3]));
  });

  test("keeps a vote cast in the snapshot's term", () => {
    storage.setHardState(newHardState(6n, 3n, 2n));
    storage.applySnapshot(newSnapshot(4n, 6n, newConfState()));
    expect(storage.initialState().hardState).toMatchObject({ term: 6n, vote: 3n, commit: 4n });
  });

  test("clears a vote from an older term", () => {
    storage.setHardState(newHardState(5n, 3n, 2n));
    storage.applySnapshot(newSnapshot(4n, 6n, newConfState()));
    expect(storage.initialState().hardState).toMatchObject({ term: 6n, vote: 0n, commit: 4n });
  });
});

test("commitTo() only moves forward and keeps the term and vote", () => {
  storage.setHardState(newHardState(7n, 2n, 3n));
  storage.commitTo(5n);
  storage.commitTo(4n);
  expect(storage.initialState().hardState).toMatchObject({ term: 7n, vote: 2n, commit: 5n });
});

const action = fc.oneof(
  fc.record({
    kind: fc.constant("append" as const),
    back: fc.bigInt(0n, 3n),
    terms: fc.array(fc.bigInt(1n, 5n), { minLength: 1, maxLength: 4 }),
  }),
  fc.record({ kind: fc.constant("compact" as const), back: fc.bigInt(0n, 6n) }),
  fc.record({ kind: fc.constant("install" as const), ahead: fc.bigInt(-2n, 3n), term: fc.bigInt(1n, 5n) }),
);

test("matches a plain array under random appends, compactions and snapshots", async () => {
  await fc.assert(
    fc.property(fc.array(action, { maxLength: 20 }), (actions) => {
      const memory = new MemoryStorage();
      /** The terms from `boundary` on. The first is that of the last compacted entry. */
      let plain = { boundary: 0n, terms: [0n] };
      for (const step of actions) {
        const last = plain.boundary + BigInt(plain.terms.length) - 1n;
        switch (step.kind) {
          case "append": {
            const at = last + 1n - step.back;
            if (at <= plain.boundary) break;
            const terms = plain.terms.slice(0, Number(at - plain.boundary));
            for (const term of step.terms) terms.push(maxOf(term, terms.at(-1) ?? 0n));
            memory.append(entriesAt(at, ...terms.slice(-step.terms.length)));
            plain.terms = terms;
            break;
          }
          case "compact": {
            const upTo = last - step.back;
            memory.compact(upTo);
            if (upTo <= plain.boundary) break;
            plain = { boundary: upTo, terms: plain.terms.slice(Number(upTo - plain.boundary)) };
            break;
          }
          case "install": {
            const index = last + step.ahead;
            if (index < plain.boundary) break;
            memory.applySnapshot(newSnapshot(index, step.term, newConfState()));
            plain = { boundary: index, terms: [step.term] };
          }
        }
        expectEqual(memory, plain);
      }
    }),
    propertyRuns(150),
  );
});

/** Compares the result of every query with the model. */
function expectEqual(memory: MemoryStorage, plain: { boundary: bigint; terms: readonly bigint[] }): void {
  const { boundary, terms } = plain;
  const last = boundary + BigInt(terms.length) - 1n;
  expect([memory.firstIndex(), memory.lastIndex()]).toEqual([boundary + 1n, last]);
  for (const [position, term] of terms.entries()) {
    expect(memory.term(boundary + BigInt(position))).toBe(term);
  }
  if (boundary > 0n) expect(errorCodeOf(() => memory.term(boundary - 1n))).toBe("compacted");
  expect(errorCodeOf(() => memory.term(last + 1n))).toBe("unavailable");
  const entries = entriesAt(boundary + 1n, ...terms.slice(1));
  expect(allOf(memory)).toEqual(places(entries));
  const first = entries[0];
  if (first === undefined) return;
  const firstAlone = memory.entries(first.index, last + 1n, entrySize(first), AT_ONCE);
  expect(places(firstAlone)).toEqual(places([first]));
}
