// Opens logs that a release wrote, and then closed or was killed with. A "cut" one lacks the meta page of its last batch, as after a
// power cut. Each group appended entries 2 to 41 in term 2, replaced those from 31 on with 31 to 36 of term 3, and compacted up to
// 10. Group 9 was removed.

import { expect, test } from "vitest";
import type { Entry } from "../../../../src/gen/eraftpb_pb.js";
import { newHardState } from "../../../../src/raft/core/messages.js";
import type { DurableLog } from "../../../../src/raft/runtime/ports/log.js";
import { releasedFolder } from "../../../server/old-versions/released-folders.js";
import { entriesIn, entriesOf, MEMBERS, openGroup, openGroups, writeOf } from "../support.js";

const ENTRIES: readonly Entry[] = [
  ...entriesOf(11, 19, 2),
  ...entriesOf(20, 22, 2, 6_000),
  ...entriesOf(23, 30, 2),
  ...entriesOf(31, 36, 3),
];

function expectEntries(log: DurableLog, expected: readonly Entry[]): void {
  const shown = ({ index, term, data }: Entry): string => `${index}/${term}: ${Buffer.from(data)}`;
  expect(entriesIn(log).map(shown)).toEqual(expected.map(shown));
}

const FOLDERS = [
  { release: "0.14.0", end: "stopped" },
  { release: "0.14.0", end: "killed" },
  { release: "0.15.0", end: "stopped" },
  { release: "0.15.0", end: "killed" },
  { release: "0.15.0", end: "cut" },
] as const;

test.each(
  FOLDERS.flatMap(({ release, end }) => [
    { release, name: `${end}-log`, groupIds: [0n] },
    { release, name: `${end}-groups`, groupIds: [0n, 7n, 8n] },
  ]),
)("the folder $name of $release opens whole, and can be continued", async ({ release, name, groupIds }) => {
  const dir = releasedFolder(release, name);
  const logs = await openGroups(dir);
  expect(logs.groupIds).toEqual(groupIds);
  expect(logs.isRemoved(9n)).toBe(groupIds.length > 1);
  for (const groupId of groupIds) {
    const log = await openGroup(logs, groupId, {});
    expectEntries(log, ENTRIES);
    expect(log.storage.term(10n)).toBe(2n);
    expect(log.storage.initialState().hardState).toEqual(newHardState(3n, 2n, 30n));
    expect(log.membership).toEqual(MEMBERS);
    await log.append(writeOf(entriesOf(34, 39, 4), 35, 4));
    await log.compact(20n);
  }
  await logs.close();

  const reopened = await openGroups(dir);
  const kept = ENTRIES.filter(({ index }) => index > 20n && index < 34n);
  for (const groupId of groupIds)
    expectEntries(await openGroup(reopened, groupId, {}), [...kept, ...entriesOf(34, 39, 4)]);
});
