// Tests missing, unknown and invalid records in a file with intact pages: which groups a node rejects, and what the inspector
// reports.

import { mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { toBinary } from "@bufbuild/protobuf";
import { describe, expect, onTestFinished, test } from "vitest";
import { SnapshotSchema } from "../../../../src/gen/eraftpb_pb.js";
import { MembershipRecordSchema } from "../../../../src/gen/records/raft_pb.js";
import {
  newConfState,
  newHardState,
  newNormalEntry,
  newSnapshot,
} from "../../../../src/raft/core/messages.js";
import { loadLogFile } from "../../../../src/raft/storage/log/loading/load-log.js";
import { groupEntryKey, groupRecordKey } from "../../../../src/raft/storage/log/records/group-keys.js";
import {
  entryKey,
  GROUP_RECORD_KEYS,
  GROUPS_MARK,
  type GroupRecordKey,
  RECORD_KEYS,
  type RecordKey,
} from "../../../../src/raft/storage/log/records/keys.js";
import { groupChecksum, sealRecord } from "../../../../src/raft/storage/log/records/record-codec.js";
import { encodeIndex } from "../../../../src/raft/storage/log/records/record-values.js";
import { StorageFault } from "../../../../src/raft/storage/storage-fault.js";
import { findLogFile, LogInspector } from "../../../../src/raft/storage/tools/inspect-log.js";
import { verifyLog } from "../../../../src/raft/storage/tools/verify-log.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { described, HandmadeFile, HEADER, NODE, node, PAGE_BYTES } from "../lmdb/handmade-file.js";
import { putRaw, recordOf, recordsIn } from "../stored-records.js";
import {
  contents,
  entriesOf,
  MEMBERS,
  numbered,
  openGroup,
  openGroups,
  singly,
  writeOf,
} from "../support.js";

const SNAPSHOT = newSnapshot(2n, 1n, newConfState({ voters: [1n, 2n, 3n] }));
const HARD_STATE = newHardState(3n, 1n, 6n);
const JUNK = Buffer.from("not a valid record");

let intact: Buffer | undefined;

/**
 * Groups 0, 7 and 8 hold entries 5 to 9 of term 2, committed up to 6. Groups 7 and 8 have entries 3 and 4 as leftovers. Group 9
 * was removed.
 */
async function writeIntactFile(): Promise<Buffer> {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  for (const groupId of [7n, 8n, 9n, 0n]) {
    const log = await openGroup(logs, groupId);
    await log.append({
      snapshot: SNAPSHOT,
      // The edits address single entries.
      entries: singly(entriesOf(3, 9, 2)),
      hardState: HARD_STATE,
      mustSync: true,
    });
    await log.compact(4n);
  }
  await logs.removeGroup(9n);
  await logs.close();
  return readFileSync(join(dir, "raft.mdb"));
}

type Edit = (file: string) => Promise<void>;

async function fileWith(...edits: readonly Edit[]): Promise<string> {
  intact ??= await writeIntactFile();
  const file = join(temporaryFolder(), "raft.mdb");
  writeFileSync(file, intact);
  for (const edit of edits) await edit(file);
  return file;
}

// These helpers delete the key if no value is given.
function record(key: string, value?: Buffer): Edit {
  return (file) => putRaw(file, undefined, Buffer.from(key), value);
}

function sealed(key: RecordKey, payload: Uint8Array): Edit {
  return record(key, sealRecord(key, payload));
}

function entry(index: bigint, value?: Buffer): Edit {
  return (file) => putRaw(file, "entries", entryKey(index), value);
}

function entryOfTerm(index: bigint, term: bigint): Edit {
  return entry(index, recordOf(newNormalEntry(term, index)));
}

function groupsEdit(key: Buffer, value?: Buffer): Edit {
  return (file) => putRaw(file, "groups", key, value);
}

function recordOfGroup(groupId: bigint, key: GroupRecordKey, value?: Buffer): Edit {
  return groupsEdit(groupRecordKey(groupId, key), value);
}

function entryOfSeven(index: bigint, value?: Buffer): Edit {
  return groupsEdit(groupEntryKey(Number(index) - 2, 7n, index), value);
}

async function inspect(file: string, group?: bigint): Promise<LogInspector> {
  const inspector = await LogInspector.open(file, { group, exclusive: true });
  onTestFinished(() => inspector.close());
  return inspector;
}

async function problemsOf(file: string, group?: bigint): Promise<string[]> {
  const { problems, problemCount } = await verifyLog(await inspect(file, group));
  expect(problemCount).toBe(problems.length);
  return problems.map(({ place, problem }) => `${place}: ${problem}`);
}

async function refusalsOf(file: string): Promise<string[]> {
  const found = await loadLogFile(file).then(
    ({ groups }) => [...groups],
    (error: unknown) => [["all", error] as const],
  );
  return found.flatMap(([scope, fault]) => {
    if (fault instanceof StorageFault) return [`${scope}: ${fault.code} at ${fault.key}`];
    return fault instanceof Error ? [`${scope}: ${fault}`] : [];
  });
}

const LOST = "missing or damaged although it belongs to the log";
const CHANGED = "the checksum does not match: the record was damaged after it was written";
const membersAsOf = (index: bigint) =>
  sealed(RECORD_KEYS.confState, toBinary(MembershipRecordSchema, { ...MEMBERS, index }));

test.each<[string, readonly Edit[], readonly string[], readonly string[]]>([
  ["no damage", [], [], []],
  [
    "damaged entries outside the logs",
    [entryOfSeven(4n, JUNK), groupsEdit(groupEntryKey(19, 9n, 7n), JUNK)],
    [],
    [],
  ],
  ["a damaged tombstone", [recordOfGroup(9n, GROUP_RECORD_KEYS.removed, JUNK)], [], []],
  ["a membership as of the last entry", [membersAsOf(9n)], [], []],
  [
    "a membership as of a later entry",
    [membersAsOf(10n)],
    [],
    ["/raft/conf_state: the membership is as of index 10, but the log ends at 9"],
  ],
  [
    "no identity",
    [record(RECORD_KEYS.identity)],
    ["all: inconsistent at /raft/identity"],
    ["/raft/identity: the record is missing"],
  ],
  ...[
    RECORD_KEYS.boundary,
    RECORD_KEYS.firstIndex,
    RECORD_KEYS.lastIndex,
    RECORD_KEYS.hardState,
    RECORD_KEYS.confState,
  ].map((key): [string, Edit[], string[], string[]] => [
    `no ${key}`,
    [record(key)],
    [`0: inconsistent at ${key}`],
    [`${key}: the record is missing`],
  ]),
  [
    "a damaged snapshot record",
    [record(RECORD_KEYS.snapshot, JUNK)],
    ["0: checksum at /raft/snapshot"],
    ["/raft/snapshot: the checksum does not match"],
  ],
  [
    "an intact record that cannot be decoded",
    [sealed(RECORD_KEYS.boundary, Buffer.of(1))],
    ["0: inconsistent at /raft/boundary"],
    ["/raft/boundary: the record cannot be decoded"],
  ],
  [
    "an intact record of a group that cannot be decoded",
    [
      recordOfGroup(
        7n,
        GROUP_RECORD_KEYS.state,
        sealRecord(GROUP_RECORD_KEYS.state, JUNK, groupChecksum(7n)),
      ),
    ],
    ["7: inconsistent at /group/7/raft/state"],
    ["/group/7/raft/state: the record cannot be decoded"],
  ],
  [
    "an unknown record",
    [record("/raft/later", JUNK)],
    ['0: inconsistent at "/raft/later"'],
    ['"/raft/later": the key is unknown to this program'],
  ],
  [
    "first and last indexes within the compacted range",
    [sealed(RECORD_KEYS.firstIndex, encodeIndex(4n)), sealed(RECORD_KEYS.lastIndex, encodeIndex(3n))],
    ["0: inconsistent at /raft/first_index"],
    [
      "/raft/first_index: the first index is 4, but the log is compacted up to 4",
      "/raft/last_index: the last index is 3, but the log is compacted up to 4",
      "/raft/hard_state: the commit index 6 is outside the log [5, 3]",
    ],
  ],
  ["no first entry", [entry(5n)], ["0: gap at /raft/entry/5"], [`/raft/entry/5: ${LOST}`]],
  [
    "two damaged entries followed by a missing one",
    [entry(6n, JUNK), entry(8n, JUNK), entry(9n)],
    ["0: checksum at /raft/entry/6"],
    [`/raft/entry/6: ${CHANGED}`, `/raft/entry/8: ${CHANGED}`, `/raft/entry/8 to 9: 2 entries are ${LOST}`],
  ],
  [
    "a term lower than that of the last compacted entry",
    [entryOfTerm(5n, 1n)],
    ["0: inconsistent at /raft/entry/5"],
    ["/raft/entry/5: its term 1 is lower than the term 2 before it"],
  ],
  [
    "an unknown key among the entries",
    [(file) => putRaw(file, "entries", Buffer.from("other"), JUNK)],
    ['all: inconsistent at "other"'],
    ['"other": the key is not that of an entry'],
  ],
  [
    "an unknown key in the groups database",
    [groupsEdit(Buffer.from("other"), JUNK)],
    ['all: inconsistent at "other"'],
    ['"other": the key is unknown to this program'],
  ],
  [
    "a missing entry and an unknown key in the groups database",
    [entry(5n), groupsEdit(Buffer.from("other"), JUNK)],
    ['all: inconsistent at "other"'],
    [`/raft/entry/5: ${LOST}`, '"other": the key is unknown to this program'],
  ],
  [
    "an unknown record of a group",
    [groupsEdit(groupRecordKey(7n, GROUP_RECORD_KEYS.state).fill("X", 15), JUNK)],
    ['7: inconsistent at "/group/7/raft/XXXXX"'],
    ['"/group/7/raft/XXXXX": the key is unknown to this program'],
  ],
  [
    "entries of a group that has no records",
    [groupsEdit(groupEntryKey(99, 5n, 2n), recordOf(newNormalEntry(1n, 2n), 5n))],
    ["5: inconsistent at /group/5/raft/state"],
    ["/group/5/raft/state: the record is missing"],
  ],
  [
    "damage in two groups",
    [entryOfSeven(8n), recordOfGroup(8n, GROUP_RECORD_KEYS.confState)],
    ["7: gap at /group/7/raft/entry/8", "8: inconsistent at /group/8/raft/conf_state"],
    [
      "/group/7/raft/entry/8: the entry is missing although it belongs to the log",
      "/group/8/raft/conf_state: the record is missing",
    ],
  ],
])("the node and the inspector handle a file with %s", async (_, edits, refusals, problems) => {
  const file = await fileWith(...edits);
  expect({ refusals: await refusalsOf(file), problems: await problemsOf(file) }).toEqual({
    refusals,
    problems,
  });
});

describe("a node", () => {
  test("serves the other groups when group 0 is rejected", async () => {
    const logs = await openGroups(dirname(await fileWith(entry(7n, JUNK))));
    expect(logs.groupIds).toEqual([0n, 7n, 8n]);
    await expect(openGroup(logs, 0n)).rejects.toMatchObject({ code: "checksum" });
    const log = await openGroup(logs, 7n);
    await log.append(writeOf(entriesOf(10, 11, 3)));
    expect(contents(log)).toEqual([...numbered(5, 9, 2), ...numbered(10, 11, 3)]);
  });

  test.each([
    ["nothing", [], { size: 10, dead: 11 }],
    ["a record", [recordOfGroup(7n, GROUP_RECORD_KEYS.state, JUNK)], { size: 12, dead: 9 }],
    ["an entry", [entryOfSeven(6n, JUNK)], { size: 12, dead: 9 }],
  ])("keeps all entries of a rejected group: %s is damaged", async (_, edits, counts) => {
    const { stored, dead } = (await loadLogFile(await fileWith(...edits))).shared;
    expect({ size: stored - dead, dead }).toEqual(counts);
  });

  test("does not mix up records that use overflow pages", async () => {
    const members = {
      ...MEMBERS,
      addresses: MEMBERS.addresses.map((each) => ({ ...each, address: "x".repeat(2_000) })),
    };
    const snapshot = { ...SNAPSHOT, data: new Uint8Array(5_000) };
    const edits = [
      [RECORD_KEYS.confState, toBinary(MembershipRecordSchema, members)] as const,
      [RECORD_KEYS.snapshot, toBinary(SnapshotSchema, snapshot)] as const,
    ].flatMap(([key, payload]) => [
      sealed(key, payload),
      recordOfGroup(7n, key, sealRecord(key, payload, groupChecksum(7n))),
    ]);
    const { groups } = await loadLogFile(await fileWith(...edits));
    for (const groupId of [0n, 7n])
      expect(groups.get(groupId)).toMatchObject({ membership: members, snapshot });
  });

  test("starts collecting on load if dead entries take enough space", async () => {
    const file = await fileWith(groupsEdit(groupEntryKey(99, 9n, 10n), Buffer.alloc(2 * 1024 ** 2)));
    expect((await loadLogFile(file)).shared.isCollecting).toBe(true);
  });

  test("deletes a crash's leftovers before and after the log, whatever they contain", async () => {
    const file = await fileWith(entryOfTerm(4n, 2n), entryOfTerm(10n, 1n), entryOfTerm(12n, 1n));
    expect(await verifyLog(await inspect(file))).toMatchObject({ problems: [], entries: 5, leftovers: 3 });
    await entry(3n, JUNK)(file);
    const logs = await openGroups(dirname(file));
    await (await openGroup(logs, 0n)).append(writeOf(entriesOf(10, 10, 2)));
    await logs.close();
    expect(await verifyLog(await inspect(file))).toMatchObject({ problems: [], entries: 6, leftovers: 0 });
    const keys = recordsIn(file).map(({ key }) => key);
    expect(keys, "the marker that warns older versions of other groups").toContainEqual(
      entryKey(GROUPS_MARK),
    );
  });
});

describe("the inspector", () => {
  test.each([0n, 7n])("refuses a newer format as a node does, not as damage: group %i", async (group) => {
    const file = await fileWith(sealed(RECORD_KEYS.format, encodeIndex(7n)), entry(6n, JUNK));
    expect(await refusalsOf(file)).toEqual(["all: version at /raft/format"]);
    await expect(inspect(file, group)).rejects.toMatchObject({ code: "version", key: RECORD_KEYS.format });
  });

  test("shows the requested group's records and lists all groups", async () => {
    const own = [RECORD_KEYS.snapshot, RECORD_KEYS.confState, RECORD_KEYS.hardState].map((key) =>
      record(key),
    );
    const file = await fileWith(...own);
    const { records, groups, groupId } = await inspect(file, 7n);
    expect({ groupId, ...groups }).toEqual({
      groupId: 7n,
      groupIds: [7n, 8n],
      removed: [9n],
      isComplete: true,
    });
    expect(records).toEqual({
      formatVersion: 4n,
      identity: { clusterId: "test-cluster", nodeId: 1n },
      boundary: { index: 4n, term: 2n },
      firstIndex: 5n,
      lastIndex: 9n,
      hardState: HARD_STATE,
      membership: { ...MEMBERS, index: 2n },
      snapshot: SNAPSHOT,
    });
    expect((await inspect(await fileWith())).records).toEqual(records);
  });

  test.each([
    { group: 0n, leftovers: 0, otherGroups: 2 },
    { group: 7n, leftovers: 2, otherGroups: 0 },
  ])("verifies the other groups only when inspecting group 0: group $group", async ({ group, ...counts }) => {
    const report = await verifyLog(await inspect(await fileWith(), group));
    expect(report).toMatchObject({ problems: [], entries: 5, committed: 2, uncommitted: 3, ...counts });
  });

  test.each<[readonly string[], readonly Edit[]]>([
    [
      [`/group/7/raft/entry/7: ${CHANGED}`],
      [entryOfSeven(7n, JUNK), recordOfGroup(8n, GROUP_RECORD_KEYS.state)],
    ],
    [["/group/7/raft/conf_state: the record is missing"], [recordOfGroup(7n, GROUP_RECORD_KEYS.confState)]],
    [["/raft/identity: the checksum does not match"], [record(RECORD_KEYS.identity, JUNK)]],
    [['"other": the key is unknown to this program'], [groupsEdit(Buffer.from("other"), JUNK)]],
    [
      ["/group/7/raft/entry/7: its term 2 is lower than the term 3 before it"],
      [entryOfSeven(6n, recordOf(newNormalEntry(3n, 6n), 7n))],
    ],
    [
      ["/group/8/raft/entry/10: the key is damaged: the entry is of group 7"],
      [groupsEdit(groupEntryKey(99, 8n, 10n), recordOf(newNormalEntry(2n, 10n), 7n))],
    ],
  ])("reports for group 7: %j", async (problems, edits) => {
    expect(await problemsOf(await fileWith(...edits), 7n)).toEqual(problems);
  });

  test.each([
    { key: RECORD_KEYS.snapshot, standings: "leftover committed committed uncommitted" },
    { key: RECORD_KEYS.hardState, standings: "leftover unknown unknown unknown" },
    { key: RECORD_KEYS.boundary, standings: "unknown unknown unknown unknown" },
    { key: RECORD_KEYS.lastIndex, standings: "unknown unknown unknown unknown" },
  ])("reports only the standings that can be known without $key", async ({ key, standings }) => {
    const inspector = await inspect(await fileWith(entryOfTerm(4n, 2n), record(key)));
    const shown = [...inspector.items({ to: 7n })].map((item) =>
      item.kind === "entry" ? item.standing : item.place,
    );
    expect(shown.join(" ")).toBe(standings);
  });

  test.each([
    { lost: "record", edit: entryOfSeven(7n, JUNK), lastIndex: 9n, hardState: HARD_STATE },
    { lost: "key", edit: groupsEdit(Buffer.from("other"), JUNK), lastIndex: undefined, hardState: undefined },
  ])(
    "knows a group's last index unless a key is lost: an entry without its $lost",
    async ({ edit, lastIndex, hardState }) => {
      const { records } = await inspect(await fileWith(edit), 7n);
      expect(records).toMatchObject({ firstIndex: 5n, lastIndex, hardState });
    },
  );

  test("distinguishes a removed group from an unknown one, even with damaged keys", async () => {
    const [whole, unclear] = [await fileWith(), await fileWith(groupsEdit(Buffer.from("h"), JUNK))];
    for (const file of [whole, unclear]) {
      await expect(inspect(file, 9n)).rejects.toMatchObject({
        code: "removed",
        problem: "group 9 was removed",
      });
    }
    await expect(inspect(whole, 5n)).rejects.toMatchObject({
      code: "inconsistent",
      problem: "there is no group 5",
    });
    expect((await inspect(unclear, 5n)).problems).toContainEqual({
      place: "/group/5/raft/state",
      problem: "the record is missing",
    });
  });

  test("reports damaged databases and pages", async () => {
    const drawn = new HandmadeFile();
    const path = join(temporaryFolder(), "raft.mdb");
    const shown = async (): Promise<string[]> => {
      writeFileSync(path, drawn.bytes);
      return (await problemsOf(path)).filter((problem) => !problem.endsWith("the record is missing"));
    };
    const unknown = [
      '"letters\\u0000": there should be no such database',
      "the database entries: it is missing",
    ];
    expect(await shown()).toEqual(expect.arrayContaining(unknown));
    drawn.leaf(3, node("entries\0", described({ depth: 1, root: 7 }), NODE.tree), node("lost", "", 4));
    drawn.leaf(7, node("a", described({}), NODE.tree));
    drawn.set(2, HEADER.number, 7);
    expect(await shown()).toEqual([
      "page 3: a node is of no known kind (flags 4)",
      "page 2: it is marked as page 7",
      '"a": a tree was found where an entry was expected',
    ]);
  });

  test("reports a truncated file, and a group missing from it as corrupt", async () => {
    const path = join(temporaryFolder(), "raft.mdb");
    writeFileSync(path, new HandmadeFile().bytes.subarray(0, 3 * PAGE_BYTES));
    expect(await problemsOf(path)).toContain(
      "the file: the file is too short (1536 bytes): page 3 is beyond its end",
    );
    await expect(inspect(path, 7n)).rejects.toMatchObject({ code: "corrupt", key: "group 7" });
  });

  test("prefers log/raft.mdb, but only if that is a file", async () => {
    const file = await fileWith();
    const inner = join(dirname(file), "log", "raft.mdb");
    mkdirSync(inner, { recursive: true });
    expect(findLogFile(dirname(file))).toBe(file);
    renameSync(inner, `${inner}-folder`);
    writeFileSync(inner, "");
    expect(findLogFile(dirname(file))).toBe(inner);
  });
});
