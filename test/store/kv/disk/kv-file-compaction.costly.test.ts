// Repeated file compaction keeps all metadata, and a failed compaction blocks nothing.

import { statSync, writeFileSync } from "node:fs";
import fileSystem from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { basename, join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import { expect, onTestFinished, test, vi } from "vitest";
import { WriteIdSchema } from "../../../../src/gen/raftnode/common_pb.js";
import {
  encodeAllowFormat,
  encodeDelete,
  encodeGrantLease,
  encodeRevokeLease,
  encodeSet,
} from "../../../../src/store/kv/commands/kv-command.js";
import { KvStore } from "../../../../src/store/kv/disk/kv-store.js";
import { NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { RecordingLogger } from "../../../raft/transport/support/doubles.js";
import { beforeFileOperations } from "../../../support/failing-files.js";
import { storedFiles } from "../../../support/stored-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { authCommand, inChunks, snapshotBytes, watchableEvents } from "../support.js";

async function openMachine(dir = temporaryFolder()) {
  const logger = new RecordingLogger();
  const machine = await KvStateMachine.open({ dir, logger, flushDelayMs: 3_600_000 });
  onTestFinished(() => machine.close().catch(() => undefined));
  const apply = async (...all: readonly Uint8Array[]) => {
    const first = machine.appliedIndex + 1n;
    const commands = all.map((data, at) => ({ index: first + BigInt(at), term: 1n, data }));
    await machine.apply(commands, first + BigInt(all.length) - 1n);
  };
  return { dir, machine, apply, logger };
}

type Opened = Awaited<ReturnType<typeof openMachine>>;

/** Leaves most of the file free. */
async function createFreeSpace({ machine, apply }: Opened): Promise<void> {
  await apply(encodeSet("large", Buffer.alloc(1_000_000)));
  await machine.flush();
  await apply(encodeDelete("large"));
  await machine.flush();
}

/** Returns commands that create, change and remove metadata: leases, sessions and users. */
function metadataOf(number: number): Uint8Array[] {
  const [id, other] = [BigInt(10 * number), BigInt(10 * number + 1)];
  const writeId = (client: number) =>
    create(WriteIdSchema, { clientId: Buffer.alloc(16, client), sequence: BigInt(number) });
  return [
    encodeGrantLease(id, 1_000),
    encodeGrantLease(other, 1_000),
    encodeRevokeLease(id - 10n),
    encodeSet(`leased ${number}`, Buffer.from("1"), { leaseId: id, writeId: writeId(number) }),
    encodeSet("counted", Buffer.from(`${number}`), { writeId: writeId(0) }),
    authCommand({ case: "userAdd", value: { name: `user ${number}` } }),
  ];
}

const isCopy = ({ path }: KvStore) => basename(path).startsWith("compacted-");

/** Runs once, when the records are being copied. */
function whileCopying(run: () => Promise<void>): void {
  const { write } = KvStore.prototype;
  const copying = vi.spyOn(KvStore.prototype, "write").mockImplementation(async function (
    this: KvStore,
    ...given
  ) {
    if (!isCopy(this)) return write.apply(this, given);
    copying.mockRestore();
    await run();
    return write.apply(this, given);
  });
  onTestFinished(() => copying.mockRestore());
}

test("repeated compaction keeps leases, sessions, users and concurrent changes to them", async () => {
  const opened = await openMachine();
  const { machine, apply, dir } = opened;
  await apply(encodeAllowFormat(NEWEST_COMMAND_FORMAT));
  // More than 1,000 changed keys are copied in an extra pass, before writers block for the rest.
  for (const [round, keys] of [3, 1_500, 3].entries()) {
    await createFreeSpace(opened);
    await apply(...metadataOf(3 * round + 1));
    await machine.flush();
    const before = machine.fileBytes;
    whileCopying(async () => {
      await apply(...metadataOf(3 * round + 2));
      await apply(...Array.from({ length: keys }, (_, at) => encodeSet(`${round}/${at}`, Buffer.from("1"))));
      await machine.flush();
      await apply(...metadataOf(3 * round + 3));
    });
    await machine.compactFile();
    expect(machine.fileBytes).toBeLessThan(before);
  }
  const [body, history] = [await snapshotBytes(machine), watchableEvents(machine.history)];
  await machine.close();
  const { machine: again } = await openMachine(dir);
  expect((await snapshotBytes(again)).equals(body)).toBe(true);
  expect(watchableEvents(again.history)).toEqual(history);
});

const FAILURES: Readonly<Record<string, () => { mockRestore(): void }>> = {
  "the disk is full": () => {
    const { statfs } = fileSystem;
    const statfsSpy = vi.spyOn(fileSystem, "statfs").mockImplementationOnce(async (folder) => {
      statfsSpy.mockRestore();
      syncBuiltinESMExports();
      return Object.assign(await statfs(folder), { bavail: 1 });
    });
    syncBuiltinESMExports();
    return statfsSpy;
  },
  "the copy cannot be written": () => {
    const { write } = KvStore.prototype;
    const writing = vi.spyOn(KvStore.prototype, "write").mockImplementation(function (
      this: KvStore,
      ...given
    ) {
      if (!isCopy(this)) return write.apply(this, given);
      writing.mockRestore();
      return Promise.reject(new Error("the disk is broken"));
    });
    return writing;
  },
};

/** Operations that replace the file. A power cut can bring back the old file until the folder is synced. */
const REPLACEMENTS: Readonly<Record<string, (machine: KvStateMachine) => Promise<void>>> = {
  compacted: (machine) => machine.compactFile(),
  restored: async (machine) =>
    machine.restore(machine.appliedIndex, inChunks(await snapshotBytes(machine), 1_000)),
  cleared: (machine) => machine.clear(),
};

test.skipIf(process.platform === "win32").each(Object.entries(REPLACEMENTS))(
  "the folder is synced after a store is %s",
  async (_, replace) => {
    const opened = await openMachine();
    await createFreeSpace(opened);
    const path = join(opened.dir, "state.mdb");
    const { open } = fileSystem;
    /** The file that had the name whenever its folder was flushed. */
    const flushed: (number | undefined)[] = [];
    const opening = vi.spyOn(fileSystem, "open").mockImplementation((file, ...options) => {
      if (file === opened.dir) flushed.push(statSync(path, { throwIfNoEntry: false })?.ino);
      return open(file, ...options);
    });
    onTestFinished(() => {
      opening.mockRestore();
      syncBuiltinESMExports();
    });
    syncBuiltinESMExports();
    await replace(opened.machine);
    expect(flushed).toContain(statSync(path).ino);
  },
);

test.each(Object.entries(REPLACEMENTS))(
  "the file can be compacted again after a store is %s",
  async (_, replace) => {
    const opened = await openMachine();
    const { machine } = opened;
    await createFreeSpace(opened);
    await replace(machine);
    await createFreeSpace(opened);
    const before = machine.fileBytes;
    await machine.compactFile();
    expect(machine.fileBytes).toBeLessThan(before / 2);
  },
);

test.each(["close", "clear"] as const)("%s() waits until a running compaction is cancelled", async (end) => {
  const opened = await openMachine();
  await createFreeSpace(opened);
  const closing = vi.spyOn(KvStore.prototype, "close");
  onTestFinished(() => closing.mockRestore());
  let ended: Promise<void> | undefined;
  whileCopying(async () => {
    ended = opened.machine[end]();
    await setImmediate();
  });
  await opened.machine.compactFile();
  await ended;
  const closed = closing.mock.contexts.map((store) => store instanceof KvStore && basename(store.path));
  expect(closed.slice(0, 2)).toEqual([expect.stringMatching(/^compacted/), "state.mdb"]);
});

test("clear() frees the old file before it creates one, since the disk may be full", async () => {
  const { machine } = await openMachine();
  const { create: createStore } = KvStore;
  const sizes: number[] = [];
  const creating = vi.spyOn(KvStore, "create").mockImplementation((path) => {
    sizes.push(machine.fileBytes);
    return createStore(path);
  });
  onTestFinished(() => creating.mockRestore());
  await machine.clear();
  expect(sizes).toEqual([0]);
});

test.skipIf(process.platform === "win32")("a new store syncs its folder and the parent folder", async () => {
  const parent = temporaryFolder();
  const opening = vi.spyOn(fileSystem, "open");
  onTestFinished(() => {
    opening.mockRestore();
    syncBuiltinESMExports();
  });
  syncBuiltinESMExports();
  const { dir } = await openMachine(join(parent, "kv"));
  expect(opening.mock.calls.map(([path]) => path)).toEqual(expect.arrayContaining([parent, dir]));
});

test("a reader of the old file can finish after other readers have released it", async () => {
  const opened = await openMachine();
  const { machine } = opened;
  await opened.apply(encodeSet("kept", Buffer.alloc(3_000_000, "x")));
  await createFreeSpace(opened);
  const expected = await snapshotBytes(machine);
  const [first, second] = [await machine.snapshot(), await machine.snapshot()];
  const { fileBytes } = machine;
  const compacted = machine.compactFile();
  await expect.poll(() => machine.fileBytes, { interval: 1 }).toBeLessThan(fileBytes);
  // Once this is flushed, only the two snapshots keep the old file open.
  await opened.apply(encodeSet("later", Buffer.from("1")));
  await machine.flush();
  first.release();
  await setImmediate();
  const chunks: Uint8Array[] = [];
  await second.write(async (chunk) => void chunks.push(Uint8Array.from(chunk)));
  expect(Buffer.concat(chunks).equals(expected)).toBe(true);
  second.release();
  await compacted;
});

test("a file is not compacted while only a small share of it is free", async () => {
  const opened = await openMachine();
  const { machine, apply } = opened;
  await apply(encodeSet("kept", Buffer.alloc(7_000_000)));
  await createFreeSpace(opened);
  const { ino } = statSync(join(opened.dir, "state.mdb"));
  await machine.compactFile();
  expect(statSync(join(opened.dir, "state.mdb")).ino).toBe(ino);
  await apply(encodeDelete("kept"));
  await machine.flush();
  const before = machine.fileBytes;
  await machine.compactFile();
  expect(statSync(join(opened.dir, "state.mdb")).ino).not.toBe(ino);
  const { fileBytes } = machine;
  expect(opened.logger.lines).toMatchObject([
    { level: "info", fields: { fileBytes, givenBackBytes: before - fileBytes } },
  ]);
});

test("opening a store removes the leftovers of an interrupted compaction", async () => {
  const { machine, dir } = await openMachine();
  await machine.close();
  for (const name of ["compacted-7.mdb", "compacted-7.mdb-lock"])
    writeFileSync(join(dir, name), "partial file");
  await openMachine(dir);
  expect(storedFiles(dir)).toEqual(["state.mdb", "state.mdb-writer-lock"]);
});

test.skipIf(process.platform === "win32")(
  "a swap that cannot be synced fails the store without losing data",
  async () => {
    const opened = await openMachine();
    await opened.apply(encodeSet("a", Buffer.from("1")));
    await createFreeSpace(opened);
    const expected = await snapshotBytes(opened.machine);
    let isRenamed = false;
    const compacting = beforeFileOperations(
      () => opened.machine.compactFile(),
      (name) => {
        isRenamed ||= name === "rename";
        return isRenamed && name === "sync" ? Promise.reject(new Error("the disk is broken")) : undefined;
      },
    );
    await expect(compacting).rejects.toMatchObject({ code: "writeFailed" });
    await expect(opened.apply(encodeSet("a", Buffer.from("2")))).rejects.toMatchObject({
      code: "writeFailed",
    });
    await opened.machine.close();
    const { machine: again } = await openMachine(opened.dir);
    expect((await snapshotBytes(again)).equals(expected)).toBe(true);
  },
);

test("compaction proceeds if the free space cannot be determined", async () => {
  const opened = await openMachine();
  await createFreeSpace(opened);
  const before = opened.machine.fileBytes;
  const statfsSpy = vi.spyOn(fileSystem, "statfs").mockRejectedValue(new Error("no such call"));
  const restore = (): void => {
    statfsSpy.mockRestore();
    syncBuiltinESMExports();
  };
  onTestFinished(restore);
  syncBuiltinESMExports();
  await opened.machine.compactFile();
  restore();
  expect(opened.machine.fileBytes).toBeLessThan(before);
});

test.each(Object.entries(FAILURES))(
  "when %s, compaction rejects, cleans up and lets other stores proceed",
  async (_, fail) => {
    const stores = [await openMachine(), await openMachine()];
    for (const opened of stores) await createFreeSpace(opened);
    const before = stores.map(({ machine }) => machine.fileBytes);
    const failing = fail();
    onTestFinished(() => failing.mockRestore());
    const outcomes = await Promise.allSettled(stores.map(({ machine }) => machine.compactFile()));
    failing.mockRestore();
    expect(outcomes.map(({ status }) => status)).toEqual(["rejected", "fulfilled"]);
    const [first, second] = stores;
    expect(first?.machine.fileBytes).toBe(before[0]);
    expect(second?.machine.fileBytes).toBeLessThan(before[1] ?? 0);
    expect(storedFiles(first?.dir ?? "")).toEqual(["state.mdb", "state.mdb-writer-lock"]);
    await first?.apply(encodeSet("a", Buffer.from("1")));
    await first?.machine.compactFile();
    expect(first?.machine.fileBytes).toBeLessThan(before[0] ?? 0);
  },
);

test("a file shrinks after scattered deletes, and is then left alone", async () => {
  const { dir, machine, apply } = await openMachine();
  const keys = Array.from({ length: 6_000 }, (_, at) => String(at).padStart(5, "0"));
  await apply(...keys.map((key) => encodeSet(key, Buffer.alloc(300))));
  await machine.flush();
  const file = () => statSync(join(dir, "state.mdb"));
  const full = file();
  // Small transactions reuse their free pages.
  while (keys.length > 0) {
    await apply(...keys.splice(0, 150).flatMap((key, at) => (at % 3 === 0 ? [] : encodeDelete(key))));
    await machine.flush();
  }
  await machine.compactFile();
  const compacted = file();
  await machine.compactFile();
  expect([compacted.size < full.size / 2, file().ino]).toEqual([true, compacted.ino]);
});
