// Fails each step of saving and restoring a backup once: existing files stay intact, nothing is left behind, and a retry gives
// the same result as a clean run. Concurrent attempts at each step are rejected and do no harm.

import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import fileSystem from "node:fs/promises";
import { dirname, join } from "node:path";
import { create, fromBinary } from "@bufbuild/protobuf";
import { describe, expect, test, vi } from "vitest";
import { BackupError } from "../../../src/admin/backup/backup-error.js";
import {
  type RestoreOptions,
  restoreBackup,
  type SaveBackupOptions,
  saveBackup,
} from "../../../src/admin/backup/backups.js";
import type { BackupProgress } from "../../../src/admin/backup/state-format.js";
import { PlacementError } from "../../../src/client/error.js";
import { MetricsResponseSchema } from "../../../src/gen/raftnode/metrics_pb.js";
import { SnapshotDescriptorSchema } from "../../../src/gen/records/raft_pb.js";
import { FolderLock } from "../../../src/raft/storage/folder-lock.js";
import { LmdbStorage } from "../../../src/raft/storage/lmdb-storage.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { members } from "../../cli/doctor/responses.js";
import { replace, systemError } from "../../cli/surroundings.js";
import { inChunks, snapshotBytes } from "../../store/kv/support.js";
import { addDesktopFiles } from "../../support/desktop-files.js";
import { beforeFileOperations } from "../../support/failing-files.js";
import { openFiles } from "../../support/open-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { INDEX, KEYS, newBackup, restoreOptions, TERM } from "./backup-files.js";
import { allParts, fakeClient, LEADER, type Parts, REVISION, type Store, servedFrom } from "./fake-client.js";

function saveOptions(more: SaveBackupOptions = {}): SaveBackupOptions {
  const { signal } = new AbortController();
  return { overwrite: true, deadlineMs: 1_000, signal, ...more };
}

const quiet = () => {};

/** Runs `other` before each file operation of `call`, once `call` has signalled its start, and returns the outcomes. */
async function outcomesDuring(
  call: (started: () => void) => Promise<unknown>,
  other: () => Promise<unknown>,
): Promise<ReadonlySet<unknown>> {
  const outcomes = new Set<unknown>();
  let hasStarted = false;
  let isTrying = false;
  const attempt = async (): Promise<void> => {
    isTrying = true;
    outcomes.add(
      await other().then(
        () => "done",
        (error: unknown) => (error instanceof BackupError ? error.reason : error),
      ),
    );
    isTrying = false;
  };
  const started = () => {
    hasStarted = true;
  };
  await beforeFileOperations(
    () => call(started),
    () => (hasStarted && !isTrying ? attempt() : undefined),
  );
  return outcomes;
}

/** Returns the writes, syncs and renames of `call`, in order. Consecutive steps of one kind count as one. */
async function stepsOf(call: () => Promise<unknown>): Promise<string[]> {
  const steps: string[] = [];
  await beforeFileOperations(call, (step) => {
    if (["write", "sync", "rename"].includes(step) && steps.at(-1) !== step) steps.push(step);
    return undefined;
  });
  return steps;
}

/** Lists the open files in a folder. Finds none outside Linux. */
const openIn = (folder: string) => (process.platform === "linux" ? openFiles(realpathSync(folder)) : []);

/** Records, from now on, the paths whose directory entries are flushed. */
function flushedFolders(): string[] {
  const flushed: string[] = [];
  const { open } = fileSystem;
  replace(fileSystem, "open", async (...args: Parameters<typeof open>) => {
    const [handle, path] = [await open(...args), String(args[0])];
    if (!statSync(path).isDirectory()) return handle;
    const sync = async () => void flushed.push(...readdirSync(path).map((name) => join(path, name)));
    return Object.assign(handle, { sync });
  });
  return flushed;
}

/** Simulates another command that finishes just before this one acquires the lock. */
function beforeLock(happens: () => void): void {
  const { acquire } = FolderLock;
  replace(FolderLock, "acquire", (path: string) => {
    happens();
    return acquire.call(FolderLock, path);
  });
}

