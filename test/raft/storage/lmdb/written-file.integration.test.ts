// The log and the files of state machines, in surroundings that the node does not control: folders that disappear, a thread pool
// that the program fills, and the drive cache of macOS.

import { execFileSync } from "node:child_process";
import { closeSync, constants, cpSync, openSync, renameSync, rmSync } from "node:fs";
import { open } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { LmdbRecordStore } from "../../../../src/database/state/lmdb-record-store.js";
import { DiskProbe } from "../../../../src/server/monitoring/disk-probe.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { entriesOf, fileHandles, MEMBERS, onPlatform, openLog, writeOf } from "../support.js";

type Write = () => Promise<void>;

const WRITERS: Readonly<Record<string, (dir: string) => Promise<Write>>> = {
  async "the log"(dir) {
    const log = await openLog(dir, { bootstrap: MEMBERS });
    return () => {
      const index = Number(log.storage.lastIndex()) + 1;
      return log.append(writeOf(entriesOf(index, index, 1)));
    };
  },
  "a durable machine": openMachine,
};

async function openMachine(dir: string): Promise<Write> {
  const store = await LmdbRecordStore.open(dir);
  onTestFinished(() => store.close());
  return () => store.write([["key", "value"]], store.appliedIndex + 1n);
}

function fakeTime(): void {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
  onTestFinished(() => void vi.useRealTimers());
}

/** Blocks every thread of the pool in opening a named pipe, until the returned function is called. */
function fillThreadPool(): () => Promise<void> {
  const pipe = join(temporaryFolder(), "pipe");
  execFileSync("mkfifo", [pipe]);
  const threads = Number(process.env["UV_THREADPOOL_SIZE"] ?? 4);
  const readers = Array.from({ length: threads }, () => open(pipe, "r"));
  return async () => {
    const writer = openSync(pipe, constants.O_RDWR);
    for (const reader of readers) await (await reader).close();
    closeSync(writer);
  };
}

describe.each(Object.entries(WRITERS))("%s", (_, openIn) => {
  // Windows neither deletes nor moves a folder with open files, and has no named pipes in its file system.
  const onUnix = test.skipIf(process.platform === "win32");

  onUnix.each<[string, (dir: string) => void]>([
    ["deleted", (dir) => rmSync(dir, { recursive: true })],
    ["moved", (dir) => renameSync(dir, `${dir}-moved`)],
    [
      "replaced by a copy",
      (dir) => {
        renameSync(dir, `${dir}-moved`);
        cpSync(`${dir}-moved`, dir, {
          recursive: true,
          filter: (name) => !basename(name).startsWith("lock-"),
        });
      },
    ],
  ])("refuses writes once its folder was %s", async (_how, change) => {
    fakeTime();
    const dir = join(temporaryFolder(), "data");
    const write = await openIn(dir);
    await write();
    change(dir);
    vi.advanceTimersByTime(100);
    await expect(write()).rejects.toMatchObject({
      code: "unreachable",
      message: expect.stringContaining("deleted, moved or replaced"),
    });
  });

  test("does not take a change of the working directory for a deleted folder", async () => {
    fakeTime();
    const [before, folder] = [process.cwd(), temporaryFolder()];
    onTestFinished(() => process.chdir(before));
    process.chdir(folder);
    const write = await openIn("data");
    process.chdir(dirname(folder));
    vi.advanceTimersByTime(100);
    await expect(write()).resolves.toBeUndefined();
    process.chdir(folder);
  });

  onUnix("waits for a busy thread pool beyond the watchdog's limit", async () => {
    fakeTime();
    const write = await openIn(temporaryFolder());
    const release = fillThreadPool();
    const outcome = write().catch((error: unknown) => error);
    await nextTurn();
    await vi.advanceTimersByTimeAsync(100_000);
    await release();
    expect(await outcome).toBeUndefined();
  });
});

test("on macOS, a durable machine is flushed once more before a write is acknowledged", async () => {
  const write = await openMachine(temporaryFolder());
  const sync = vi.spyOn(await fileHandles(), "sync").mockRejectedValue(new Error("EIO: the flush failed"));
  onTestFinished(() => sync.mockRestore());
  await expect(onPlatform("linux", write)).resolves.toBeUndefined();
  await expect(onPlatform("darwin", write)).rejects.toMatchObject({
    code: "writeFailed",
    message: expect.stringContaining("the flush failed"),
  });
});

test.skipIf(process.platform === "win32")("the log tells whether its write waits for a thread", async () => {
  const log = await openLog(temporaryFolder(), { bootstrap: MEMBERS });
  const release = fillThreadPool();
  const written = log.append(writeOf(entriesOf(2, 2, 1)));
  await expect
    .poll(() => log.isWaitingForThread)
    .toBe(true)
    .finally(release);
  await written;
  await expect.poll(() => log.isWaitingForThread).toBe(false);
});

test.skipIf(process.platform === "win32")("the disk probe names a busy thread pool", async () => {
  const clock = new ManualClock();
  const probe = new DiskProbe(temporaryFolder(), clock);
  const failure = async (): Promise<unknown> => {
    const outcome = probe.probe().catch(String);
    await clock.advance(5_000);
    return outcome;
  };
  const release = fillThreadPool();
  await expect.poll(failure).toContain("thread pool is busy").finally(release);
  await probe.probe();
});
