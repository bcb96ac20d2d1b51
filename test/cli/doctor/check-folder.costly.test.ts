// Tests the report of `doctor` for inconsistent data folders, with which a node would not start or would soon fail.

import {
  constants,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import fileSystem from "node:fs/promises";
import { join, relative } from "node:path";
import { create } from "@bufbuild/protobuf";
import { afterAll, describe, expect, onTestFinished, test } from "vitest";
import { restoreBackup } from "../../../src/admin/backup/backups.js";
import { recoverNode } from "../../../src/admin/recovery/recover-node.js";
import { checkFolder } from "../../../src/cli/doctor/check-folder.js";
import { SnapshotMetadataSchema } from "../../../src/gen/eraftpb_pb.js";
import { MembershipRecordSchema } from "../../../src/gen/records/raft_pb.js";
import { newConfState, newNormalEntry } from "../../../src/raft/core/messages.js";
import type { StateOwner } from "../../../src/raft/runtime/ports/machine-hooks.js";
import { FolderLock } from "../../../src/raft/storage/folder-lock.js";
import { RECORD_KEYS } from "../../../src/raft/storage/log/records/keys.js";
import { sealRecord } from "../../../src/raft/storage/log/records/record-codec.js";
import { encodeIndex } from "../../../src/raft/storage/log/records/record-values.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import { StorageFault } from "../../../src/raft/storage/storage-fault.js";
import { LogInspector } from "../../../src/raft/storage/tools/inspect-log.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { INDEX, newBackup, restoreOptions } from "../../admin/backup/backup-files.js";
import { putRaw } from "../../raft/storage/stored-records.js";
import { entriesOf, MEMBERS, openGroup, openGroups, openLog, writeOf } from "../../raft/storage/support.js";
import { allowCommand, applyAll, inChunks, setCommand, snapshotBytes } from "../../store/kv/support.js";
import { addDesktopFiles } from "../../support/desktop-files.js";
import { openFiles } from "../../support/open-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { replace, systemError } from "../surroundings.js";

/** The first index after the snapshot. */
const NEXT = Number(INDEX) + 1;
const quiet = () => {};
/** The backup is restored only once, because copying is faster. */
const original = temporaryFolder(afterAll);

/** Returns a node's folder whose log starts after its snapshot and whose state includes that snapshot. */
async function restoredNode(): Promise<string> {
  if (readdirSync(original).length === 0) {
    await restoreBackup((await newBackup()).file, restoreOptions(original));
  }
  const data = join(temporaryFolder(), "node");
  cpSync(original, data, { recursive: true });
  return data;
}

/** Replaces the state with one that has a single key and is applied up to `index`, or with an empty one for 0. */
async function replaceState(data: string, index: bigint): Promise<void> {
  const dir = join(data, "kv");
  rmSync(dir, { recursive: true });
  const machine = await KvStateMachine.open({ dir });
  if (index > 0n) await applyAll(machine, [allowCommand(index - 1n), setCommand(index, "k", "v")]);
  await machine.close();
}

/** Writes the state once more, as a node of this cluster and group does. */
async function ownState(data: string, owner: StateOwner): Promise<void> {
  const machine = await KvStateMachine.open({ dir: join(data, "kv") });
  machine.setStateOwner(owner);
  await machine.restore(INDEX, inChunks(await snapshotBytes(machine), 4_096));
  await machine.close();
}

const removeSnapshots = (data: string) => rmSync(join(data, "snapshots"), { recursive: true });

/** Adds a snapshot with the given file name. */
async function addSnapshot(data: string, index: bigint, name: string): Promise<void> {
  const dir = temporaryFolder();
  const metadata = create(SnapshotMetadataSchema, { index, term: 1n });
  const snapshots = await SnapshotFiles.open(dir);
  await snapshots.create(metadata, create(MembershipRecordSchema), (sink) => sink(Buffer.from("the body")));
  cpSync(join(dir, readdirSync(dir)[0] ?? ""), join(data, "snapshots", name));
}

/** Corrupts every occurrence of the texts in the file. */
function damage(file: string, ...texts: readonly string[]): void {
  const bytes = readFileSync(file);
  for (const text of texts) {
    while (bytes.includes(text)) bytes.writeUInt8(0, bytes.indexOf(text));
  }
  writeFileSync(file, bytes);
}

/** Returns all findings except the disk's, which depends on the machine. */
async function allFindingsOf(data: string, progress: (what: string) => void = quiet): Promise<string[]> {
  const findings = await checkFolder(data, progress);
  return findings.flatMap(({ severity, check, says }) =>
    check === "disk" ? [] : `${severity} ${check}: ${says}`,
  );
}

/** Returns warnings and problems except the disk's, which depend on the machine. */
async function complaintsAbout(data: string): Promise<string[]> {
  const findings = await checkFolder(data, quiet);
  return findings.flatMap(({ severity, check, says, advice }) => {
    if (severity === "ok" || check === "disk") return [];
    expect(advice, says).toBeTruthy();
    return [`${severity} ${check}: ${says}`];
  });
}

const FOLDERS: Readonly<
  Record<string, readonly [change: (data: string) => unknown, says: readonly string[]]>
> = {
  "with intact files": [() => {}, []],
  "with the files of a desktop": [addDesktopFiles, []],
  "without a snapshot, but with a current state": [removeSnapshots, []],
  "without a state, but with a snapshot": [(data) => rmSync(join(data, "kv"), { recursive: true }), []],
  "without its state file and its snapshot": [
    (data) => {
      mkdirSync(join(data, "state"));
      addDesktopFiles(join(data, "state"));
      rmSync(join(data, "kv", "state.mdb"));
      removeSnapshots(data);
    },
    [
      `problem state: it is missing and cannot be rebuilt: the log begins after ${INDEX}, and no snapshot covers the earlier entries`,
    ],
  ],
  "without a state folder or snapshot, which may belong to another program": [
    (data) => {
      rmSync(join(data, "kv"), { recursive: true });
      removeSnapshots(data);
    },
    [
      `warning state: it is missing and cannot be rebuilt: the log begins after ${INDEX}, and no snapshot covers the earlier entries, unless another program keeps it elsewhere`,
    ],
  ],
  "of another program that keeps its state in its own folder": [
    (data) => {
      renameSync(join(data, "kv"), join(data, "state"));
      removeSnapshots(data);
    },
    [],
  ],
  "whose state is behind the log, with a current snapshot": [(data) => replaceState(data, 0n), []],
  "whose state is behind the log, without a snapshot": [
    async (data) => {
      await replaceState(data, 4n);
      removeSnapshots(data);
    },
    [`problem state: the state ends at 4, but the log begins after ${INDEX} and no snapshot covers the gap`],
  ],
  "whose state and only snapshot are behind the log": [
    async (data) => {
      await replaceState(data, 4n);
      removeSnapshots(data);
      await addSnapshot(data, INDEX - 1n, "older.snap");
    },
    [`problem state: the state ends at 4, but the log begins after ${INDEX} and no snapshot covers the gap`],
  ],
  "without a snapshot, whose state is past the start of the log": [
    async (data) => {
      const log = await openLog(join(data, "log"), { clusterId: "new" });
      await log.append(writeOf(entriesOf(NEXT, NEXT + 1, 3), NEXT + 1, 3));
      await log.close();
      await replaceState(data, INDEX + 2n);
      removeSnapshots(data);
    },
    [],
  ],
  "without a state and with a damaged snapshot": [
    (data) => {
      rmSync(join(data, "kv", "state.mdb"));
      damage(join(data, "snapshots", ...readdirSync(join(data, "snapshots"))), "key-1");
    },
    [expect.stringMatching(/^problem snapshot: /), expect.stringMatching(/^problem state: it is missing/)],
  ],
  "without a state, where only the newest of several snapshots reaches the log": [
    async (data) => {
      rmSync(join(data, "kv"), { recursive: true });
      for (const name of ["!first.snap", "~last.snap"]) await addSnapshot(data, 4n, name);
    },
    [],
  ],
  "that has applied a snapshot that its log has not recorded yet": [
    async (data) => {
      await replaceState(data, INDEX + 1n);
      await addSnapshot(data, INDEX + 1n, "newer.snap");
    },
    [],
  ],
  "whose state is ahead of both its log and its newest snapshot": [
    async (data) => {
      await replaceState(data, INDEX + 2n);
      await addSnapshot(data, INDEX + 1n, "newer.snap");
    },
    [
      `problem state: the state contains ${INDEX + 2n}, but the log ends at ${INDEX}: the files of two nodes are mixed, or the log has lost its end`,
    ],
  ],
  "with a valid, a half-written and a just deleted snapshot": [
    (data) => {
      writeFileSync(join(data, "snapshots", "next.snap.tmp"), "half");
      symlinkSync(join(data, "nowhere"), join(data, "snapshots", "!gone.snap"));
      rmSync(join(data, "kv"), { recursive: true });
    },
    [],
  ],
  "with the state of another cluster": [
    (data) => ownState(data, { clusterId: "staging", groupId: 0n }),
    [expect.stringMatching(/^problem state: .*belongs to group 0 of cluster "staging"/)],
  ],
  "whose cluster was renamed by a recovery": [
    async (data) => {
      await ownState(data, { clusterId: "new", groupId: 0n });
      await recoverNode(data, { newClusterId: "newer" });
    },
    [],
  ],
  "with a damaged file of a durable machine": [
    (data) => {
      renameSync(join(data, "kv"), join(data, "tables"));
      writeFileSync(join(data, "tables", "machine.mdb"), Buffer.alloc(16_384, 1));
    },
    [expect.stringMatching(/^problem state: .*machine.mdb/)],
  ],
  "that was removed": [
    async (data) => {
      const log = await openLog(join(data, "log"), { clusterId: "new" });
      await log.saveMembership({
        ...log.membership,
        confState: newConfState({ voters: [2n] }),
        addresses: [],
      });
      await log.close();
    },
    [`problem members: node 1 was removed at index ${INDEX}, so it does not start`],
  ],
  ...Object.fromEntries(
    ["log/data-loss", "log/stores", "log/epoch", "skipped-entries.json", "diverged"].map((name) => [
      `with nonsense in ${name}`,
      [(data: string) => writeFileSync(join(data, name), "nonsense"), [expect.stringMatching(/^problem /)]],
    ]),
  ),
  "with the state of another node": [
    (data) => replaceState(data, INDEX + 1n),
    [
      `problem state: the state contains ${INDEX + 1n}, but the log ends at ${INDEX}: the files of two nodes are mixed, or the log has lost its end`,
    ],
  ],
};

test.each(Object.entries(FOLDERS))("checks a node %s", async (_, [change, says]) => {
  const data = await restoredNode();
  await change(data);
  expect(await complaintsAbout(data)).toEqual(says);
});

const STATE = `ok state: 5 keys as of index ${INDEX}; all pages and checksums are correct`;

test("reports every part of a stopped node and leaves nothing open or locked", async () => {
  const data = await restoredNode();
  const log = await openLog(join(data, "log"), { clusterId: "new" });
  await log.append(writeOf(entriesOf(NEXT, NEXT + 3, 7), NEXT + 1, 7));
  await log.close();
  removeSnapshots(data);
  await addSnapshot(data, 6n, "a.snap");
  const before = readdirSync(data);
  const steps: string[] = [];
  expect(await allFindingsOf(data, (what) => steps.push(what))).toEqual([
    "ok lock: no process uses it",
    "ok identity: node 1 of cluster new, format version 5",
    `ok checksums: log: 4 entries up to ${NEXT + 3}, term 7, commit ${NEXT + 1}; all pages and checksums are correct`,
    `ok members: voters 1, as of index ${INDEX}`,
    "ok snapshot: a.snap: index 6, 8 bytes, the checksum is correct",
    STATE,
  ]);
  expect(steps).toEqual(["reading the log", "reading snapshots", "reading the state"]);
  expect(readdirSync(data)).toEqual(before);
  expect(openFiles(data)).toEqual([]);
});

/** Runs `step` when the check has reached the state, before it reads the file. */
function beforeStateIsRead(step: () => Promise<void>): void {
  const { stat } = fileSystem;
  replace(fileSystem, "stat", async (path: string) => {
    if (path.endsWith("state.mdb")) await step();
    return stat(path);
  });
}

test("the folder is locked against a starting node while the state is read", async () => {
  const data = await restoredNode();
  let starting: unknown;
  beforeStateIsRead(async () => {
    starting = await FolderLock.acquire(data).catch((error: unknown) => error);
  });
  await checkFolder(data, quiet);
  expect(starting).toMatchObject({ code: "locked" });
});

describe.each(["EACCES", "EPERM", "EROFS"])("a read-only folder (%s)", (code) => {
  const { acquire } = FolderLock;
  const makeReadOnly = (): void => replace(FolderLock, "acquire", () => Promise.reject(systemError(code)));

  test("reports no problem if the folder is intact", async () => {
    const data = await restoredNode();
    makeReadOnly();
    expect(await complaintsAbout(data)).toEqual([]);
    expect(await allFindingsOf(data, quiet)).toContain(STATE);
  });

  test("reports a damaged state", async () => {
    const data = await restoredNode();
    writeFileSync(join(data, "kv", "state.mdb"), Buffer.alloc(16_384, 1));
    makeReadOnly();
    expect(await complaintsAbout(data)).toEqual([expect.stringMatching(/^problem state: /)]);
  });

  test("checks the log while a node runs", async () => {
    const data = await restoredNode();
    const lock = await acquire(data);
    onTestFinished(() => lock.release());
    makeReadOnly();
    expect(await allFindingsOf(data)).toContainEqual(expect.stringMatching(/^ok checksums: log: /));
    expect(await complaintsAbout(data)).toEqual([]);
  });

  test("ignores a state that a node started writing during the check", async () => {
    const data = await restoredNode();
    makeReadOnly();
    beforeStateIsRead(async () => {
      const lock = await acquire(data);
      onTestFinished(() => lock.release());
      writeFileSync(join(data, "kv", "state.mdb"), Buffer.alloc(16_384, 1));
    });
    expect(await complaintsAbout(data)).toEqual([]);
  });
});

test("reports any other failure to lock the folder", async () => {
  const data = await restoredNode();
  replace(FolderLock, "acquire", () => Promise.reject(systemError("EIO")));
  expect(await complaintsAbout(data)).toEqual([expect.stringMatching(/^problem state: EIO/)]);
});

test("recognises an etcd data folder", async () => {
  const data = temporaryFolder();
  mkdirSync(join(data, "member", "wal"), { recursive: true });
  expect(await complaintsAbout(data)).toEqual([expect.stringMatching(/^problem folder: .*data of etcd/)]);
});

test("advice that contains a semicolon is kept whole", async () => {
  const data = await restoredNode();
  const fault = new StorageFault("corrupt", { file: "f", problem: "torn", remedy: "stop it; move it away" });
  replace(LogInspector, "open", () => Promise.reject(fault));
  expect(await checkFolder(data, quiet)).toContainEqual(
    expect.objectContaining({ says: "f: torn", advice: "stop it; move it away" }),
  );
});

test("advises the newer version for a log in a newer format, and no repair", async () => {
  const data = await restoredNode();
  const format = sealRecord(RECORD_KEYS.format, encodeIndex(7n));
  await putRaw(join(data, "log", "raft.mdb"), undefined, Buffer.from(RECORD_KEYS.format), format);
  const findings = await checkFolder(data, quiet);
  expect(findings.filter(({ severity, check }) => severity !== "ok" && check !== "disk")).toMatchObject([
    {
      says: expect.stringContaining("the log has format version 7"),
      advice: expect.stringMatching(/^use the program version that wrote it/),
    },
  ]);
});

test("an unreadable log does not hide the other findings and their advice", async () => {
  const data = await restoredNode();
  rmSync(join(data, "log", "raft.mdb"));
  removeSnapshots(data);
  await addSnapshot(data, 6n, "a.snap");
  const snapshot = join(data, "snapshots", "a.snap");
  damage(snapshot, "the body");
  expect((await checkFolder(relative(process.cwd(), data), quiet)).slice(2)).toMatchObject([
    {
      severity: "problem",
      check: "log",
      subject: data,
      advice: expect.stringMatching(/^specify the data folder/),
    },
    {
      severity: "problem",
      check: "snapshot",
      says: `${snapshot}: the body's checksum does not match`,
      advice: expect.stringMatching(/^move this file away.*only voter.*loses the writes/),
    },
    { severity: "ok", check: "state", says: expect.stringMatching(/^5 keys/) },
  ]);
  expect(openFiles(data)).toEqual([]);
  rmSync(join(data, "kv"), { recursive: true });
  expect((await allFindingsOf(data)).at(-1)).toBe(
    "ok state: there is none yet: it will be built from the log",
  );
});

describe("a node with an uncompacted log", () => {
  async function nodeWith(entries: Parameters<typeof writeOf>[0], bootstrap = MEMBERS): Promise<string> {
    const data = temporaryFolder();
    const log = await openLog(join(data, "log"), { bootstrap });
    await log.append(writeOf(entries, 1));
    await log.close();
    return data;
  }

  test("needs no state or snapshot, and a long log reports progress", async () => {
    const data = await nodeWith(entriesOf(2, 4_100, 1));
    const steps: string[] = [];
    await checkFolder(data, (what) => steps.push(what));
    expect(steps).toContain("4096 entries read");
    expect(await complaintsAbout(data)).toEqual([]);
    mkdirSync(join(data, "kv"));
    await replaceState(data, 0n);
    expect(await complaintsAbout(data)).toEqual([]);
  });

  test("lists only voters, and omits the members if they are unreadable", async () => {
    const data = await nodeWith([], {
      ...MEMBERS,
      confState: newConfState({ voters: [1n, 2n], learners: [3n] }),
    });
    const memberFindings = async () =>
      (await allFindingsOf(data)).filter((printed) => printed.includes(" members: "));
    expect(await memberFindings()).toEqual(["ok members: voters 1, 2, as of index 1"]);
    damage(join(data, "log", "raft.mdb"), "node-3:4001");
    expect(await memberFindings()).toEqual([]);
  });

  test.each([5, 6])(
    "lists five of %d damaged entries and does not report the log as correct",
    async (count) => {
      const indexes = Array.from({ length: 12 }, (_, at) => at + 2);
      const data = await nodeWith(
        // Such entries have records of their own.
        indexes.map((at) => ({ ...newNormalEntry(1n, BigInt(at), Buffer.from(`<${at}>`)), syncLog: true })),
      );
      const damaged = indexes.filter((at) => at % 2 === 0).slice(0, count);
      damage(join(data, "log", "raft.mdb"), ...damaged.map((at) => `<${at}>`));
      expect((await allFindingsOf(data)).filter((printed) => printed.includes("checksums:"))).toEqual([
        ...damaged
          .slice(0, 5)
          .map((at) => expect.stringContaining(`problem checksums: log, /raft/entry/${at}: `)),
        ...(count > 5 ? ["problem checksums: log: 6 problems in all"] : []),
      ]);
    },
  );
});

test.each([
  [[7n, 8n], "the entries of 2 groups", /^ok members: each group has its own: .* --group ID$/],
  [[0n, 7n], "0 entries up to 1, term 1, commit 1, and 1 group more", /^ok members: voters 1, 2, 3, /],
])("summarizes the states of a host with groups %s", async (ids, log, members) => {
  const data = temporaryFolder();
  const logs = await openGroups(join(data, "log"));
  for (const id of ids) await openGroup(logs, id);
  await logs.close();
  for (const name of ["recovery-1.json", "recovery-2.json.tmp", "no-recovery-3.json"]) {
    writeFileSync(join(data, name), "{}");
  }
  expect((await allFindingsOf(data)).slice(2)).toEqual([
    `ok checksums: log: ${log}; all pages and checksums are correct`,
    expect.stringMatching(members),
    ...(ids.includes(0n) ? ["ok state: there is none yet: it will be built from the log"] : []),
    expect.stringMatching(/^ok state: \d groups? with a state that fits the log/),
    "ok recovery: the membership was rewritten manually: see recovery-1.json",
  ]);
});

test("reports a single problem for a file or an inaccessible folder", async () => {
  const data = temporaryFolder();
  writeFileSync(join(data, "log"), "");
  expect(await allFindingsOf(join(data, "log"))).toEqual(["problem folder: it is not a folder"]);
  // The error is faked because permissions do not stop root.
  replace(fileSystem, "access", async (_: string, mode: number) => {
    if ((mode & constants.X_OK) !== 0) throw systemError("EACCES");
  });
  expect(await allFindingsOf(data)).toEqual([
    expect.stringMatching(/^problem folder: it cannot be read: EACCES/),
  ]);
});

test("warns about a node that is waiting to be added", async () => {
  const data = temporaryFolder();
  await (await openLog(join(data, "log"))).close();
  expect(await complaintsAbout(data)).toEqual([
    "warning members: it belongs to no cluster yet: it waits to be added",
  ]);
});

test("checks group snapshots and reports a rewritten membership", async () => {
  const data = await restoredNode();
  const groups = ["7", "8"].map((id) => join(data, "groups", id, "snapshots"));
  for (const folder of groups) cpSync(join(data, "snapshots"), folder, { recursive: true });
  writeFileSync(join(data, "recovery-2026.json"), "{}");
  const messagesOf = async (check: string) =>
    (await checkFolder(data, quiet)).flatMap((finding) => (finding.check === check ? [finding.says] : []));
  expect((await messagesOf("snapshot")).at(-1)).toBe("2 snapshots of groups; the checksums are correct");
  expect(await messagesOf("recovery")).toEqual([expect.stringContaining("see recovery-2026.json")]);
  const [first = "", second = ""] = groups;
  const [name = ""] = readdirSync(first);
  const damaged = expect.stringMatching(/^problem snapshot: /);
  writeFileSync(join(first, name), "no snapshot");
  expect(await complaintsAbout(data)).toEqual([damaged]);
  expect((await messagesOf("snapshot")).at(-1)).toBe("1 snapshot of groups; the checksums are correct");
  writeFileSync(join(second, name), "no snapshot");
  expect(await complaintsAbout(data)).toEqual([damaged, damaged]);
});

test.each(["snapshots", "groups", "groups/7/snapshots"])(
  "reports a problem if %s cannot be listed",
  async (name) => {
    const data = await restoredNode();
    const path = join(data, name);
    mkdirSync(path, { recursive: true });
    // Unlike missing permissions, a file in the place of the folder stops root too.
    rmSync(path, { recursive: true });
    writeFileSync(path, "");
    expect(await complaintsAbout(data)).toEqual([expect.stringMatching(/^problem snapshot: ENOTDIR/)]);
  },
);

const MIB = 1024 ** 2;

test.each([
  [255, 1_000, "problem", "255 MiB are free, 25 % of the disk"],
  [256, 2_600, "warning", "256 MiB are free, 9 % of the disk"],
  [256, 0, "ok", "256 MiB are free, 100 % of the disk"],
  [256, 2_560, "ok", "256 MiB are free, 10 % of the disk"],
])("%d MiB free of %d MiB has severity %s", async (free, size, severity, says) => {
  const data = temporaryFolder();
  mkdirSync(join(data, "log"));
  const found = Object.assign(await fileSystem.statfs(data), {
    bsize: MIB,
    frsize: MIB,
    bavail: free,
    blocks: size,
  });
  replace(fileSystem, "statfs", async () => found);
  const disk = (await checkFolder(data, quiet)).find(({ check }) => check === "disk");
  expect(disk).toMatchObject({ severity, says });
});