describe("saving a backup", () => {
  async function setUp() {
    const { folder, file: source } = await newBackup();
    const target = join(folder, "saved");
    mkdirSync(target);
    return { served: await servedFrom(source), source, target, file: join(target, "backup") };
  }

  test("writes an exact copy of a new snapshot from the leader or a named node", async () => {
    const { served, source, target, file } = await setUp();
    const { client, asked } = fakeClient(served);
    const progress: BackupProgress[] = [];
    const onProgress = (each: BackupProgress) => void progress.push(each);
    const saved = await saveBackup(client, file, saveOptions({ overwrite: false, onProgress }));
    const { index, checksum, sizeBytes } = served.info;
    const store = { revision: REVISION, keys: REVISION, sessions: 0n };
    expect(saved).toMatchObject({ index, checksum, sizeBytes, store, endpoint: LEADER });
    expect(asked).toEqual(["leader", `new snapshot of ${LEADER}`]);
    expect(progress.at(0)).toEqual({ step: "received", doneBytes: 50n, totalBytes: sizeBytes });
    expect(progress.at(-1)).toEqual({ step: "received", doneBytes: sizeBytes, totalBytes: sizeBytes });
    expect(readFileSync(file).equals(readFileSync(source))).toBe(true);
    // The file holds every key and value, regardless of read permissions.
    expect(statSync(file).mode & 0o777).toBe(0o600);

    // A named node's state is accepted even if it is stale.
    const { client: behind, asked: askedThen } = fakeClient(served);
    const request = saveOptions({ endpoint: "h:2" });
    expect((await saveBackup(behind, join(target, "other"), request)).endpoint).toBe("h:2");
    expect(askedThen).toEqual(["new snapshot of h:2"]);
    expect(readdirSync(target).toSorted()).toEqual(["backup", "other"]);
  });

  test("syncs before and after the rename", async () => {
    const { served, file } = await setUp();
    const save = () => saveBackup(fakeClient(served).client, file, saveOptions());
    expect(await stepsOf(save)).toEqual(["write", "sync", "rename", "sync"]);
    const flushed = flushedFolders();
    await save();
    expect(flushed).toContain(file);
  });

  test("passes on the deadline and the signal", async () => {
    const { served, file } = await setUp();
    const { client } = fakeClient(served);
    const [leader, download] = (["leader", "downloadSnapshot"] as const).map((name) =>
      vi.spyOn(client, name),
    );
    const request = saveOptions();
    await saveBackup(client, file, request);
    const limits = { deadlineMs: request.deadlineMs, signal: request.signal };
    expect(leader).toHaveBeenCalledWith(limits);
    expect(download).toHaveBeenCalledWith(LEADER, { take: true, linearizable: true, signal: request.signal });
  });

  test("waits for an election", async () => {
    const { served, file } = await setUp();
    const { client } = fakeClient(served);
    const electing = fakeClient(served, { leader: undefined }).client;
    vi.spyOn(client, "leader").mockResolvedValueOnce(await electing.leader());
    const saved = await saveBackup(client, file, { ...saveOptions(), deadlineMs: 60_000 });
    expect(saved.endpoint).toBe(LEADER);
  });

  test.each<[string, Store, string]>([
    ["there is no leader", { leader: undefined }, "noLeader"],
    ["the leader's address is unknown", { address: "" }, "noLeader"],
  ])("fails with a retryable reason when %s", async (_, store, reason) => {
    const { served, file } = await setUp();
    const saved = saveBackup(fakeClient(served, store).client, file, saveOptions());
    await expect(saved).rejects.toMatchObject({ reason });
  });

  const follower = { id: 2n, clusterId: "c" };
  test.each<[string, Readonly<Record<string, Partial<typeof follower>>>, string | undefined, string?]>([
    ["the leader responds", { [LEADER]: { id: 1n }, "t:2": {} }, LEADER],
    ["the leader cannot be reached", { "t:1": { clusterId: "other" }, "t:2": {} }, "t:2"],
    [
      "the leader's address leads to another cluster",
      { [LEADER]: { id: 1n, clusterId: "other" }, "t:2": {} },
      "t:2",
    ],
    ["only another cluster responds", { [LEADER]: { id: 1n, clusterId: "other" } }, undefined],
    ["the other node is no member", { "t:2": { id: 9n } }, undefined],
    ["the leader has died", { "t:2": {} }, undefined, "h:2"],
  ])("uses only a current member if %s", async (_, nodes, source, laterLeader = LEADER) => {
    const { served, file } = await setUp();
    const { client } = fakeClient(served, { address: laterLeader });
    vi.spyOn(client, "leader").mockResolvedValueOnce({ id: 1n, address: LEADER, term: TERM });
    const download = vi.spyOn(client, "downloadSnapshot");
    const through = Object.assign(new PlacementClient({ endpoints: ["t:1", "t:2", LEADER] }), client, {
      members: async () => ({ clusterId: "c", members: members([1n, 2n]), index: 1n, joint: false }),
      metrics: async (endpoint: string) => {
        if (endpoint in nodes) return create(MetricsResponseSchema, { ...follower, ...nodes[endpoint] });
        throw new PlacementError("refused", "unreachable", "notApplied", endpoint, undefined);
      },
    });
    const saved = await saveBackup(through, file, saveOptions()).catch(() => undefined);
    expect(saved?.endpoint).toBe(source);
    expect(download.mock.calls).toMatchObject(source === undefined ? [] : [[source, { linearizable: true }]]);
  });

  test("does not reuse a leftover partial file", async () => {
    const { served, file } = await setUp();
    writeFileSync(`${file}.partial`, "left", { mode: 0o644 });
    await saveBackup(fakeClient(served).client, file, saveOptions());
    expect(statSync(file).mode & 0o777).toBe(0o600);
  });

  test("holds its lock until cleanup ends, and never releases another command's lock", async () => {
    const { served, file } = await setUp();
    const partial = `${file}.partial`;
    const { release } = FolderLock.prototype;
    let wasCleared: boolean | undefined;
    replace(FolderLock.prototype, "release", function (this: FolderLock) {
      wasCleared ??= !existsSync(partial);
      return release.call(this);
    });
    const save = (store: Store) => saveBackup(fakeClient(served, store).client, file, saveOptions());
    await expect(save({ parts: () => [] })).rejects.toThrow("sent no snapshot");
    expect(wasCleared).toBe(true);

    mkdirSync(`${partial}.lock`);
    const other = await FolderLock.acquire(`${partial}.lock`);
    for (const attempt of ["first", "second"]) {
      await expect(save({}), attempt).rejects.toMatchObject({ reason: "locked" });
    }
    await other.release();
  });

  test("releases its lock when cleanup fails", async () => {
    const { served, target, file } = await setUp();
    const { rm } = fileSystem;
    replace(fileSystem, "rm", async (...args: Parameters<typeof rm>) => {
      if (args[0] === `${file}.partial` && existsSync(args[0])) throw systemError("EIO");
      return rm(...args);
    });
    const saved = saveBackup(fakeClient(served, { parts: () => [] }).client, file, saveOptions());
    await expect(saved).rejects.toThrow();
    expect(readdirSync(target)).toEqual(["backup.partial"]);
  });

  test("does not report an unwritable lock as held by another command", async () => {
    const { served, target, file } = await setUp();
    replace(FolderLock, "acquire", () => Promise.reject(systemError("ENOSPC")));
    const saved = saveBackup(fakeClient(served).client, file, saveOptions());
    await expect(saved).rejects.toMatchObject({ reason: "backupUnwritable" });
    expect(readdirSync(target)).toEqual([]);
  });

  test("rejects an existing file without overwrite, before any request", async () => {
    const { served, file } = await setUp();
    writeFileSync(file, "older");
    const { client, asked } = fakeClient(served);
    const refused = saveBackup(client, file, saveOptions({ overwrite: false }));
    await expect(refused).rejects.toMatchObject({ reason: "fileExists" });
    expect(asked).toEqual([]);
    expect(readFileSync(file, "utf8")).toBe("older");
  });

  test("does not replace a file that appears just before it acquires the lock", async () => {
    const { served, file } = await setUp();
    beforeLock(() => writeFileSync(file, "another"));
    const refused = saveBackup(fakeClient(served).client, file, saveOptions({ overwrite: false }));
    await expect(refused).rejects.toMatchObject({ reason: "fileExists" });
    expect(readFileSync(file, "utf8")).toBe("another");
  });

  const cutAfter = (count: number): Parts =>
    function* (served) {
      yield* [...allParts(served)].slice(0, count);
      throw new Error("cut off");
    };
  test.each<[string, Store, RegExp]>([
    ["no leader is known", { leader: undefined }, /no leader/],
    ["the stream is empty", { parts: () => [] }, /sent no snapshot/],
    ["the stream breaks at once", { parts: cutAfter(0) }, /cut off/],
    ["the stream breaks after the description", { parts: cutAfter(1) }, /cut off/],
    ["the stream breaks in the body", { parts: cutAfter(2) }, /cut off/],
    ["a part is missing", { parts: (served) => [...allParts(served)].slice(0, -1) }, /damaged/],
    [
      "the body does not match its checksum",
      { parts: ({ info, body }) => allParts({ info, body: Buffer.from(body).fill(7, 60, 61) }) },
      /damaged/,
    ],
  ])("keeps the old file and can be retried when %s", async (_, store, problem) => {
    const { served, target, file } = await setUp();
    writeFileSync(file, "older");
    await expect(saveBackup(fakeClient(served, store).client, file, saveOptions())).rejects.toThrow(problem);
    expect(readdirSync(target)).toEqual(["backup"]);
    expect(readFileSync(file, "utf8")).toBe("older");
    await saveBackup(fakeClient(served).client, file, saveOptions());
    expect(readdirSync(target)).toEqual(["backup"]);
    expect(await servedFrom(file)).toEqual(served);
    expect(openIn(target)).toEqual([]);
  });

  test("fails if the folder does not exist", async () => {
    const { served, target } = await setUp();
    const saved = saveBackup(fakeClient(served).client, join(target, "none", "backup"), saveOptions());
    await expect(saved).rejects.toMatchObject({ reason: "backupUnwritable" });
    expect(readdirSync(target)).toEqual([]);
  });

  test("is not corrupted by concurrent saves to the same file", async () => {
    const { served, target, file } = await setUp();
    const save = (onProgress: () => void) =>
      saveBackup(fakeClient(served).client, file, saveOptions({ overwrite: false, onProgress }));
    const outcomes = await outcomesDuring(save, () => save(quiet));
    expect(outcomes).toEqual(new Set(["locked", "fileExists"]));
    expect(readdirSync(target)).toEqual(["backup"]);
    expect(await servedFrom(file)).toEqual(served);
  });

  test("leaves nothing behind when cancelled", async () => {
    const { served, target, file } = await setUp();
    const controller = new AbortController();
    const parts: Parts = function* (from) {
      yield* [...allParts(from)].slice(0, 2);
      controller.abort();
      throw new Error("the stream has ended");
    };
    const { client } = fakeClient(served, { parts });
    const request = saveOptions({ signal: controller.signal });
    await expect(saveBackup(client, file, request)).rejects.toMatchObject({ reason: "interrupted" });
    expect(readdirSync(target)).toEqual([]);
  });

  test("keeps the old file when cancelled after the download has finished", async () => {
    const { served, target, file } = await setUp();
    writeFileSync(file, "older");
    const controller = new AbortController();
    const parts: Parts = function* (from) {
      yield* allParts(from);
      controller.abort();
    };
    const request = saveOptions({ signal: controller.signal });
    const saved = saveBackup(fakeClient(served, { parts }).client, file, request);
    await expect(saved).rejects.toMatchObject({ reason: "interrupted" });
    expect(readdirSync(target)).toEqual(["backup"]);
    expect(readFileSync(file, "utf8")).toBe("older");
  });
});

