// Formatting of a log as text and as JSON, including its damaged parts.

import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { describe, expect, onTestFinished, test } from "vitest";
import {
  formatHeader,
  headerToJson,
  itemToJson,
  itemToRow,
  reportToJson,
  reportToText,
} from "../../../src/cli/log/format.js";
import { SnapshotSchema } from "../../../src/gen/eraftpb_pb.js";
import { MembershipRecordSchema } from "../../../src/gen/records/raft_pb.js";
import { newHardState, newNormalEntry } from "../../../src/raft/core/messages.js";
import { LogInspector } from "../../../src/raft/storage/tools/inspect-log.js";
import type { LogItem, LogProblem, LogRecords } from "../../../src/raft/storage/tools/log-items.js";
import { type LogReport, verifyLog } from "../../../src/raft/storage/tools/verify-log.js";
import { openLog } from "../../raft/storage/support.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

/** All numbers differ, so that a mix-up shows. */
const SOUND: LogRecords = {
  formatVersion: 1n,
  identity: { nodeId: 2n, clusterId: "c" },
  boundary: { index: 30n, term: 6n },
  firstIndex: 31n,
  lastIndex: 40n,
  hardState: newHardState(7n, 3n, 35n),
  membership: create(MembershipRecordSchema, {
    index: 25n,
    confState: { voters: [2n], learners: [4n] },
    addresses: [{ id: 2n, address: "h:2" }],
  }),
  snapshot: create(SnapshotSchema, { metadata: { index: 20n, term: 5n } }),
};
const DAMAGED: LogRecords = {
  formatVersion: undefined,
  identity: undefined,
  boundary: undefined,
  firstIndex: undefined,
  lastIndex: undefined,
  hardState: undefined,
  membership: undefined,
  snapshot: undefined,
};
const TORN: LogProblem = { place: "page 9", problem: "it is torn" };

/** Returns an inspector for an unused log with the given records. */
async function inspectorOf(records: LogRecords, problems: readonly LogProblem[] = []): Promise<LogInspector> {
  const folder = temporaryFolder();
  await (await openLog(join(folder, "log"))).close();
  const inspector = await LogInspector.open(folder);
  onTestFinished(() => inspector.close());
  return Object.defineProperties(inspector, { records: { value: records }, problems: { value: problems } });
}

describe("the log header", () => {
  test("shows all of the log's metadata", async () => {
    const inspector = await inspectorOf(SOUND);
    const { path: file, fileBytes } = inspector;
    expect(formatHeader(inspector)).toEqual([
      `file        ${file}, ${fileBytes} bytes, not in use`,
      "identity    node 2 of cluster c, format version 1",
      "boundary    index 30, term 6: earlier entries are in the state",
      "last index  40",
      "hard state  term 7, vote 3, commit 35",
      "snapshot    index 20, term 5: the log was replaced by it",
      "members     as of index 25: 2 h:2 voter",
      "            4 (address unknown) learner",
      "",
    ]);
    const members = [
      { id: "2", address: "h:2", role: "voter" },
      { id: "4", address: null, role: "learner" },
    ];
    expect(JSON.parse(headerToJson(inspector))).toEqual({
      kind: "log",
      file,
      fileBytes,
      inUseBy: null,
      clusterId: "c",
      nodeId: "2",
      formatVersion: "1",
      batchToRestore: null,
      group: "0",
      otherGroups: [],
      boundary: { index: "30", term: "6" },
      firstIndex: "31",
      lastIndex: "40",
      hardState: { term: "7", vote: "3", commit: "35" },
      snapshot: { index: "20", term: "5" },
      membership: { index: "25", members },
      problems: [],
    });
    Object.assign(inspector, { holderPid: 77 });
    expect(JSON.parse(headerToJson(inspector))).toMatchObject({ inUseBy: 77 });
  });

  test("shows damaged fields as unknown, and as null in JSON", async () => {
    const inspector = await inspectorOf(DAMAGED, [TORN]);
    expect(formatHeader(inspector).slice(1)).toEqual([
      "identity    unknown (damaged), format version unknown (damaged)",
      "boundary    unknown (damaged)",
      "last index  unknown (damaged)",
      "hard state  unknown (damaged)",
      "snapshot    the log was never replaced by a snapshot",
      "members     unknown (damaged)",
      "DAMAGED     page 9: it is torn",
      "",
    ]);
    expect(JSON.parse(headerToJson(inspector))).toMatchObject({
      clusterId: null,
      nodeId: null,
      formatVersion: null,
      boundary: null,
      firstIndex: null,
      lastIndex: null,
      hardState: null,
      snapshot: null,
      membership: null,
      problems: [TORN],
    });
  });

  test("shows an empty membership, and lists at most twenty groups", async () => {
    const inspector = await inspectorOf({ ...SOUND, membership: create(MembershipRecordSchema) });
    expect(formatHeader(inspector)).toContain("members     none: the node waits to be added");
    for (const [count, end] of [
      [20, / 19, 20$/],
      [22, / 19, 20 and 2 more$/],
    ] as const) {
      Object.assign(inspector.groups, { groupIds: Array.from({ length: count }, (_, at) => BigInt(at + 1)) });
      expect(formatHeader(inspector)[2]).toMatch(end);
    }
  });
});

