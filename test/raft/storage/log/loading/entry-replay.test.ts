// A group's log consists of the stored entries that its state record covers, plus those appended since.

import { expect, test } from "vitest";
import { newHardState } from "../../../../../src/raft/core/messages.js";
import { EntryReplay } from "../../../../../src/raft/storage/log/loading/entry-replay.js";
import { StorageFault } from "../../../../../src/raft/storage/storage-fault.js";
import { places } from "../../../../support/entries.js";
import { recordOf } from "../../stored-records.js";
import { entriesOf } from "../../support.js";

const GROUP = 7n;

function parseRun(name: string) {
  const [, first, last = first, term, commit] = /^(\d+)(?:-(\d+))?\/(\d+)(?:c(\d+))?/.exec(name) ?? [];
  const hardState = commit === undefined ? undefined : newHardState(BigInt(Number(term)), 0n, BigInt(commit));
  return {
    entries: entriesOf(Number(first), Number(last), Number(term)),
    hardState,
    isIntact: !name.endsWith("!"),
  };
}

/**
 * Replays entries with a state record that says: the log holds entries 3 and 4, follows an entry of term 2, and is committed up
 * to 2.
 *
 * @param stored Records in file order. `|` marks where the state record was written, and `4/2` is an entry's index and term, and
 *   `3-5/2` a run. `!` marks a damaged record, and `c3` one that carries commit index 3.
 */
function replayed(stored: string): string {
  const runs = stored
    .split(" ")
    .filter((name) => name !== "|")
    .map(parseRun);
  const names = runs.flatMap(({ entries }) => places(entries));
  const sequence = runs.slice(0, stored.split(" ").indexOf("|")).flatMap(({ entries }) => entries).length;
  const extent = { boundary: { index: 2n, term: 2n }, last: 4n };
  const replay = new EntryReplay("raft.mdb", GROUP, {
    sequence,
    extent,
    hardState: newHardState(2n, 0n, 2n),
  });
  let written = 0;
  for (const { entries, hardState, isIntact } of runs) {
    written += entries.length;
    const run = { index: entries.at(-1)?.index ?? 0n, count: entries.length };
    const key = { ...run, kind: "entry", sequence: written - 1, groupId: GROUP } as const;
    replay.take(key, recordOf(entries, GROUP, hardState), isIntact);
  }
  try {
    replay.requireComplete();
  } catch (error) {
    if (error instanceof StorageFault)
      return `${error.code} at ${error.key?.replace("/group/7/raft/entry/", "")}`;
    throw error;
  }
  const log: string[] = [];
  for (let index = 3n; index <= replay.last; index += 1n) {
    const name = `${index}/${replay.terms.at(index)}`;
    expect(names[replay.positions.at(index) ?? -1]).toMatch(name);
    log.push(name);
  }
  expect(replay.positions.size).toBe(log.length);
  return `${log.join(" ")}, committed up to ${replay.hardState.commit}`;
}

test.each([
  ["was compacted", "1/1! 2/2! 3/2 4/2 |", "3/2 4/2, committed up to 2"],
  ["is beyond the recorded last index", "3/2 4/2 5/2 6/2! 8/2 |", "3/2 4/2, committed up to 2"],
  ["was replaced before the state record", "3/2 4/2! 3/3 4/3 |", "3/3 4/3, committed up to 2"],
  ["remains from a replaced suffix, after a gap", "4/2 3/3 4/3 |", "3/3 4/3, committed up to 2"],
  ["was replaced after the state record", "3/2 4/2 | 5/2! 6/2 4/3", "3/2 4/3, committed up to 2"],
  ["belongs to a replaced, partly deleted suffix", "3/2 | 5/2 4/3", "3/2 4/3, committed up to 2"],
  ["was replaced by lower terms", "3/2 4/5 | 4/3 5/4", "3/2 4/3 5/4, committed up to 2"],
  ["shares a run with live ones at both ends", "1-6/2 |", "3/2 4/2, committed up to 2"],
  ["was replaced within its run", "3-4/2 | 5-8/2 6-7/3", "3/2 4/2 5/2 6/3 7/3, committed up to 2"],
  [
    "is in a damaged run that was replaced as a whole",
    "3-4/2 | 5-8/2! 5/3",
    "3/2 4/2 5/3, committed up to 2",
  ],
])("ignores an entry that %s: %s", (_, stored, log) => {
  expect(replayed(stored)).toBe(log);
});

test.each([
  ["3/2 4/2c4 |", "3/2 4/2, committed up to 2"],
  ["3/2 4/2 | 5/2c3", "3/2 4/2 5/2, committed up to 3"],
  ["3/2 4/2 | 5/2c3 6/2c4 7/2", "3/2 4/2 5/2 6/2 7/2, committed up to 4"],
  ["3/2 4/2 | 5/2c4! 5/3", "3/2 4/2 5/3, committed up to 2"],
])("the hard state comes from the last intact entry after the state record: %s", (stored, log) => {
  expect(replayed(stored)).toBe(log);
});

test.each([
  ["|", "gap at 3"],
  ["4/2 |", "gap at 3"],
  ["3/2 |", "gap at 4"],
  ["3/2 4/2 3/3 |", "gap at 4"],
  ["3/2 | 5/2", "gap at 4"],
  ["3/2 4/2 | 6/2", "gap at 5"],
  ["3/2 4/2 | 5/2 7/2 8/2", "gap at 6"],
  ["3/2! 4/2! |", "checksum at 3"],
  ["3/2! 4/2 | 4/3", "checksum at 3"],
  ["3/2 4/2! | 6/2", "checksum at 4"],
  ["1-3/2 | 5-6/2", "gap at 4"],
  ["3-4/2 | 5-8/2! 6/3", "checksum at 5 to 8"],
  ["3/1 4/2 |", "inconsistent at 3"],
  ["3/3 4/3 | 4/2", "inconsistent at 4"],
])("reports the first missing or invalid entry: %s", (stored, fault) => {
  expect(replayed(stored)).toBe(fault);
});