describe("restoring a backup", () => {
  const members = new Map([
    [1n, "127.0.0.1:1"],
    [2n, "127.0.0.1:2"],
  ]);

  /** Reads the complete state that a node would start with. */
  async function stateOf({ dataDir: folder, id, clusterId }: RestoreOptions) {
    const snapshots = await SnapshotFiles.open(join(folder, "snapshots"));
    const dir = join(folder, "log");
    const log = await LmdbStorage.open({ dir, clusterId, nodeId: BigInt(id), snapshots });
    await using store = await KvStateMachine.open({ dir: join(folder, "kv") });
    const { storage, membership } = log;
    // A member that is added later receives this snapshot.
    const latest = snapshots.latest();
    const { snapshotId } = fromBinary(SnapshotDescriptorSchema, latest?.data ?? new Uint8Array());
    const reader = await snapshots.openRead(snapshotId);
    await using added = await KvStateMachine.open({ dir: temporaryFolder() });
    await added.restore(INDEX, inChunks(Buffer.from(await reader.read(0, reader.sizeBytes)), 100));
    expect(await snapshotBytes(added)).toEqual(await snapshotBytes(store));
    await reader.close();
    const state = {
      raft: storage.initialState(),
      membership,
      first: storage.firstIndex(),
      last: storage.lastIndex(),
      snapshot: latest?.metadata,
      store: [store.appliedIndex, store.recordCount],
      values: Array.from({ length: KEYS }, (_, at) => store.get(`key-${at}`)),
    };
    await log.close();
    return state;
  }

  test("gives every member the same state, even after failed attempts", async () => {
    const { folder, file } = await newBackup();
    const first = restoreOptions(join(folder, "first"), { members });
    const steps: string[] = [];
    const { sizeBytes } = (await servedFrom(file)).info;
    const { store } = await restoreBackup(file, {
      ...first,
      onProgress: ({ step, doneBytes, totalBytes }) =>
        void steps.push(`${step} ${doneBytes} of ${totalBytes}`),
    });
    expect(store).toEqual({ revision: REVISION, keys: REVISION, sessions: 0n });
    expect(steps).toEqual(
      ["checked", "copied", "restored"].map((what) => `${what} ${sizeBytes} of ${sizeBytes}`),
    );
    const state = await stateOf(first);
    expect(state).toMatchObject({
      raft: {
        hardState: { term: TERM, vote: 0n, commit: INDEX },
        confState: { voters: [1n, 2n], learners: [] },
      },
      membership: {
        index: INDEX,
        pendingJumps: 1,
        confState: { voters: [1n, 2n] },
        addresses: [...members].map(([id, address]) => ({ id, address })),
      },
      first: INDEX + 1n,
      last: INDEX,
      snapshot: { index: INDEX, term: TERM, confState: { voters: [1n, 2n] } },
      store: [INDEX, BigInt(KEYS)],
    });

    const second = restoreOptions(join(folder, "second"), { members, id: 2n });
    for (const step of steps.keys()) {
      let seen = 0;
      const onProgress = (): void => {
        if (seen === step) throw new Error("interrupted");
        seen += 1;
      };
      const interrupted = restoreBackup(file, { ...second, onProgress });
      await expect(interrupted).rejects.toThrow("interrupted");
      expect(readdirSync(folder).toSorted(), steps[step]).toEqual(["backup", "first"]);
    }
    await restoreBackup(file, second);
    expect(openIn(folder)).toEqual([]);
    expect(await stateOf(second)).toEqual(state);
  });

  test("is not corrupted by concurrent restores into the same folder", async () => {
    const { folder, file } = await newBackup();
    const request = restoreOptions(join(folder, "node"), { members });
    let count = 0;
    const outcomes = await outcomesDuring(
      (onProgress) => restoreBackup(file, { ...request, onProgress }),
      () => restoreBackup(file, { ...request, clusterId: count++ % 2 === 0 ? "new" : "old" }),
    );
    expect(outcomes).toEqual(new Set(["locked", "usage", "folderNotEmpty"]));
    expect(readdirSync(folder).toSorted()).toEqual(["backup", "node"]);
    expect(await stateOf(request)).toMatchObject({
      store: [INDEX, BigInt(KEYS)],
      last: INDEX,
    });
  });

  test("accepts a folder that has only the files of a desktop", async () => {
    const { folder, file } = await newBackup();
    const data = join(folder, "node");
    mkdirSync(data);
    addDesktopFiles(data);
    const request = restoreOptions(data, { members });
    await restoreBackup(file, request);
    expect(await stateOf(request)).toMatchObject({ last: INDEX });
  });

  test("rejects invalid or unsafe options and changes nothing", async () => {
    const { folder, file } = await newBackup();
    const data = join(folder, "node");
    const refusalOf = async (more: Partial<RestoreOptions>, path = data, from = file) => {
      const outcome = restoreBackup(from, restoreOptions(path, { members, ...more }));
      return outcome.then(
        () => "restored",
        (error: Error) => error.message,
      );
    };
    expect(await refusalOf({ id: 3n })).toMatch(/lists 1, 2 but not this node, 3/);
    expect(await refusalOf({ clusterId: "old" })).toMatch(/--reuse-cluster-id/);
    expect(await refusalOf({}, data, join(folder, "none"))).toMatch(/cannot be read/);
    expect(await refusalOf({ members: new Map([[1, "nowhere"]]) })).toMatch(/address of node 1/);
    expect(existsSync(data)).toBe(false);
    mkdirSync(data);
    writeFileSync(join(data, "mine"), "mine");
    expect(await refusalOf({})).toMatch(/is not empty/);
    expect(await refusalOf({}, join(data, "mine"))).toMatch(/cannot be used/);
    expect(readFileSync(join(data, "mine"), "utf8")).toBe("mine");
    expect(readdirSync(folder).toSorted()).toEqual(["backup", "node"]);
  });

  test.each([
    { holds: [], reason: "folderUnusable" },
    { holds: ["lost+found"], reason: "folderNotEmpty" },
  ])("rejects a mount point that holds $holds, and suggests a subfolder", async ({ holds, reason }) => {
    const { folder, file } = await newBackup();
    const volume = join(realpathSync(folder), "volume");
    mkdirSync(volume);
    for (const name of holds) mkdirSync(join(volume, name));
    mountAt(volume);
    const progress = vi.fn();
    await expect(
      restoreBackup(file, restoreOptions(volume, { members, onProgress: progress })),
    ).rejects.toMatchObject({
      reason,
      message: expect.stringContaining(`--data ${join(volume, "data")}`),
    });
    expect(progress).not.toHaveBeenCalled();
    await restoreBackup(file, restoreOptions(join(volume, "data"), { members }));
    expect(readdirSync(volume).toSorted()).toEqual(["data", ...holds]);
  });

  test("follows a symlink to an empty folder", async () => {
    const { folder, file } = await newBackup();
    const [link, real] = [join(folder, "link"), join(folder, "real")];
    mkdirSync(real);
    symlinkSync(real, link);
    await restoreBackup(file, restoreOptions(link));
    for (const path of [link, real])
      expect(readdirSync(path).toSorted(), path).toEqual(["kv", "log", "snapshots"]);
  });

  test.each([
    ["750", "750"],
    ["500", "700"],
    ["755", "750"],
  ])(
    "keeps an empty folder's mode %s, with full access for the owner and none for other users",
    async (before, after) => {
      const { folder, file } = await newBackup();
      const data = join(folder, "node");
      mkdirSync(data, { mode: before });
      await restoreBackup(file, restoreOptions(data));
      expect((statSync(data).mode & 0o777).toString(8)).toBe(after);
    },
  );

  test("syncs after the final rename", async () => {
    const { folder, file } = await newBackup();
    const steps = await stepsOf(() => restoreBackup(file, restoreOptions(join(folder, "node"))));
    expect(steps.slice(-2)).toEqual(["rename", "sync"]);
  });

  test("creates and syncs missing parent folders", async () => {
    const { folder, file } = await newBackup();
    const data = join(folder, "var", "lib", "node");
    const flushed = flushedFolders();
    await restoreBackup(file, restoreOptions(data));
    expect(flushed).toEqual(expect.arrayContaining([data, dirname(data), dirname(dirname(data))]));
    const closedToOthers = statSync(dirname(data)).mode & ~0o007;
    expect(statSync(data).mode, "the folder has the default mode, except for other users").toBe(
      closedToOthers,
    );
  });

  test("does not replace a folder that gains a file during the restore", async () => {
    const { folder, file } = await newBackup();
    const data = join(folder, "node");
    mkdirSync(data);
    const restored = restoreBackup(
      file,
      restoreOptions(data, { onProgress: () => writeFileSync(join(data, "mine"), "") }),
    );
    await expect(restored).rejects.toThrow();
    expect([readdirSync(folder), readdirSync(data)]).toEqual([["backup", "node"], ["mine"]]);
  });

  test("does not replace data that appears just before it acquires the lock", async () => {
    const { folder, file } = await newBackup();
    const data = join(folder, "node");
    beforeLock(() => mkdirSync(join(data, "log"), { recursive: true }));
    const restored = restoreBackup(file, restoreOptions(data));
    await expect(restored).rejects.toMatchObject({ reason: "folderNotEmpty" });
    expect(openIn(folder)).toEqual([]);
  });

  test("requires free space of five times the backup's size", async () => {
    const { folder, file } = await newBackup();
    const needed = 5 * (await servedFrom(file)).body.length;
    const real = await fileSystem.statfs(folder);
    // Later steps check the free space again.
    const free = [needed - 1, needed].map((bavail) => ({ ...real, bsize: 1, frsize: 1, bavail }));
    const disk = join(folder, "disk");
    replace(fileSystem, "statfs", async (path: string) => (path.startsWith(disk) && free.shift()) || real);
    const restore = () => restoreBackup(file, restoreOptions(join(disk, "node")));
    await expect(restore()).rejects.toMatchObject({ reason: "noSpace" });
    expect(readdirSync(disk)).toEqual([]);
    await expect(restore()).resolves.toBeDefined();
  });
});

/** Makes the folder's contents appear to be on another device, since a real mount requires root. */
function mountAt(folder: string): void {
  const { stat } = fileSystem;
  replace(fileSystem, "stat", async (path: string) => {
    const stats = await stat(path);
    if (path.startsWith(folder)) stats.dev += 1;
    return stats;
  });
}
