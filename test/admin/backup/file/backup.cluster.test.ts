// Backup files without a cluster: any corruption or truncation is rejected, a node's own snapshot files are readable, and an
// interrupted restore leaves nothing that a node would start from.

import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, truncateSync, writeFileSync } from "node:fs";
import { type FileHandle, open, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { Readable } from "node:stream";
import { gzipSync } from "node:zlib";
import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { createRouterTransport } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { BackupError } from "../../../../src/admin/backup/backup-error.js";
import { describeBackup, restoreBackup, verifyBackup } from "../../../../src/admin/backup/backups.js";
import { BackupFile } from "../../../../src/admin/backup/file/backup-file.js";
import { RaftAdminService } from "../../../../src/gen/raftnode/admin_pb.js";
import { MembershipSchema, RaftMetricsService } from "../../../../src/gen/raftnode/metrics_pb.js";
import { KvSnapshotHeaderSchema } from "../../../../src/gen/records/store_pb.js";
import { READ_BYTES } from "../../../../src/raft/storage/snapshots/snapshot-file.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { formatAddress } from "../../../../src/rpc/dialing/address.js";
import { NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { crc32 } from "../../../../src/util/checksum.js";
import { callInMemory } from "../../../cli/called-nodes.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import { SINGLE_GROUP } from "../../../cli/scripted-node.js";
import { replace, systemError } from "../../../cli/surroundings.js";
import { startStore } from "../../../store/cluster.js";
import { clientOf } from "../../../support/client.js";
import { openFiles } from "../../../support/open-files.js";
import { words } from "../../../support/words.js";
import { INDEX, KEYS, newBackup, restoreOptions, TERM } from "../backup-files.js";

/** Builds the first frame of a body: kind, length, checksum and payload. */
function headerOnly(header: MessageInitShape<typeof KvSnapshotHeaderSchema>): Buffer {
  const payload = toBinary(KvSnapshotHeaderSchema, create(KvSnapshotHeaderSchema, header));
  const head = Buffer.alloc(9, 1);
  head.writeUInt32BE(payload.length, 1);
  head.writeUInt32BE(crc32(payload), 5);
  return Buffer.concat([head, payload]);
}

test("snapshot status prints the description, and fails for a damaged file as verify does", async () => {
  const members = [
    { id: 1n, address: "a:1", learner: false },
    { id: 2n, address: "b:1", learner: true },
  ];
  const { file } = await newBackup({ membership: create(MembershipSchema, { members }) });
  const backup = await BackupFile.open(file);
  const { sizeBytes, checksum } = backup.info;
  await backup.close();
  const hex = checksum.toString(16).padStart(8, "0");
  const outputOf = async (...args: readonly string[]) =>
    (await runInProcess("snapshot", ...args, file)).lines;
  expect(await outputOf("status")).toEqual([
    "cluster   old",
    "as of     entry 10 of term 3, revision 5",
    "holds     5 keys, the last writes of 0 clients",
    `body      ${sizeBytes} bytes, CRC-32 ${hex}`,
    "members   1 at a:1 (voter), 2 at b:1 (learner)",
  ]);
  const contents = { file, revision: "5", keys: "5", sessions: "0" };
  expect(JSON.parse((await outputOf("status", "--json")).join())).toEqual({
    ...contents,
    clusterId: "old",
    index: "10",
    term: "3",
    sizeBytes: `${sizeBytes}`,
    checksum: hex,
    members: members.map((member) => ({ ...member, id: `${member.id}` })),
  });
  expect(JSON.parse((await outputOf("verify", "--json")).join())).toEqual({ ...contents, sound: true });

  const { file: damaged } = await newBackup({ index: INDEX + 1n });
  expect((await runInProcess("snapshot", "status", damaged)).status).toBe(1);
  expect(await runInProcess("snapshot", "verify", damaged)).toMatchObject({
    status: 1,
    lines: [],
    notes: expect.stringMatching(/^error: .*damaged/),
  });
});

test("corruption or truncation at any byte is detected", async () => {
  const { folder, file } = await newBackup();
  const bytes = readFileSync(file);
  const damaged = join(folder, "damaged");
  const refused = async (content: Uint8Array, what: string) => {
    writeFileSync(damaged, content);
    const outcome = await verifyBackup(damaged).catch((error: unknown) => error);
    expect(outcome, what).toBeInstanceOf(BackupError);
  };
  for (let at = 0; at < bytes.length; at += 1) {
    const copy = Buffer.from(bytes);
    copy[at] = (copy[at] ?? 0) ^ 0x10;
    await refused(copy, `byte ${at} of ${bytes.length}`);
  }
  for (let length = 0; length < bytes.length; length += 1) {
    await refused(bytes.subarray(0, length), `cut off at ${length}`);
  }
  await refused(Buffer.concat([bytes, Buffer.alloc(1)]), "one byte more");
  expect(openFiles(folder)).toEqual([]);
});

test("a large body is read in stable chunks, the last only if the checksum matches", async () => {
  const body = randomBytes(2 * READ_BYTES + 1);
  const { file } = await newBackup({}, body);
  const backup = await BackupFile.open(file);
  onTestFinished(() => backup.close());
  const pieces: Uint8Array[] = [];
  const progress: number[] = [];
  const read = async () => {
    pieces.length = 0;
    for await (const piece of backup.body((bytes) => progress.push(bytes))) pieces.push(piece);
  };
  await read();
  expect(body.equals(Buffer.concat(pieces)), "the body matches what was written").toBe(true);
  expect(progress).toEqual([READ_BYTES, 2 * READ_BYTES, body.length]);

  writeFileSync(file, body.subarray(1, 9), { flag: "r+" });
  await expect(read()).rejects.toThrow("its checksum does not match");
  expect(pieces.length).toBe(2);
  truncateSync(file, READ_BYTES + 5);
  await expect(read()).rejects.toThrow(`it ends at byte ${READ_BYTES + 5}`);
});

test("an I/O error on any read is not reported as corruption", async () => {
  const { folder, file } = await newBackup();
  await restoreBackup(file, restoreOptions(join(folder, "node")));
  const snapshots = join(folder, "node", "snapshots");
  const handle = await open(file);
  const handles: FileHandle = Object.getPrototypeOf(handle);
  await handle.close();
  const { read } = handles;
  const failure = systemError("EIO");
  let readsLeft = 0;
  replace(handles, "read", function (this: FileHandle, ...args: unknown[]): unknown {
    return readsLeft-- === 0 ? Promise.reject(failure) : Reflect.apply(read, this, args);
  });
  for (const path of [file, join(snapshots, ...readdirSync(snapshots))]) {
    for (let nth = 0; ; nth += 1) {
      readsLeft = nth;
      const outcome = await verifyBackup(path).catch((error: unknown) => error);
      if (readsLeft >= 0) break;
      expect(outcome, `read ${nth} of ${path}`).toBe(failure);
    }
  }
});

test.each([100n, 1_000n])(
  "a body that lacks its declared size of %d bytes is rejected on open",
  async (sizeBytes) => {
    const { file } = await newBackup({ sizeBytes }, Buffer.alloc(500));
    await expect(BackupFile.open(file)).rejects.toThrow(`its body has 500 bytes, not ${sizeBytes}`);
  },
);

test.each([
  ["is empty", Buffer.alloc(0)],
  ["is text", Buffer.from("the state of an application")],
  ["starts like an empty store frame", Buffer.concat([Buffer.of(1)], 80)],
  ["starts like a store frame with a wrong checksum", Buffer.concat([Buffer.of(1, 0, 0, 0, 5)], 80)],
])("a body that %s is verified as opaque application state", async (_, body) => {
  expect(await verifyBackup((await newBackup({}, body)).file)).toMatchObject({
    index: INDEX,
    store: undefined,
  });
  const { file } = await newBackup({ checksum: 1 }, body);
  await expect(verifyBackup(file)).rejects.toMatchObject({ reason: "backupDamaged" });
});

test("verify detects a body that was truncated before its checksum was computed", async () => {
  const sound = await BackupFile.open((await newBackup()).file);
  await sound.close();
  const body = readFileSync(sound.path).subarray(0, Number(sound.info.sizeBytes) - 1);
  const { file } = await newBackup({}, body);
  await expect(verifyBackup(file)).rejects.toMatchObject({ reason: "backupDamaged" });
});

test("describeBackup reports the revision, key count and session count", async () => {
  const state = { revision: 9n, recordCount: 8n, sessionCount: 7n, commandFormat: 1 };
  const { file } = await newBackup({}, headerOnly({ formatVersion: 5, state }));
  expect((await describeBackup(file)).store).toEqual({ revision: 9n, keys: 8n, sessions: 7n });
});

test.each([{ index: INDEX + 1n }, { index: INDEX - 1n }, { sizeBytes: 100n }, { checksum: 1 }])(
  "a description that does not match the body is detected: %o",
  async (described) => {
    const { file } = await newBackup(described);
    await expect(verifyBackup(file)).rejects.toThrow(/this backup is damaged/);
  },
);

test.each([
  { formatVersion: 1_000, commandFormat: 1 },
  { formatVersion: 5, commandFormat: NEWEST_COMMAND_FORMAT + 1 },
])(
  "a backup from a newer version is not reported as damaged: %o",
  async ({ formatVersion, commandFormat }) => {
    const { file } = await newBackup({}, headerOnly({ formatVersion, state: { commandFormat } }));
    for (const command of ["verify", "status"]) {
      const { status, notes } = await runInProcess("snapshot", command, file);
      expect(notes).not.toContain("damaged");
      expect([status, notes]).toEqual([1, expect.stringContaining("use a newer version")]);
    }
  },
);

test("a folder is rejected as unreadable, not as damaged", async () => {
  const { folder } = await newBackup();
  await expect(verifyBackup(folder)).rejects.toMatchObject({
    reason: "backupUnreadable",
    message: expect.stringContaining(`${folder} is not a regular file`),
  });
});

test("a backup is read from a compressed file, a pipe or standard input", async () => {
  const { folder, file } = await newBackup();
  const expected = await verifyBackup(file);
  const compressed = gzipSync(readFileSync(file));
  writeFileSync(`${file}.gz`, compressed);
  expect(await describeBackup(`${file}.gz`)).toEqual(expected);
  replace(process, "stdin", Readable.from([compressed]));
  expect(await restoreBackup("-", restoreOptions(join(folder, "data")))).toEqual(expected);
  replace(process, "stdin", Readable.from([readFileSync(file).subarray(0, -1)]));
  await expect(verifyBackup("-")).rejects.toThrow(/^standard input: it is not a backup, or it is incomplete/);
  if (process.platform !== "linux") return;
  const pipe = join(folder, "pipe");
  execFileSync("mkfifo", [pipe]);
  const [read] = await Promise.all([verifyBackup(pipe), writeFile(pipe, readFileSync(file))]);
  expect(read).toEqual(expected);
});

test.each<[string, (backup: Buffer) => Buffer | string]>([
  ["is empty", () => ""],
  ["cannot be decompressed", (backup) => gzipSync(backup).subarray(0, -9)],
  ["is compressed twice", (backup) => gzipSync(gzipSync(backup))],
  ["is compressed with zstd", () => Buffer.from("28b52ffd2400", "hex")],
  ["is a tar archive", () => gzipSync(`${"backup".padEnd(257, "\0")}ustar`)],
  ["is base64 text", (backup) => backup.toString("base64")],
  ["is HTML or XML", () => '<?xml version="1.0"?><Error><Code>AccessDenied</Code></Error>'],
])("the error says that a file %s", async (cause, store) => {
  const { file } = await newBackup();
  writeFileSync(file, store(readFileSync(file)));
  await expect(verifyBackup(file)).rejects.toThrow(cause);
});

test("verify and restore reject a backup whose last body byte is damaged", async () => {
  const { folder, file } = await newBackup();
  const said = async (...args: readonly string[]): Promise<unknown> => {
    const { status, notes } = await runInProcess("snapshot", ...args, "--json");
    return [status, JSON.parse(notes)];
  };
  const backup = await BackupFile.open(file);
  await backup.close();
  const end = Number(backup.info.sizeBytes);
  writeFileSync(file, readFileSync(file).fill(0xff, end - 1, end));
  const refusal = [1, { error: { reason: "backupDamaged" } }];
  expect(await said("verify", file)).toMatchObject(refusal);
  const node = ["--id", "1", "--data", join(folder, "node"), "--members", "1=a:1", "--cluster-id", "new"];
  expect(await said("restore", file, ...node, "--rehearsal")).toMatchObject(refusal);
  expect(readdirSync(folder)).toEqual(["backup"]);
});

test("a node can be restored from a snapshot file in a data folder", async () => {
  const { folder, file } = await newBackup();
  await restoreBackup(file, restoreOptions(join(folder, "first")));
  const [name = ""] = readdirSync(join(folder, "first", "snapshots"));
  const own = join(folder, "first", "snapshots", name);
  const backup = await BackupFile.open(own);
  const membership = { members: [{ id: 1n, address: "127.0.0.1:1" }] };
  expect(backup).toMatchObject({
    kind: "node",
    info: { index: INDEX, term: TERM, clusterId: "", membership },
  });
  await backup.close();
  expect((await SnapshotFiles.open(join(folder, "first", "snapshots"))).latest()?.metadata?.index).toBe(
    INDEX,
  );

  const data = join(folder, "second");
  await restoreBackup(own, restoreOptions(data));
  const { center } = await startStore({ clusterId: "new", dataDir: data, members: undefined });
  expect(center.store.recordCount).toBe(BigInt(KEYS));
  await center.node.readIndex({ deadlineMs: 30_000 });
  const client = clientOf(formatAddress(center.address));
  // Other nodes use the origin to check that they were restored the same way.
  const { stateOrigin } = await client.metrics(formatAddress(center.address));
  expect([stateOrigin, center.store.origin]).toEqual([center.store.revision, center.store.revision]);
  await expect.poll(() => center.node.isLeader).toBe(true);
});

test("restore clears leftovers of an earlier attempt, but rejects a non-empty folder", async () => {
  const { folder, file } = await newBackup();
  const data = join(folder, "node");
  mkdirSync(`${data}.restoring/log`, { recursive: true });
  mkdirSync(`${data}.restoring.lock`);
  writeFileSync(`${data}.restoring.lock/lock-1-0123456789ab`, "");
  mkdirSync(data);
  await restoreBackup(file, restoreOptions(data));
  expect(readdirSync(data).toSorted()).toEqual(["kv", "log", "snapshots"]);
  expect(readdirSync(folder).toSorted()).toEqual(["backup", "node"]);
  const again = restoreBackup(file, restoreOptions(data));
  await expect(again).rejects.toThrow(/not empty/);
});

test("reusing the backup's cluster id requires reuseClusterId", async () => {
  const { folder, file } = await newBackup();
  const same = restoreOptions(join(folder, "node"), { clusterId: "old" });
  await expect(restoreBackup(file, same)).rejects.toThrow(/--reuse-cluster-id/);
  await restoreBackup(file, { ...same, reuseClusterId: true });
  expect(existsSync(join(folder, "node", "log"))).toBe(true);
});

test("snapshot save honours --from and --overwrite, and stops on a signal", async () => {
  const { folder, file } = await newBackup();
  const backup = await BackupFile.open(file);
  const { info } = backup;
  await backup.close();
  const data = readFileSync(file).subarray(0, Number(info.sizeBytes));
  let isInterrupted = false;
  const asked = callInMemory(() =>
    createRouterTransport((router) => {
      router.service(RaftMetricsService, { metrics: () => SINGLE_GROUP });
      router.service(RaftAdminService, {
        downloadSnapshot: async function* () {
          yield { part: { case: "snapshot", value: info } };
          if (isInterrupted) process.emit("SIGHUP", "SIGHUP");
          yield { part: { case: "chunk", value: { offset: 0n, data } } };
        },
      });
    }),
  );
  onTestFinished(() => {
    vi.restoreAllMocks();
  });
  const target = join(folder, "saved");
  const save = (...options: readonly string[]) =>
    runInProcess("snapshot", "save", target, "--from", "h:2", "-e", "h:1", ...options);
  expect((await save()).status).toBe(0);
  expect(readFileSync(target).equals(readFileSync(file))).toBe(true);
  expect(await save()).toMatchObject({ status: 1, notes: expect.stringMatching(/already exists/) });
  const again = await save("--overwrite", "--json");
  expect(JSON.parse(again.lines[0] ?? "")).toMatchObject({ endpoint: "h:2", clusterId: "old", keys: "5" });
  expect(new Set(asked.map(({ endpoint }) => endpoint))).toEqual(new Set(["h:2"]));
  expect(asked.filter(({ method }) => method === "DownloadSnapshot")).toHaveLength(2);
  isInterrupted = true;
  expect(await save("--overwrite")).toMatchObject({ status: 1, notes: expect.stringMatching(/interrupted/) });
  expect(readdirSync(folder).toSorted()).toEqual(["backup", "saved"]);
});

test("snapshot restore honours --members and --reuse-cluster-id", async () => {
  const { folder, file } = await newBackup();
  const restore = async (id: string, clusterId: string, ...options: readonly string[]) => {
    const node = ["--id", id, "--data", join(folder, id), "--members", "1=a:1,2=b:1"];
    const { status, lines } = await runInProcess(
      ...words`snapshot restore ${file} --cluster-id ${clusterId} --json`,
      ...node,
      ...options,
    );
    return [status, ...lines.map((line): unknown => JSON.parse(line))];
  };
  const members = [
    { id: "1", address: "a:1" },
    { id: "2", address: "b:1" },
  ];
  expect(await restore("1", "old")).toEqual([2]);
  expect(await restore("1", "old", "--reuse-cluster-id", "--rehearsal")).toEqual([2]);
  expect(await restore("1", "new", "--rehearsal", "--dry-run")).toMatchObject([0, { clusterId: "new" }]);
  expect(await restore("1", "old", "--reuse-cluster-id")).toMatchObject([
    0,
    { nodeId: "1", clusterId: "old", members, keys: "5" },
  ]);
  expect(await restore("2", "new")).toMatchObject([0, { nodeId: "2", clusterId: "new", members }]);
  expect(await restore("3", "new")).toEqual([2]);
});
