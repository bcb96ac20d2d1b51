// `raft-node log dump|verify|stats` on real logs: of a stopped node, in use, and damaged. Key-value commands and
// membership changes are decoded.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import { entryTypeName, summarizePayload } from "../../../src/cli/log/payload.js";
import { OutputClosed } from "../../../src/cli/output.js";
import { runProgram } from "../../../src/cli/program.js";
import {
  ConfChangeSchema,
  ConfChangeType,
  ConfChangeV2Schema,
  EntrySchema,
  EntryType,
} from "../../../src/gen/eraftpb_pb.js";
import { MembershipContextSchema, MembershipRecordSchema } from "../../../src/gen/records/raft_pb.js";
import { KvCommandSchema } from "../../../src/gen/records/store_pb.js";
import { newNormalEntry } from "../../../src/raft/core/messages.js";
import { membersOf } from "../../../src/raft/storage/tools/member-roles.js";
import { encodeDelete, encodeSet } from "../../../src/store/kv/commands/kv-command.js";
import { damaged } from "../../raft/storage/stored-records.js";
import { MEMBERS, openGroup, openGroups, openLog, writeOf } from "../../raft/storage/support.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { runInProcess } from "../recorded-output.js";

const change = create(ConfChangeV2Schema, {
  changes: [{ type: ConfChangeType.AddLearnerNode, nodeId: 4n }],
  context: toBinary(
    MembershipContextSchema,
    create(MembershipContextSchema, { addresses: [{ id: 4n, address: "node-4:4001" }] }),
  ),
});
const ENTRIES = [
  newNormalEntry(1n, 2n),
  newNormalEntry(1n, 3n, encodeSet("city", Buffer.from("Zürich"))),
  { ...newNormalEntry(1n, 4n, toBinary(ConfChangeV2Schema, change)), entryType: EntryType.EntryConfChangeV2 },
  newNormalEntry(2n, 5n, encodeDelete("city")),
];

/** Corrupts the text in the folder's log file. */
function damage(folder: string, text: string): void {
  const file = join(folder, "log", "raft.mdb");
  writeFileSync(file, damaged(readFileSync(file), Buffer.from(text)));
}

/** Returns the data folder of a stopped node with entries 2 to 5. The last one is uncommitted. */
async function stoppedNode(): Promise<string> {
  const folder = temporaryFolder();
  const log = await openLog(join(folder, "log"), { bootstrap: MEMBERS });
  await log.append(writeOf(ENTRIES, 4, 2));
  await log.close();
  return folder;
}

