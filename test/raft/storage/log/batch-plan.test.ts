// A batch writes exactly the records that its changes modified, each with its latest value.

import { fromBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { MembershipRecordSchema } from "../../../../src/gen/records/raft_pb.js";
import { newHardState } from "../../../../src/raft/core/messages.js";
import { type LogChange, planBatch } from "../../../../src/raft/storage/log/batch-plan.js";
import { Garbage } from "../../../../src/raft/storage/log/garbage.js";
import { RECORD_KEYS } from "../../../../src/raft/storage/log/records/keys.js";
import { places } from "../../../support/entries.js";
import { entriesOf, MEMBERS } from "../support.js";

const STORED = {
  extent: { boundary: { index: 10n, term: 1n }, last: 20n },
  hardState: newHardState(1n, 0n, 12n),
};

const append: LogChange = { entries: entriesOf(21, 22, 1) };
const vote: LogChange = { hardState: newHardState(2n, 3n, 12n) };
const cut: LogChange = { compaction: { index: 12n, term: 1n } };
const members = (index: bigint): LogChange => ({ membership: { ...MEMBERS, index } });
const install = (index: bigint, term: bigint): LogChange => ({
  reset: { index, term },
  snapshot: Uint8Array.of(Number(index)),
});

function plan(groupId: bigint, ...changes: readonly LogChange[]) {
  return planBatch({ groupId, ...STORED }, changes, 0);
}

test.each<[string, readonly LogChange[], string, string]>([
  ["nothing", [{}], "", ""],
  ["nothing, twice", [{}, {}], "", ""],
  ["entries", [append], "last_index", ""],
  ["entries that replace the same number of entries", [{ entries: entriesOf(20, 20, 2) }], "", ""],
  ["a vote", [vote], "hard_state", "state"],
  ["a vote and entries", [vote, append], "hard_state last_index", ""],
  ["members", [members(5n)], "conf_state", "conf_state"],
  ["a compaction", [cut], "boundary first_index", "state"],
  ["a compaction and entries", [cut, append], "boundary first_index last_index", "state"],
  ["a snapshot", [install(30n, 2n)], "boundary first_index last_index snapshot", "snapshot state"],
  ["a snapshot of the whole log", [install(20n, 1n)], "boundary first_index snapshot", "snapshot state"],
  [
    "a snapshot of another term",
    [install(10n, 2n)],
    "boundary first_index last_index snapshot",
    "snapshot state",
  ],
  [
    "a snapshot and entries",
    [install(20n, 1n), append],
    "boundary first_index last_index snapshot",
    "snapshot state",
  ],
])("writes only the changed records for %s", (_, changes, first, other) => {
  const written = [0n, 7n].map((groupId) => {
    const { records, hasNewState } = plan(groupId, ...changes);
    const names = [...records.keys()].map((key) => key.replace("/raft/", ""));
    return [...names, ...(hasNewState === true ? ["state"] : [])].toSorted().join(" ");
  });
  expect(written).toEqual([first, other]);
});

test.each([0n, 7n])("the last change to each record wins: group %d", (groupId) => {
  const older = [{ hardState: newHardState(2n, 0n, 12n) }, members(5n), install(15n, 1n)];
  const { records, hardState, entries } = plan(
    groupId,
    ...older,
    vote,
    members(6n),
    install(20n, 1n),
    append,
    {},
  );
  const membership = fromBinary(
    MembershipRecordSchema,
    records.get(RECORD_KEYS.confState) ?? new Uint8Array(),
  );
  expect([hardState, membership.index, records.get(RECORD_KEYS.snapshot)]).toEqual([
    vote.hardState,
    6n,
    Uint8Array.of(20),
  ]);
  expect(places(entries)).toEqual(["21/1", "22/1"]);
  expect(plan(groupId, append, cut).hardState).toEqual(STORED.hardState);
});

test.each<[string, LogChange, readonly string[]]>([
  ["truncates", { compaction: { index: 21n, term: 1n } }, ["22/1"]],
  ["overwrites from an earlier index", { entries: entriesOf(19, 19, 2) }, ["19/2"]],
  ["replaces with a snapshot", install(21n, 2n), []],
])("skips entries that a later change %s", (_, later, left) => {
  expect(places(plan(7n, append, later).entries)).toEqual(left);
});

test("a snapshot far ahead marks only existing entries for deletion", () => {
  const garbage = new Garbage();
  const planned = planBatch({ groupId: 0n, ...STORED, garbage }, [install(1_000n, 2n)], 3);
  expect([planned.garbage, garbage.size]).toEqual([{ from: 11n, to: 13n }, 7]);
});

test("a tombstone is written exactly when the batch contains a removal", () => {
  const removal = { tombstone: Uint8Array.of(1) };
  for (const changes of [[removal], [append, removal], [removal, {}]])
    expect(plan(7n, ...changes).tombstone).toBe(removal.tombstone);
  for (const changes of [[append], [append, cut]]) expect(plan(7n, ...changes).tombstone).toBeUndefined();
});