test.each([
  ["committed", ""],
  ["uncommitted", "  [uncommitted]"],
  ["leftover", "  [leftover]"],
  ["unknown", "  [unknown]"],
] as const)("marks an entry with its standing unless it is committed: %s", (standing, mark) => {
  const item: LogItem = { kind: "entry", entry: newNormalEntry(3n, 9n), recordBytes: 21, standing };
  expect(itemToRow(item)).toBe(`         9  term 3      normal        21 B  empty${mark}`);
  expect(JSON.parse(itemToJson(item))).toEqual({
    kind: "entry",
    index: "9",
    term: "3",
    type: "normal",
    recordBytes: 21,
    dataBytes: 0,
    standing,
    summary: "empty",
  });
});

test("reports a damaged entry in JSON", () => {
  expect(JSON.parse(itemToJson({ kind: "damage", ...TORN }))).toEqual({ kind: "damage", ...TORN });
});

describe("the log report", () => {
  const REPORT: LogReport = {
    pages: undefined,
    problems: [],
    problemCount: 0,
    otherGroups: 0,
    entries: 10,
    committed: 6,
    uncommitted: 4,
    leftovers: 3,
    byType: { normal: 7, empty: 2, membership: 1 },
    recordBytes: { total: 506, smallest: 20, largest: 90 },
    terms: [{ term: 8n, from: 31n, to: 40n }],
  };

  test("shows each statistic in its place", async () => {
    const inspector = await inspectorOf(SOUND);
    const { pages: real } = await verifyLog(inspector);
    const report = { ...REPORT, pages: real && { ...real, usedPages: 11, freePages: 12, pageBytes: 13 } };
    expect(reportToText(inspector, report, "stats")).toEqual([
      ...formatHeader(inspector),
      "entries     10: 6 committed, 4 after the commit index on disk; 3 obsolete records await deletion",
      "types       7 commands, 2 empty, 1 membership changes",
      "bytes       506 in records: smallest 20, average 51, largest 90",
      "pages       11 used, 12 free, 13 bytes each",
      "term        8: entries 31 to 40",
      "valid: 10 entries, all pages and checksums are correct",
    ]);
    const empty = { ...REPORT, entries: 0, recordBytes: { total: 0, smallest: 0, largest: 0 } };
    expect(reportToText(inspector, empty, "stats")).toContainEqual(expect.stringContaining("average 0,"));
  });

  test("counts unlisted problems and reports the log as not sound", async () => {
    const inspector = await inspectorOf(SOUND);
    const report = { ...REPORT, problems: [TORN], problemCount: 2 };
    const problems = [`2 problems in ${inspector.path}`, "  page 9: it is torn", "  and 1 more"];
    expect(reportToText(inspector, report, "verify")).toEqual([
      ...problems,
      expect.stringMatching(/^what to do/),
    ]);
    expect(reportToText(inspector, report, "stats").slice(-3)).toEqual(problems);
    expect(JSON.parse(reportToJson(inspector, report))).toMatchObject({
      sound: false,
      problemCount: 2,
      problems: [TORN],
      pages: null,
      nodeId: "2",
      entries: 10,
    });
  });
});
