// Tests a node that starts after a crash between the write of a Ready's entries and that of its hard state.

import { expect, test } from "vitest";
import {
  type Entry,
  encodeConfChange,
  type GetEntriesContext,
  MemoryStorage,
  newHardState,
  newNormalEntry,
  RawNode,
} from "../../../../src/raft/core/index.js";
import { NO_BYTES, newEntry } from "../../../../src/raft/core/messages.js";
import { changeV1 } from "../../../support/conf-changes.js";
import { snapshotOf } from "../../../support/test-node.js";

class CountingStorage extends MemoryStorage {
  entriesRead = 0;

  override entries(
    low: bigint,
    high: bigint,
    maxBytes: number,
    context: GetEntriesContext,
  ): readonly Entry[] {
    const entries = super.entries(low, high, maxBytes, context);
    this.entriesRead += entries.length;
    return entries;
  }
}

/** @param log the entries of term 3 from index 2 on: `C` is a membership change, and `.` a command */
function storageOf(log: string, { term = 3n, commit = 1n } = {}): CountingStorage {
  const storage = new CountingStorage();
  storage.applySnapshot(snapshotOf(1n, 1n, [1n, 2n, 3n]));
  for (const kind of log) {
    const index = storage.lastIndex() + 1n;
    const { entryType, data } = encodeConfChange(changeV1(`v${index + 2n}`));
    storage.append([
      kind === "C" ? newEntry(entryType, 3n, index, data, NO_BYTES) : newNormalEntry(3n, index),
    ]);
  }
  storage.setHardState(newHardState(term, 2n, commit));
  return storage;
}

function start(storage: MemoryStorage): RawNode {
  return new RawNode({ id: 1n, randomInt: (min) => min, maxCommittedSizePerReady: 0 }, storage);
}

test.each([
  ["...", 1n, 1n],
  [".C.", 1n, 1n],
  ["CC", 1n, 2n],
  [".C..C.", 1n, 3n],
  ["C.C.C", 1n, 4n],
  ["C..C.", 3n, 3n],
])("the log %s with the stored commit index %s is committed up to %s", (log, commit, expected) => {
  expect(start(storageOf(log, { commit })).status().hardState.commit).toBe(expected);
});

test.each([undefined, null, 0n])(
  "commands stay uncommitted if a storage returns their type as %s",
  (entryType) => {
    const storage = storageOf("...");
    const entries = storage.entries.bind(storage);
    storage.entries = (...args) => entries(...args).map((entry) => Object.assign({}, entry, { entryType }));
    expect(start(storage).status().hardState.commit).toBe(1n);
  },
);

test("a node does not campaign with a membership that is two changes old", () => {
  expect(start(storageOf("CC")).campaign()).toEqual({ accepted: false, reason: "pendingConfChange" });
});

test("a node enters the term of its last entry without a vote, and stores that", () => {
  expect(start(storageOf("CC", { term: 2n })).ready()).toMatchObject({
    hardState: { term: 3n, vote: 0n, commit: 2n },
    mustSync: true,
  });
});

test("a node keeps its vote in the term of its last entry", () => {
  expect(start(storageOf("CC")).status().hardState).toMatchObject({ term: 3n, vote: 2n });
});

test.each([
  [0n, 0],
  [1n, 0],
  [5n, 5],
])("with %s of 100 entries uncommitted, a start reads %i", (uncommitted, read) => {
  const storage = storageOf(".".repeat(100), { commit: 101n - uncommitted });
  start(storage);
  expect(storage.entriesRead).toBe(read);
});

test.each([{}, { applied: 1n }, { applied: 4n }])(
  "a log that is compacted up to 5 refuses the options %o",
  (options) => {
    const storage = new MemoryStorage();
    storage.applySnapshot(snapshotOf(5n, 1n, [1n]));
    const node = new RawNode({ ...options, id: 1n, randomInt: (min) => min }, storage);
    expect(() => node.ready()).toThrow("restore the state from the last snapshot and pass its index");
  },
);
