// Small files that a process rewrites occasionally. If any one operation fails, the file holds the old or the new text, and the
// next write succeeds.

import { execFileSync } from "node:child_process";
import { constants, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { open, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, test } from "vitest";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { writeAtomically } from "../../../src/server/files/atomic-write.js";
import { DurableTextFile } from "../../../src/server/files/durable-text-file.js";
import { DiskProbe } from "../../../src/server/monitoring/disk-probe.js";
import { FolderEpoch } from "../../../src/server/process/peers/folder-epoch.js";
import { MemberIdentities } from "../../../src/server/process/peers/member-identities.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { beforeFileOperations, failEachFileOperation } from "../../support/failing-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { testUnlessWindows } from "../../support/windows-rules.js";

const CHECK_MS = 10_000;

test("a text is replaced atomically or not at all", async () => {
  const path = join(temporaryFolder(), "text");
  const logger = new RecordingLogger();
  const file = new DurableTextFile(path, logger);
  expect(await file.read()).toBeUndefined();
  await file.write("old");
  const failed = await failEachFileOperation(async (nth, failing) => {
    await file.write("old");
    const outcome = await failing(() => file.write(`new ${nth}`)).catch((error: unknown) => error);
    const text = readFileSync(path, "utf8");
    if (outcome === undefined) expect(text).toBe(`new ${nth}`);
    else expect(["old", `new ${nth}`]).toContain(text);
    // A failed background write is only logged, and writes queued meanwhile are not lost.
    await failing(async () => {
      for (const soon of ["first", "between", "last"]) file.writeSoon(() => soon);
      await file.idle();
    });
    expect(["first", "last"]).toContain(await file.read());
    file.writeSoon(() => "again");
    await file.idle();
    expect(await file.read()).toBe("again");
  });
  expect(failed).toEqual(expect.arrayContaining(["open", "sync", "rename"]));
  expect(logger.lines.length).toBeGreaterThan(0);
});

testUnlessWindows("a write syncs the file before the rename and the folder after it", async () => {
  const file = new DurableTextFile(join(temporaryFolder(), "text"), SILENT);
  const steps: string[] = [];
  await beforeFileOperations(
    () => file.write("new"),
    (step) => {
      if (step === "writeFile" || step === "sync" || step === "rename") steps.push(step);
      return undefined;
    },
  );
  expect(steps).toEqual(["writeFile", "sync", "rename", "sync"]);
});

test("a failed write removes its temporary file, unless that has existed before", async () => {
  const dir = temporaryFolder();
  const path = join(dir, "text");
  const write = (temporary: string) => writeFile(temporary, "new", { flag: "wx" });
  mkdirSync(path);
  await expect(writeAtomically(path, write)).rejects.toThrow("rename");
  expect(readdirSync(dir)).toEqual(["text"]);
  writeFileSync(`${path}.tmp`, "dear");
  await expect(writeAtomically(path, write)).rejects.toThrow("EEXIST");
  expect(readFileSync(`${path}.tmp`, "utf8")).toBe("dear");
});

test("an epoch is persisted before it is announced, and a failed write is retried", async () => {
  const dir = temporaryFolder();
  const clock = new ManualClock();
  let term = 1n;
  // The terms of all groups count, regardless of their position.
  const options = { dir, terms: () => [1n, term, 1n], clock, logger: SILENT };
  const epoch = await FolderEpoch.open(options);
  const nextCheck = async () => {
    clock.jump(CHECK_MS);
    const reported = epoch.current;
    await epoch.idle();
    return reported;
  };
  await failEachFileOperation(async (_, failing) => {
    await nextCheck();
    const before = epoch.current;
    expect(await nextCheck()).toBe(before);
    term += 1n;
    expect(await failing(nextCheck)).toBe(before);
    expect((await FolderEpoch.open(options)).current).toBeGreaterThanOrEqual(epoch.current);
    await nextCheck();
    expect(epoch.current).toBe(before + 1n);
  });
  expect((await FolderEpoch.open(options)).current).toBe(epoch.current);
});

test("an unreadable or malformed file is not mistaken for a new folder", async () => {
  const dir = temporaryFolder();
  const parts = { dir, clock: new ManualClock(), logger: SILENT };
  const openers = {
    epoch: () => FolderEpoch.open({ ...parts, terms: () => [] }),
    stores: () => MemberIdentities.open({ ...parts, self: 1n, durableTerm: () => 1n }),
  };
  await openers.stores();
  writeFileSync(join(dir, "epoch"), "7");
  for (const [name, open] of Object.entries(openers)) {
    const unreadable = beforeFileOperations<unknown>(open, (operation) =>
      operation === "readFile" ? Promise.reject(new Error("EIO")) : undefined,
    );
    await expect(unreadable, name).rejects.toThrow("EIO");
    await open();
    for (const text of ["", "7 "]) {
      writeFileSync(join(dir, name), text);
      await expect(open(), name).rejects.toMatchObject({ code: "inconsistent", file: join(dir, name) });
      expect(readFileSync(join(dir, name), "utf8")).toBe(text);
    }
  }
});

test("the probe detects a disk that rejects writes, and its recovery", async () => {
  const dir = join(temporaryFolder(), "disk");
  const clock = new ManualClock();
  const probe = new DiskProbe(dir, clock);
  const check = () =>
    probe.probe().then(
      () => "sound",
      ({ message }: Error) => (message.includes("ENOENT") ? "gone" : message),
    );
  expect(await check()).toBe("gone");
  mkdirSync(dir);
  // The result is cached, so many callers cost only one write.
  clock.jump(4_999);
  expect(await check()).toBe("gone");
  clock.jump(1);
  expect(await Promise.all([check(), check()])).toEqual(["sound", "sound"]);
  rmSync(dir, { recursive: true });
  clock.jump(4_999);
  expect(await check()).toBe("sound");
  clock.jump(1);
  expect(await check()).toBe("gone");
  expect(clock.timerCount).toBe(0);
});

test("a blocked event loop does not fail the probe of the disk", async () => {
  const clock = new ManualClock();
  const outcome = new DiskProbe(temporaryFolder(), clock, () => false).probe();
  await clock.stall(10_000);
  await expect(outcome).resolves.toBeUndefined();
  expect(clock.timerCount).toBe(0);
});

test.skipIf(process.platform === "win32")(
  "a hung disk is probed once and fails until it responds",
  async () => {
    const dir = temporaryFolder();
    const clock = new ManualClock();
    const probe = new DiskProbe(dir, clock, () => false);
    const path = join(dir, "disk-probe");
    // A write to a FIFO blocks until it has a reader.
    execFileSync("mkfifo", [path]);
    let opened = 0;
    const checkTwice = async () => {
      for (let time = 0; time < 2; time += 1) {
        const rejection = expect(probe.probe()).rejects.toThrow(
          /has not finished within 2000 ms: check its disk/,
        );
        await clock.advance(5_000);
        await rejection;
      }
    };
    await beforeFileOperations(checkTwice, (name) => {
      if (name === "open") opened += 1;
      return undefined;
    });
    // Each open would occupy one of the process's threads until the disk responds.
    expect(opened).toBe(1);
    const reader = await open(path, constants.O_RDONLY | constants.O_NONBLOCK);
    // The blocked writer now finishes, one way or another.
    await expect(probe.probe()).rejects.toThrow();
    await reader.close();
    rmSync(path);
    await clock.advance(5_000);
    await probe.probe();
    expect(clock.timerCount).toBe(0);
  },
);
