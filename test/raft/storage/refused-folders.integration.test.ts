// An unusable folder is rejected with an error that names the location and gives advice. This covers foreign files, other
// versions, truncation, and intact but contradictory records. The folder is left unchanged and unlocked.

import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { HardStateSchema } from "../../../src/gen/eraftpb_pb.js";
import { newHardState } from "../../../src/raft/core/messages.js";
import { findHolder } from "../../../src/raft/storage/folder-lock.js";
import type { GroupLogChange } from "../../../src/raft/storage/log/group-change.js";
import { loadLogFile } from "../../../src/raft/storage/log/loading/load-log.js";
import { RECORD_KEYS, type RecordKey } from "../../../src/raft/storage/log/records/keys.js";
import {
  encodeIndex,
  type LogExtent,
  type LogIdentity,
} from "../../../src/raft/storage/log/records/record-values.js";
import { StorageFault } from "../../../src/raft/storage/storage-fault.js";
import { LogInspector } from "../../../src/raft/storage/tools/inspect-log.js";
import { verifyLog } from "../../../src/raft/storage/tools/verify-log.js";
import { crc32ByTable } from "../../../src/util/crc32.js";
import { openFiles } from "../../support/open-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { putRaw, recordsIn } from "./stored-records.js";
import {
  contents,
  entriesOf,
  MEMBERS,
  numbered,
  openGroup,
  openGroups,
  openLog,
  singly,
  writeChanges,
  writeOf,
} from "./support.js";

const PAGE_BYTES = 4096;
const ADVICE = "move the folder away";
/** The offset in an entry's record. */
const CONTEXT_LENGTH_AT = 25;

interface Case {
  readonly what: string;
  /** Returns the bytes that replace a valid file. */
  readonly bytes?: (intact: Buffer) => Buffer;
  /** Records with valid checksums to put into a valid file. */
  readonly records?: readonly (readonly [RecordKey, Uint8Array])[];
  readonly change?: Partial<GroupLogChange>;
  /** The identity that opens the folder. */
  readonly by?: Partial<LogIdentity>;
  readonly code: string;
  readonly key?: string;
  readonly messagePart?: string;
}

function patched(intact: Buffer, patch: (bytes: Buffer) => void): Buffer {
  const bytes = Buffer.from(intact);
  patch(bytes);
  return bytes;
}

function committedTo(index: bigint): Uint8Array {
  return toBinary(HardStateSchema, newHardState(3n, 0n, index));
}

/** The log holds entries 11 to 30, committed up to 25. Its runs end at 15, 20 and 30. */
const CASES: readonly Case[] = [
  { what: "an empty file", bytes: () => Buffer.alloc(0), code: "truncated" },
  { what: "a few bytes", bytes: () => Buffer.from("hello"), code: "truncated" },
  { what: "text", bytes: () => Buffer.alloc(100_000, "this is text "), code: "notLmdb" },
  { what: "zeros", bytes: () => Buffer.alloc(65_536), code: "notLmdb" },
  { what: "a truncated file", bytes: (intact) => intact.subarray(0, 2 * PAGE_BYTES), code: "truncated" },
  {
    what: "a database of stock LMDB",
    bytes: (intact) => patched(intact, (bytes) => void bytes.writeUInt8(bytes.readUInt8(28) - 1, 28)),
    code: "version",
    messagePart: "data version 1",
  },
  {
    what: "a free list whose root is beyond any possible file size",
    bytes: (intact) =>
      patched(intact, (bytes) => {
        for (const metaPage of [0, PAGE_BYTES]) bytes.writeBigUInt64LE(2n ** 47n, metaPage + 88);
      }),
    code: "corrupt",
    key: "meta page 0",
  },
  {
    what: "a newer format",
    records: [[RECORD_KEYS.format, encodeIndex(7n)]],
    code: "version",
    key: RECORD_KEYS.format,
    messagePart: "use the program version that wrote it",
  },
  { what: "a lost run", change: { garbage: { from: 20n, to: 20n } }, code: "gap", key: "/raft/entry/16" },
  {
    what: "a lost last run",
    change: { garbage: { from: 30n, to: 30n } },
    code: "gap",
    key: "/raft/entry/21",
  },
  {
    what: "a decreasing term",
    change: { entries: [...entriesOf(15, 15, 2), ...entriesOf(16, 30, 1)] },
    code: "inconsistent",
    key: "/raft/entry/16",
  },
  {
    what: "a commit index beyond the last entry",
    records: [[RECORD_KEYS.hardState, committedTo(31n)]],
    code: "inconsistent",
    key: RECORD_KEYS.hardState,
  },
  {
    what: "a commit index before the first entry",
    records: [[RECORD_KEYS.hardState, committedTo(9n)]],
    code: "inconsistent",
    key: RECORD_KEYS.hardState,
  },
  {
    what: "a first index that does not follow the compacted index",
    records: [[RECORD_KEYS.firstIndex, encodeIndex(12n)]],
    code: "inconsistent",
    key: RECORD_KEYS.firstIndex,
  },
  {
    what: "a last index below the first index",
    records: [[RECORD_KEYS.lastIndex, encodeIndex(9n)]],
    code: "inconsistent",
    key: RECORD_KEYS.lastIndex,
  },
  {
    what: "the folder of another cluster",
    by: { clusterId: "another" },
    code: "foreignCluster",
    messagePart: 'belongs to cluster "test-cluster", this node to cluster "another"; correct the cluster id',
  },
  {
    what: "the folder of another node",
    by: { nodeId: 2n },
    code: "foreignNode",
    messagePart: "belongs to node 1, this is node 2; give the node the folder",
  },
];

