// Tests the checker with hand-made records: correct ones, and ones that only a store that lost, repeated or reordered changes
// could produce.

import { expect, test } from "vitest";
import { checkRecord, type FinalState } from "./checker.js";
import { Record, type WatchRecord } from "./record.js";

function watch(name: string, changes: readonly (readonly [string, string])[]): WatchRecord {
  const byRevision = new Map(changes.map(([key, value], at) => [BigInt(at + 1), [{ key, value }]] as const));
  return { name, byRevision, upTo: BigInt(changes.length) };
}

const HISTORY = [
  ["register/a", "one"],
  ["register/b", "two"],
  ["register/a", "three"],
] as const;
const STATE = new Map([
  ["register/a", "three"],
  ["register/b", "two"],
]);
const FINALS: readonly FinalState[] = ["node 1", "node 2"].map((member) => ({
  member,
  revision: 3n,
  entries: STATE,
}));

function sound(): Record {
  const record = new Record();
  record.watches.push(watch("first", HISTORY), watch("second", HISTORY));
  HISTORY.forEach(([key, value], at) => {
    const started = record.point();
    record.call(key, {
      operation: { kind: "write", value },
      started,
      ended: record.point(),
      client: "client",
    });
    record.acknowledged.push({ key, value, revision: BigInt(at + 1) });
  });
  return record;
}

const problemsOf = (record: Record, finals = FINALS): string =>
  checkRecord(record, finals).problems.join("\n");

test("accepts the record of a correct store", () => {
  const result = checkRecord(sound(), FINALS);
  expect(result).toMatchObject({ problems: [], keys: 2, calls: 3, acknowledged: 3, watchedRevisions: 3 });
});

test("detects a stale read", () => {
  const record = sound();
  const started = record.point();
  const operation = { kind: "read", saw: "one" } as const;
  record.call("register/a", { operation, started, ended: record.point(), client: "late" });
  expect(problemsOf(record)).toContain("the calls on register/a are not linearizable");
});

test("detects an acknowledged write that is missing at its revision", () => {
  const record = sound();
  record.acknowledged.push({ key: "register/c", value: "lost", revision: 2n });
  expect(problemsOf(record)).toContain("register/c=lost was acknowledged at revision 2, which contains");
});

test("detects a revision that a watcher missed", () => {
  const record = sound();
  record.watches[0]?.byRevision.delete(2n);
  expect(problemsOf(record)).toBe("first missed revision 2 but received later ones up to 3");
});

test("detects watchers that disagree", () => {
  const record = sound();
  record.watches[1]?.byRevision.set(2n, [{ key: "register/b", value: "other" }]);
  expect(problemsOf(record)).toContain("second saw register/b=other at revision 2, where others saw");
});

test("detects a write that took effect twice", () => {
  const record = sound();
  for (const { byRevision } of record.watches) byRevision.set(3n, [{ key: "register/a", value: "one" }]);
  expect(problemsOf(record)).toContain("register/a=one took effect at 1 and at 3");
});

test("detects final states that differ from each other or from the watched changes", () => {
  const other: FinalState = { member: "node 3", revision: 3n, entries: new Map([["register/a", "three"]]) };
  expect(problemsOf(sound(), [...FINALS, other])).toContain("node 3 and node 1 ended with different states");
  expect(problemsOf(sound(), [other])).toContain("does not match the watched changes");
  expect(problemsOf(sound(), [])).toContain("no member responded");
});