describe("log dump", () => {
  test("prints the header, then one decoded entry per line, marking uncommitted ones", async () => {
    const { status, lines } = await runInProcess("log", "dump", await stoppedNode());
    expect(status).toBe(0);
    const text = lines.join("\n");
    expect(text).toMatch(/^identity +node 1 of cluster test-cluster, format version 3$/m);
    expect(text).toMatch(/^boundary +index 1, term 1/m);
    expect(text).toMatch(/^hard state +term 2, vote none, commit 4$/m);
    expect(text).toMatch(/as of index 1: 1 node-1:4001 voter$/m);
    expect(text).toMatch(/^ +3 node-3:4001 voter$/m);
    expect(lines.slice(-5)).toEqual([
      expect.stringMatching(/^ +2 +term 1 +normal +\d+ B +empty$/),
      expect.stringMatching(/^ +3 +term 1 +normal +\d+ B +set "city" "Zürich"$/),
      expect.stringMatching(/^ +4 +term 1 +change2 +\d+ B +add learner 4 at node-4:4001$/),
      expect.stringMatching(/^ +5 +term 2 +normal +\d+ B +delete "city" +\[uncommitted\]$/),
      "4 entries, 0 damaged",
    ]);
  });

  test("respects backpressure from its output and exits when it is closed", async () => {
    const folder = await stoppedNode();
    const log = await openLog(join(folder, "log"));
    const more = Array.from({ length: 2_000 }, (_, at) => newNormalEntry(2n, BigInt(6 + at)));
    await log.append(writeOf(more, 4, 2));
    await log.close();
    let lines = 0;
    const status = await runProgram(["log", "dump", folder], {
      line: () => {
        lines += 1;
      },
      bytes: () => {},
      note: () => {},
      drained: () => Promise.reject(new OutputClosed()),
    });
    expect(status).toBe(0);
    expect(lines).toBeLessThan(1_000);
  });

  test("honours --from, --to and --limit", async () => {
    const folder = await stoppedNode();
    const range = await runInProcess("log", "dump", folder, "--from", "3", "--to", "4", "--json");
    expect(range.lines.map((line): unknown => JSON.parse(line))).toEqual([
      expect.objectContaining({ kind: "log", nodeId: "1", lastIndex: "5", problems: [] }),
      expect.objectContaining({ kind: "entry", index: "3", type: "normal", standing: "committed" }),
      expect.objectContaining({ kind: "entry", index: "4", summary: "add learner 4 at node-4:4001" }),
      { kind: "end", entries: 2, damaged: 0 },
    ]);
    const limited = await runInProcess("log", "dump", folder, "--limit", "1");
    expect(limited.lines.at(-1)).toBe("1 entries, 0 damaged");
    const both = await runInProcess("log", "dump", folder, "--from", "4", "--limit", "1");
    expect(both.lines.slice(-2)).toEqual([expect.stringMatching(/^ +4 /), "1 entries, 0 damaged"]);
  });

  test("reads a log that is in use and names the process", async () => {
    const folder = await stoppedNode();
    const log = await openLog(join(folder, "log"));
    await log.append(writeOf([newNormalEntry(2n, 6n, encodeSet("late", Buffer.from("yes")))], 6, 2));
    const { status, lines } = await runInProcess("log", "dump", folder);
    expect(status).toBe(0);
    expect(lines[0]).toContain(`in use by process ${process.pid}`);
    expect(lines.at(-2)).toContain('set "late" "yes"');
  });

  test("lists damaged records, continues, and exits with 1", async () => {
    const folder = await stoppedNode();
    damage(folder, "Zürich");
    const { status, lines } = await runInProcess("log", "dump", folder);
    expect(status).toBe(1);
    expect(lines.slice(-4)).toEqual([
      expect.stringMatching(/^DAMAGED +\/raft\/entry\/2 to 3: the checksum does not match/),
      expect.stringMatching(/^ +4 /),
      expect.stringMatching(/^ +5 /),
      "2 entries, 1 damaged",
    ]);
    expect(await runInProcess("log", "dump", folder, "--from", "4")).toMatchObject({ status: 0 });
    const both = await runInProcess("log", "dump", folder, "--limit", "2");
    expect([both.status, both.lines.at(-1)]).toEqual([1, "1 entries, 1 damaged"]);
    const verified = await runInProcess("log", "verify", folder);
    expect(verified.status).toBe(1);
    expect(verified.lines.join("\n")).toMatch(
      /^1 problem in .*raft.mdb\n +\/raft\/entry\/2 to 3: .*\nwhat to do: /,
    );
    expect((await runInProcess("log", "stats", folder)).status).toBe(0);
  });

  test("also counts damaged metadata", async () => {
    const folder = await stoppedNode();
    damage(folder, "node-3:4001");
    const { status, lines } = await runInProcess("log", "dump", folder);
    expect([status, lines.at(-1)]).toEqual([1, "4 entries, 1 damaged"]);
    expect(lines).toContainEqual(expect.stringMatching(/^DAMAGED +\/raft\/conf_state: /));
    const asJson = await runInProcess("log", "dump", folder, "--json");
    expect(JSON.parse(asJson.lines.at(-1) ?? "")).toEqual({ kind: "end", entries: 4, damaged: 1 });
  });
});

describe("log verify and log stats", () => {
  test("report a valid log and its contents", async () => {
    const folder = await stoppedNode();
    const verified = await runInProcess("log", "verify", folder);
    expect(verified).toMatchObject({ status: 0, lines: [expect.stringMatching(/^valid: 4 entries/)] });
    const stats = (await runInProcess("log", "stats", folder)).lines.join("\n");
    expect(stats).toMatch(/^types +2 commands, 1 empty, 1 membership changes$/m);
    expect(stats).toMatch(/^entries +4: 3 committed, 1 after the commit index on disk; 0 obsolete/m);
    expect(stats).toMatch(/^term +2: entries 5 to 5$/m);
    const asJson = await runInProcess("log", "stats", folder, "--json");
    expect(JSON.parse(asJson.lines[0] ?? "")).toMatchObject({
      sound: true,
      entries: 4,
      uncommitted: 1,
      byType: { normal: 2, empty: 1, membership: 1 },
      inUseBy: null,
    });
  });

  test("fail with a hint for a folder without a log", async () => {
    const folder = temporaryFolder();
    const { status, notes } = await runInProcess("log", "verify", folder);
    expect([status, notes]).toEqual([1, expect.stringMatching(/no log here.*--data/)]);
    expect((await runInProcess("log", "dump")).status).toBe(2);
    expect((await runInProcess("log", "dump", folder, "--from", "x")).notes).toMatch(/--from.*integer/);
  });
});