test("each unusable folder is rejected with a specific error and left unchanged", async () => {
  const dir = temporaryFolder();
  const file = join(dir, "raft.mdb");
  const log = await openLog(dir, { bootstrap: MEMBERS });
  await log.append(writeOf(entriesOf(2, 15, 1)));
  await log.append(writeOf(entriesOf(16, 20, 1)));
  await log.append(writeOf(entriesOf(21, 30, 1), 25));
  await log.compact(10n);
  await log.close();
  const intact = readFileSync(file);
  for (const { what, bytes, records = [], change, by, code, key, messagePart = ADVICE } of CASES) {
    writeFileSync(file, bytes?.(intact) ?? intact);
    if (records.length > 0 || change !== undefined)
      await writeChanges(file, { ...change, records: new Map(records) });
    const before = readFileSync(file);
    const fault: unknown = await openLog(dir, by).catch((error: unknown) => error);
    expect(fault, what).toBeInstanceOf(StorageFault);
    expect(fault, what).toMatchObject({ code, file, message: expect.stringContaining(messagePart) });
    if (key !== undefined) expect(fault, what).toHaveProperty("key", key);
    expect(readFileSync(file).equals(before), what).toBe(true);
    expect(await findHolder(dir), what).toBeUndefined();
    expect(openFiles(dir), what).toEqual([]);
  }
  writeFileSync(file, intact);
  expect(contents(await openLog(dir))).toEqual(numbered(11, 30, 1));
});

test.each([undefined, "entries", "groups", "another"])(
  "the node and the inspector both report unknown data in database %s",
  async (name) => {
    const dir = temporaryFolder();
    const logs = await openGroups(dir);
    for (const groupId of [0n, 1n])
      await (await openGroup(logs, groupId)).append(writeOf(entriesOf(2, 5, 1)));
    await logs.close();
    await putRaw(join(dir, "raft.mdb"), name, Buffer.from("/raft/later"), Buffer.from("a future version"));
    await expect(openLog(dir)).rejects.toBeInstanceOf(StorageFault);
    const inspector = await LogInspector.open(dir);
    const { problems } = await verifyLog(inspector);
    await inspector.close();
    expect(problems.map(({ place }) => place)).toContain(
      name === "another" ? JSON.stringify(name) : JSON.stringify("/raft/later"),
    );
  },
);

