// Tests the shared file when an lmdb operation fails or hangs. Pending calls settle, close() finishes, the folder stays locked
// exactly while the file is open, and a restart finds all acknowledged writes. Uses real files and a fake clock.

import { spawnSync } from "node:child_process";
import { constants, copyFileSync, readdirSync, readFileSync, readlinkSync, realpathSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { findHolder } from "../../../../src/raft/storage/folder-lock.js";
import type { GroupLog } from "../../../../src/raft/storage/group-log.js";
import type { GroupLogs } from "../../../../src/raft/storage/group-logs.js";
import { LogEnvironment } from "../../../../src/raft/storage/log/environment.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import type { Clock } from "../../../../src/util/clock.js";
import type { Logger } from "../../../../src/util/logger.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { contents, entriesOf, MEMBERS, numbered, openGroup, openGroups, writeOf } from "../support.js";

const LOG = "raft.mdb";
/** The number of calls of each operation that get a fault, one per run. */
const CALLS = 2;
/** Event loop turns needed for finished work to wake its continuations. */
const QUIET_TURNS = 5;
/** A busy disk may take this long and still succeed. */
const TIMEOUT_MS = 10_000;

/** The asynchronous lmdb operations. */
const OPERATIONS = ["write", "fill", "writeFormat", "writeItems", "prepareForGroups", "close"] as const;

/** A clock whose timers fire in order, one per call of `pass`. */
class TestClock implements Pick<Clock, "nowMs" | "after" | "soon"> {
  readonly #timers = new Set<{ readonly dueMs: number; readonly run: () => void }>();
  #nowMs = 0;

  nowMs(): number {
    return this.#nowMs;
  }

  after(delayMs: number, run: () => void): () => void {
    const timer = { dueMs: this.#nowMs + delayMs, run };
    this.#timers.add(timer);
    return () => this.#timers.delete(timer);
  }

  soon(run: () => void): void {
    setImmediate(run);
  }

  get timers(): number {
    return this.#timers.size;
  }

  /** Advances to the next timer and fires it. */
  pass(): void {
    const [next] = [...this.#timers].sort((a, b) => a.dueMs - b.dueMs);
    if (next === undefined) return;
    this.#timers.delete(next);
    this.#nowMs = next.dueMs;
    next.run();
  }
}

/** Counts lmdb calls, and makes one call of one operation fail or hang. */
class Steps {
  hasHit = false;
  readonly isHit: Promise<void>;
  readonly #undo: (() => void)[] = [];
  #count = 0;
  #inFlight = 0;
  #stuck: { readonly environment: object; readonly released: Promise<void> } | undefined;
  #onHit: () => void = () => {};
  #release: () => void = () => {};

  constructor(
    private readonly name: string,
    private readonly nth: number,
    private readonly failureMode: "fails" | "hangs",
  ) {
    this.isHit = new Promise((resolve) => {
      this.#onHit = resolve;
    });
    const { prototype } = LogEnvironment;
    for (const operation of OPERATIONS) {
      const real = prototype[operation];
      Reflect.set(prototype, operation, this.#watched(operation, real));
      this.#undo.push(() => Reflect.set(prototype, operation, real));
    }
  }

  /** True when nothing is in flight except the hanging call. */
  get isQuiet(): boolean {
    return this.#inFlight === 0 && !process.getActiveResourcesInfo().some((name) => name.startsWith("FSReq"));
  }

  /** Removes the hooks and releases the hanging call. */
  end(): void {
    for (const each of this.#undo) each();
    this.#release();
  }

  #watched(name: string, real: object): object {
    const steps = this;
    return new Proxy(real, {
      apply(_target, environment: object, args: unknown[]) {
        return steps.#run(name, environment, () => Reflect.apply(Object(real), environment, args));
      },
    });
  }

  async #run(name: string, environment: object, real: () => Promise<unknown>): Promise<unknown> {
    if (name === this.name) this.#count += 1;
    if (name === this.name && this.#count === this.nth + 1) {
      this.hasHit = true;
      this.#onHit();
      if (this.failureMode === "fails") throw new Error("EIO: injected failure");
      const released = new Promise<void>((resolve) => {
        this.#release = resolve;
      });
      this.#stuck = { environment, released };
      await released;
    } else if (name === "close" && this.#stuck?.environment === environment) await this.#stuck.released;
    this.#inFlight += 1;
    try {
      return await real();
    } finally {
      this.#inFlight -= 1;
    }
  }
}

/** Runs a workload on three groups and records the acknowledged writes. */
class Workload {
  readonly #acknowledged = new Map<bigint, readonly string[]>();
  #isRemoved = false;

  async run(logs: GroupLogs, snapshots: SnapshotFiles): Promise<void> {
    const groups = await Promise.all(
      [0n, 1n, 2n].map((groupId) => openGroup(logs, groupId, { snapshots, bootstrap: MEMBERS })),
    );
    const each = (run: (log: GroupLog) => Promise<void>) => Promise.all(groups.map(run));
    await each(async (log) => {
      await log.append(writeOf(entriesOf(2, 150, 1), 10));
      this.#acknowledged.set(log.groupId, numbered(11, 150, 1));
    });
    await each((log) => log.compact(10n));
    await logs.removeGroup(2n);
    this.#isRemoved = true;
    await logs.compactFile();
    await each(async (log) => {
      if (log.groupId === 2n) return;
      await log.append(writeOf(entriesOf(151, 155, 1), 10));
      this.#acknowledged.set(log.groupId, numbered(11, 155, 1));
    });
  }

  async requireIn(dir: string): Promise<void> {
    const logs = await openGroups(dir);
    if (this.#isRemoved) expect(logs.isRemoved(2n)).toBe(true);
    for (const [groupId, entries] of this.#acknowledged) {
      if (logs.isRemoved(groupId)) continue;
      const log = await openGroup(logs, groupId, {});
      expect(contents(log)).toEqual(expect.arrayContaining([...entries]));
    }
    await logs.close();
  }
}

/** Returns a logger that collects error messages. */
function errorsTo(logged: string[]): Logger {
  const ignore = (): void => {};
  return { debug: ignore, info: ignore, warn: ignore, error: (_, message) => logged.push(message) };
}

/** Checks for a writable descriptor only, because an unfinished copy may still be reading the file. */
function isWrittenTo(file: string): boolean {
  return readdirSync("/proc/self/fd").some((descriptor) => {
    try {
      const [, flags = ""] =
        /^flags:\s*(\d+)/m.exec(readFileSync(`/proc/self/fdinfo/${descriptor}`, "utf8")) ?? [];
      const access = Number.parseInt(flags, 8) & (constants.O_WRONLY | constants.O_RDWR);
      return access !== 0 && readlinkSync(`/proc/self/fd/${descriptor}`) === file;
    } catch {
      return false;
    }
  });
}

describe.skipIf(process.platform !== "linux").each(["fails", "hangs"] as const)(
  "an lmdb operation that %s",
  (failureMode) => {
    test.each(OPERATIONS)("loses no acknowledged write: %s", async (name) => {
      for (let nth = 0; nth < CALLS; nth += 1) {
        const isHit = await runWithFault(name, nth, failureMode);
        if (nth === 0) expect(isHit).toBe(true);
      }
    });
  },
);

/** A script that leaves its log open, and exits when its event loop is empty. */
const OWNER = `
  const [, logs, snapshots, dir] = process.argv;
  const { LmdbStorage } = await import(logs);
  const { SnapshotFiles } = await import(snapshots);
  const log = await LmdbStorage.open({
    dir, clusterId: "c", nodeId: 1n, snapshots: await SnapshotFiles.open(dir + "/snapshots"),
  });
  await log.compactFile();
`;

test("an idle open log does not keep the process alive", async () => {
  const modules = ["lmdb-storage", "snapshots/snapshot-files"].map(
    (name) => new URL(`../../../../dist/raft/storage/${name}.js`, import.meta.url).href,
  );
  const args = ["--input-type=module", "-e", OWNER, ...modules, temporaryFolder()];
  const { status, stderr } = spawnSync(process.execPath, args, { encoding: "utf8", timeout: 60_000 });
  expect({ status, stderr }).toEqual({ status: 0, stderr: "" });
});

test("opening is logged at info level for group 0, and at debug level for others", async () => {
  const logged: string[] = [];
  const record = (level: string) => (fields: object) =>
    logged.push(`${level}: ${"group" in fields ? fields.group : 0}`);
  const logger = {
    debug: record("debug"),
    info: record("info"),
    warn: record("warn"),
    error: record("error"),
  };
  const logs = await openGroups(temporaryFolder(), { logger });
  for (const groupId of [0n, 7n]) await openGroup(logs, groupId);
  expect(logged).toEqual(["info: 0", "debug: 7"]);
});

test("close() flushes deferred writes before closing the file", async () => {
  const logs = await openGroups(temporaryFolder());
  const groups = await Promise.all([0n, 1n].map((groupId) => openGroup(logs, groupId)));
  await Promise.all(groups.map((log) => log.append(writeOf(entriesOf(2, 5, 1)))));
  const steps: string[] = [];
  const { write, close } = LogEnvironment.prototype;
  vi.spyOn(LogEnvironment.prototype, "write").mockImplementation(async function (
    this: LogEnvironment,
    ...args
  ) {
    const isAccepted = await write.apply(this, args);
    steps.push("written");
    return isAccepted;
  });
  vi.spyOn(LogEnvironment.prototype, "close").mockImplementation(function (this: LogEnvironment) {
    steps.push("closing");
    return Reflect.apply(close, this, []);
  });
  onTestFinished(() => void vi.restoreAllMocks());
  for (const log of groups) await log.append({ ...writeOf([], 4), mustSync: false });
  // Right after a write the writer waits for more, and would pick up the deferred ones anyway.
  for (let turn = 0; turn < QUIET_TURNS; turn += 1) await nextTurn();
  expect(steps).toEqual([]);
  await logs.close();
  expect(steps).toEqual(["written", "closing"]);
});

test.each([
  [2_345, 2_345],
  [undefined, 30_000],
])("with watchdogMs %s, a write times out after %d ms and onFatal is called once", async (watchdogMs, ms) => {
  const clock = new TestClock();
  const fatal: Error[] = [];
  const logged: string[] = [];
  const logs = await openGroups(temporaryFolder(), {
    clock,
    logger: errorsTo(logged),
    watchdogMs,
    freeBytes: async () => 2 ** 40,
    onFatal: (error) => fatal.push(error),
  });
  const log = await openGroup(logs, 0n);
  const steps = new Steps("write", 0, "hangs");
  onTestFinished(() => steps.end());
  const isWaiting = vi.spyOn(LogEnvironment.prototype, "isWaitingForThread", "get").mockReturnValue(false);
  onTestFinished(() => isWaiting.mockRestore());
  const startedMs = clock.nowMs();
  const written = log.append(writeOf(entriesOf(2, 5, 1))).catch((error: unknown) => error);
  await steps.isHit;
  for (let timer = 0; timer < 100 && fatal.length === 0; timer += 1) clock.pass();
  expect(clock.nowMs() - startedMs).toBe(ms);
  expect(await written).toMatchObject({
    code: "writeStalled",
    message: expect.stringContaining(`within ${ms} ms`),
  });
  expect(fatal).toEqual([await written]);
  expect(logged).toEqual([expect.stringContaining("the log has failed")]);
});

async function runWithFault(name: string, nth: number, failureMode: "fails" | "hangs"): Promise<boolean> {
  const dir = realpathSync(temporaryFolder());
  const snapshots = await SnapshotFiles.open(join(dir, "snapshots"));
  const clock = new TestClock();
  const logged: string[] = [];
  const logs = await openGroups(dir, {
    clock,
    logger: errorsTo(logged),
    freeBytes: async () => 2 ** 40,
    compactFileBytes: Number.POSITIVE_INFINITY,
  });
  const steps = new Steps(name, nth, failureMode);
  onTestFinished(() => steps.end());
  const workload = new Workload();
  const finished = workload.run(logs, snapshots).catch(() => {});
  await Promise.race([finished, steps.isHit]);
  let isClosed = false;
  const end = (): void => {
    isClosed = true;
  };
  logs.close().then(end, end);
  // Time advances only while everything is waiting for the hanging call.
  for (let quiet = 0; !isClosed; await nextTurn()) {
    quiet = steps.hasHit && steps.isQuiet ? quiet + 1 : 0;
    if (quiet > QUIET_TURNS) clock.pass();
  }
  expect(clock.timers, `call ${nth}: timers that keep the process alive`).toBe(0);
  if (failureMode === "hangs" && steps.hasHit)
    expect(clock.nowMs(), `call ${nth}: time until the timeout`).toBeGreaterThanOrEqual(TIMEOUT_MS);
  const holder = await findHolder(dir);
  expect(holder !== undefined, `call ${nth}: the folder is locked`).toBe(isWrittenTo(join(dir, LOG)));
  const isStuck = logged.some((message) => message.includes("does not close the file"));
  expect(isStuck, `call ${nth}: the error explains the remedy`).toBe(
    holder !== undefined && failureMode === "hangs",
  );
  const copy = temporaryFolder();
  if (holder !== undefined) copyFileSync(join(dir, LOG), join(copy, LOG));
  steps.end();
  await workload.requireIn(holder === undefined ? dir : copy);
  return steps.hasHit;
}