describe("logs of a multi-group process", () => {
  async function stoppedHost(groupIds = [0n, 7n, 8n]): Promise<string> {
    const folder = temporaryFolder();
    const logs = await openGroups(join(folder, "log"));
    for (const groupId of groupIds) {
      const log = await openGroup(logs, groupId);
      const term = groupId + 1n;
      await log.append(writeOf([newNormalEntry(term, 2n, encodeSet(`in ${groupId}`, Buffer.from("x")))], 1));
      await log.append(writeOf([newNormalEntry(term, 3n)], 2, Number(term)));
    }
    await logs.close();
    return folder;
  }

  test("--group selects one group's log", async () => {
    const folder = await stoppedHost();
    const { status, lines } = await runInProcess("log", "dump", folder, "--group", "7");
    expect(status).toBe(0);
    expect(lines).toContain("group       7; besides group 0 the file holds 7, 8");
    expect(lines).toContain("hard state  term 8, vote none, commit 2");
    expect(lines.slice(-3)).toEqual([
      expect.stringMatching(/^ +2 +term 8 .* set "in 7" "x"$/),
      expect.stringMatching(/^ +3 +term 8 .* empty +\[uncommitted\]$/),
      "2 entries, 0 damaged",
    ]);
    const stats = await runInProcess("log", "stats", folder, "--group", "8", "--json");
    expect(JSON.parse(stats.lines[0] ?? "")).toMatchObject({
      group: "8",
      otherGroups: ["7", "8"],
      entries: 2,
      sound: true,
    });
    const none = await runInProcess("log", "dump", folder, "--group", "9");
    expect([none.status, none.notes]).toEqual([
      1,
      expect.stringMatching(/no group 9; it has group 0, and 7, 8/),
    ]);
  });

  test("stats and dump name the groups to select if there is no group 0", async () => {
    const folder = await stoppedHost([7n, 8n]);
    const shown = async (command: string) => (await runInProcess("log", command, folder)).lines.slice(2);
    const groups = "groups      7, 8: select one with --group to see its log";
    expect(await shown("dump")).toEqual([groups]);
    expect(await shown("stats")).toEqual([
      groups,
      expect.stringMatching(/^valid: the entries of 2 groups, /),
    ]);
  });

  test("verify checks all groups and names a damaged one", async () => {
    const folder = await stoppedHost();
    const verified = await runInProcess("log", "verify", folder);
    expect(verified.lines).toEqual([
      expect.stringMatching(/^valid: 2 entries, and those of 2 other groups, /),
    ]);
    damage(folder, "in 8");
    const damaged = await runInProcess("log", "verify", folder);
    expect(damaged.status).toBe(1);
    expect(damaged.lines[1]).toMatch(/^ +\/group\/8\/raft\/entry\/2: the checksum does not match/);
    expect((await runInProcess("log", "verify", folder, "--group", "7")).status).toBe(0);
    expect((await runInProcess("log", "verify", folder, "--group", "8")).lines[1]).toBe(damaged.lines[1]);
  });
});