/** Cases for group 7, whose log holds entries 2 to 6, committed up to 4. */
const GROUP_CASES: readonly Omit<Case, "by" | "bytes" | "records">[] = [
  {
    what: "a commit index beyond the last entry",
    change: { extent: extentOf(1n, 6n), hardState: newHardState(1n, 0n, 7n), hasNewState: true },
    code: "inconsistent",
    key: "/group/7/raft/state",
  },
  {
    what: "a commit index before the first entry",
    change: { extent: extentOf(5n, 6n), hardState: newHardState(1n, 0n, 4n), hasNewState: true },
    code: "inconsistent",
    key: "/group/7/raft/state",
  },
  {
    what: "a last index beyond the last entry",
    change: { extent: extentOf(1n, 7n), hardState: newHardState(1n, 0n, 4n), hasNewState: true },
    code: "gap",
    key: "/group/7/raft/entry/7",
  },
  {
    what: "a decreasing term",
    change: {
      entries: entriesOf(7, 7, 0),
      extent: extentOf(1n, 7n),
      hardState: newHardState(1n, 0n, 4n),
    },
    code: "inconsistent",
    key: "/group/7/raft/entry/7",
  },
];

function extentOf(boundary: bigint, last: bigint): LogExtent {
  return { boundary: { index: boundary, term: 1n }, last };
}

async function twoGroups(entries = entriesOf(2, 6, 1)): Promise<string> {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  for (const groupId of [0n, 7n]) {
    const log = await openGroup(logs, groupId);
    await log.append(writeOf(entries, 4));
  }
  await logs.close();
  return join(dir, "raft.mdb");
}

test("contradictory records reject only their own group", async () => {
  const intact = readFileSync(await twoGroups());
  for (const { what, change, code, key } of GROUP_CASES) {
    const dir = temporaryFolder();
    const file = join(dir, "raft.mdb");
    writeFileSync(file, intact);
    await writeChanges(file, { groupId: 7n, ...change });
    const logs = await openGroups(dir);
    await expect(openGroup(logs, 7n), what).rejects.toMatchObject({ code, key });
    expect(contents(await openGroup(logs, 0n)), what).toEqual(numbered(2, 6, 1));
  }
});

test("a truncated record is rejected, and reported by the inspector", async () => {
  const whole = await twoGroups();
  const intact = readFileSync(whole);
  const file = join(temporaryFolder(), "raft.mdb");
  for (const { name, key, value } of recordsIn(whole)) {
    for (const length of [0, 4, 24]) {
      if (length >= value.length) continue;
      const what = `${length} bytes of ${JSON.stringify(name)}`;
      writeFileSync(file, intact);
      await putRaw(file, /^(\w+): /.exec(name)?.[1], key, value.subarray(0, length));
      const loaded = await loadLogFile(file).catch((error: unknown) => error);
      const found = loaded instanceof Error ? [loaded] : Object(loaded).groups.values();
      expect([...found], what).toContainEqual(expect.objectContaining({ code: "checksum" }));
      const inspector = await LogInspector.open(file);
      expect((await verifyLog(inspector)).problemCount, what).toBeGreaterThan(0);
      await inspector.close();
    }
  }
});

test("an entry with an overlong context is rejected, and reported by the inspector", async () => {
  const file = await twoGroups(singly(entriesOf(2, 6, 1)));
  const entry = recordsIn(file).find(({ name }) => name.startsWith("entries: ") && name.endsWith("\x03"));
  if (entry === undefined) throw new Error("entry 3 is not in the file");
  const claims = Buffer.from(entry.value);
  claims.writeUInt32BE(claims.length, CONTEXT_LENGTH_AT);
  claims.writeUInt32BE(crc32ByTable(claims.subarray(4)));
  await putRaw(file, "entries", entry.key, claims);
  const inspector = await LogInspector.open(file);
  const { problems } = await verifyLog(inspector);
  await inspector.close();
  expect(problems).toEqual([{ place: "/raft/entry/3", problem: "the record contradicts itself" }]);
  await expect(openLog(dirname(file))).rejects.toMatchObject({ code: "checksum", key: "/raft/entry/3" });
});

test("invalid options leave the folder unlocked", async () => {
  const dir = temporaryFolder();
  await expect(openLog(dir, { space: { quotaBytes: -1 } })).rejects.toThrow(RangeError);
  expect(openFiles(dir)).toEqual([]);
  await openLog(dir);
});