describe("entry summaries", () => {
  test.each([
    [
      "truncates a long value and shows its size",
      encodeSet("k", Buffer.alloc(100, "a")),
      /^set "k" "a{48}" … 100 bytes$/,
    ],
    ["shows binary values in hex", encodeSet("k", Buffer.from([0xff, 0])), /^set "k" 0xff00$/],
    [
      "truncates at a character boundary",
      encodeSet("k", Buffer.from("é".repeat(40).replace("é", "e"))),
      /^set "k" "eé{23}" … 79 bytes$/,
    ],
    ["does not truncate a value that just fits", encodeSet("k", Buffer.alloc(48, "a")), /^set "k" "a{48}"$/],
    ["treats a value that ends mid-character as binary", encodeSet("k", Buffer.of(0x61, 0xc3)), / 0x61c3$/],
    [
      "truncates long binary values too",
      encodeSet("k", Buffer.alloc(49, 0xff)),
      /^set "k" 0x(ff){48} … 49 bytes$/,
    ],
    ["escapes newlines in keys and values", encodeSet("a\nb", Buffer.from("c\nd")), /^set "a\\nb" "c\\nd"$/],
    [
      "shows a command in protobuf that is not the store's as bytes",
      Buffer.of(0xf8, 0x07, 1),
      /^command 0xf80701$/,
    ],
    [
      "shows only the first bytes of a long command of a user's machine",
      Buffer.alloc(99, 0xff),
      /^command 0x(ff){48} … 99 bytes$/,
    ],
    ["shows a user's command as text", Buffer.from("broker-1"), /^command "broker-1"$/],
  ])("%s", (_, data, shown) => {
    expect(summarizePayload(newNormalEntry(1n, 1n, new Uint8Array(data)))).toMatch(shown);
  });

  type KvCommand = NonNullable<MessageInitShape<typeof KvCommandSchema>["command"]>;
  const interval = { case: "interval", value: { start: "a", end: "b" } } as const;
  const steps = { compare: [{}], success: [{}, {}], failure: [{}, {}, {}] };
  test.each<[KvCommand, string]>([
    [{ case: "set", value: { key: "k", value: Buffer.from("v"), leaseId: 7n } }, 'set "k" "v" under lease 7'],
    [{ case: "deleteRange", value: { range: { range: { case: "key", value: "k" } } } }, 'delete "k"'],
    [
      { case: "deleteRange", value: { range: { range: { case: "prefix", value: "k" } } } },
      'delete all with prefix "k"',
    ],
    [{ case: "deleteRange", value: { range: { range: interval } } }, 'delete all from "a" to "b"'],
    [{ case: "delete", value: { key: "a\nb" } }, 'delete "a\\nb"'],
    [{ case: "deleteRange", value: {} }, 'delete all with prefix ""'],
    [{ case: "allowFormat", value: 3 }, "allow commands of format 3"],
    [{ case: "compact", value: 7n }, "compact up to revision 7"],
    [{ case: "txn", value: steps }, "txn 1 comparisons, 2 success and 3 failure operations"],
    [{ case: "etcdTxn", value: steps }, "etcd txn 1 comparisons, 2 success and 3 failure operations"],
    [{ case: "grantLease", value: { ttlMs: 5n } }, "grant lease for 5 ms"],
    [{ case: "grantLease", value: { ttlMs: 5n, leaseId: 7n } }, "grant lease 7 for 5 ms"],
    [{ case: "revokeLease", value: { leaseId: 7n } }, "revoke lease 7"],
    [{ case: "revokeLease", value: { leaseId: 7n, expiredInTerm: 3n } }, "revoke lease 7: expired"],
    [
      { case: "auth", value: { change: { case: "userDelete", value: { name: "ann" } } } },
      "users: userDelete",
    ],
    [{ case: "auth", value: {} }, "users: unknown command"],
  ])("describes the store command %o", (command, printed) => {
    const data = toBinary(KvCommandSchema, create(KvCommandSchema, { command }));
    expect(summarizePayload(newNormalEntry(1n, 1n, data))).toBe(printed);
  });

  test("describes membership changes and member roles", () => {
    const { AddNode, RemoveNode } = ConfChangeType;
    const printed = (...changes: { type: ConfChangeType; nodeId: bigint }[]) => {
      const data = toBinary(ConfChangeV2Schema, create(ConfChangeV2Schema, { changes }));
      return summarizePayload({
        ...newNormalEntry(1n, 1n, data),
        entryType: EntryType.EntryConfChangeV2,
      });
    };
    expect(printed({ type: AddNode, nodeId: 4n }, { type: RemoveNode, nodeId: 3n })).toBe(
      "add voter 4, remove 3",
    );
    expect(printed()).toBe("leave the joint configuration");
    const record = create(MembershipRecordSchema, {
      confState: { voters: [1n, 4n], votersOutgoing: [1n, 2n], learners: [5n], learnersNext: [2n] },
      addresses: [{ id: 1n, address: "h:1" }],
    });
    expect(membersOf(record).map(({ id, address, role }) => `${id} ${address} ${role}`)).toEqual([
      "1 h:1 voter, outgoing voter",
      "4 null voter",
      "2 null outgoing voter, becomes learner",
      "5 null learner",
    ]);
  });

  test("describes legacy changes, per-member addresses and undecodable contexts", () => {
    const printed = (entryType: EntryType, data: Uint8Array) =>
      `${entryTypeName(entryType)}: ${summarizePayload({ ...newNormalEntry(1n, 1n, data), entryType })}`;
    const [older, newer] = [EntryType.EntryConfChange, EntryType.EntryConfChangeV2];
    const removal = create(ConfChangeSchema, { changeType: ConfChangeType.RemoveNode, nodeId: 3n });
    expect(printed(older, toBinary(ConfChangeSchema, removal))).toBe("change: remove 3");
    const { changes } = create(ConfChangeV2Schema, { changes: [{ nodeId: 5n }, ...change.changes] });
    const withContext = (context: Uint8Array) =>
      toBinary(ConfChangeV2Schema, { ...change, changes, context });
    expect(printed(newer, withContext(change.context))).toBe(
      "change2: add voter 5, add learner 4 at node-4:4001",
    );
    expect(printed(newer, withContext(Uint8Array.of(0xff)))).toBe("change2: add voter 5, add learner 4");
    expect(printed(newer, Uint8Array.of(0xff))).toBe("change2: not decodable, 1 bytes: ff");
  });

  test("tolerates an unknown entry type", () => {
    // Open enums let any number through the decoder: type 9, term 1, index 1.
    const entry = fromBinary(EntrySchema, Uint8Array.of(8, 9, 16, 1, 24, 1));
    expect(summarizePayload(entry)).toBe("unknown type 9, 0 bytes");
    expect(entryTypeName(entry.entryType)).toBe("9");
  });
});
