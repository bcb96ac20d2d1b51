// Injects real disk failures under LMDB: a flush, a page write (disk full) and a meta page write. The append must be rejected
// with the cause, no later append may be acknowledged, and earlier ones must survive reopening. Also covers a hanging flush, a
// slow disk, the flush after a pause and a failed file compaction.

import { spawnSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { expect, test } from "vitest";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { buildShim, NO_SHIM, readJournal, shimEnvironment, stepsOf } from "./power-cut.js";
import { contents, numbered, openLog } from "./support.js";

const STORAGE_MODULE = new URL("../../../dist/raft/storage/lmdb-storage.js", import.meta.url).href;

const WRITER = `
  import { writeFileSync } from "node:fs";
  const { LmdbStorage } = await import(process.argv[1]);
  const entry = (index) => ({
    $typeName: "eraftpb.Entry", entryType: 0, term: 1n, index, data: new Uint8Array(9000), context: new Uint8Array(0),
    syncLog: false,
  });
  const fatal = [];
  // Nobody waits longer than half a second for lmdb to end.
  const clock = {
    nowMs: () => performance.now(),
    soon: setImmediate,
    after: (delayMs, run) => {
      const timer = setTimeout(run, Math.min(delayMs, 500));
      return () => clearTimeout(timer);
    },
  };
  const log = await LmdbStorage.open({
    dir: process.argv[2], clusterId: "test-cluster", nodeId: 1n,
    snapshots: { latest: () => undefined }, onFatal: (error) => fatal.push(error.code), clock,
  });
  const write = (index) => ({ snapshot: undefined, entries: [entry(index)], hardState: undefined, mustSync: true });
  for (let index = 1n; index <= 5n; index += 1n) await log.append(write(index));
  writeFileSync(process.env.SHIM_ARM, "");
  const outcomes = [];
  for (let index = 6n; index <= 9n; index += 1n) {
    outcomes.push(await log.append(write(index)).then(() => "acknowledged", (error) => error.code + ": " + error.message));
  }
  const { usedBytes } = log.stats();
  await log.close();
  console.log(JSON.stringify({ outcomes, fatal, usedBytes }));
  process.exit(0);
`;

const FAULTS = [
  { fault: "flush:1", reason: /Input\/output error/ },
  { fault: "write:1", reason: /No space left on device/ },
  { fault: "meta:1", reason: /Input\/output error/ },
];

test.for(FAULTS)(
  "after $fault fails, the log rejects appends, loses nothing and can be closed",
  async ({ fault, reason }, { skip }) => {
    const folder = temporaryFolder();
    const library = buildShim(folder);
    if (library === undefined) return skip(NO_SHIM);
    const dir = `${folder}/data`;
    const run = spawnSync(process.execPath, ["--input-type=module", "-e", WRITER, STORAGE_MODULE, dir], {
      env: shimEnvironment(library, dir, { SHIM_FAIL: fault, SHIM_ARM: `${folder}/armed` }),
      encoding: "utf8",
      timeout: 60_000,
    });
    const output: { outcomes: string[]; fatal: string[]; usedBytes: number } = JSON.parse(run.stdout);
    expect(output.usedBytes).toBeGreaterThan(0);
    expect(output.fatal).toEqual(["writeFailed"]);
    expect(output.outcomes).toHaveLength(4);
    for (const outcome of output.outcomes) expect(outcome).toMatch(/^writeFailed: /);
    expect(output.outcomes[0]).toMatch(reason);
    // The failed write may or may not have reached the disk. Later writes never do.
    const log = await openLog(dir);
    expect([numbered(1, 5, 1), numbered(1, 6, 1)]).toContainEqual(contents(log));
  },
);

const STALLED_WRITER = `
  import { writeFileSync, writeSync } from "node:fs";
  const { LmdbStorage } = await import(process.argv[1]);
  const fatal = [];
  const log = await LmdbStorage.open({
    dir: process.argv[2], clusterId: "test-cluster", nodeId: 1n,
    snapshots: { latest: () => undefined }, onFatal: (error) => fatal.push(error.code), watchdogMs: 200,
  });
  const append = (index) => log.append({
    snapshot: undefined, hardState: undefined, mustSync: true,
    entries: [{
      $typeName: "eraftpb.Entry", entryType: 0, term: 1n, index, data: new Uint8Array(100), context: new Uint8Array(0),
      syncLog: false,
    }],
  }).then(() => "acknowledged", (error) => error.code);
  await append(1n);
  writeFileSync(process.env.SHIM_ARM, "");
  const outcomes = await Promise.all([append(2n), append(3n)]);
  outcomes.push(await append(4n));
  writeSync(1, JSON.stringify({ outcomes, fatal }));
  process.kill(process.pid, "SIGKILL");
`;

test("a stalled write times out, and all later writes fail too", async ({ skip }) => {
  const folder = temporaryFolder();
  const library = buildShim(folder);
  if (library === undefined) return skip(NO_SHIM);
  const dir = `${folder}/data`;
  const run = spawnSync(
    process.execPath,
    ["--input-type=module", "-e", STALLED_WRITER, STORAGE_MODULE, dir],
    {
      // The write fills the thread pool, which must not be taken for the cause.
      env: shimEnvironment(library, dir, {
        SHIM_SLOW_MS: "60000",
        SHIM_ARM: `${folder}/armed`,
        UV_THREADPOOL_SIZE: "1",
      }),
      encoding: "utf8",
      timeout: 60_000,
    },
  );
  expect(JSON.parse(run.stdout), run.stderr).toEqual({
    outcomes: ["writeStalled", "writeStalled", "writeStalled"],
    fatal: ["writeStalled"],
  });
});

/** Prints the outcomes of two file compactions, and any fatal errors. */
const COMPACTING_WRITER = `
  import { writeFileSync } from "node:fs";
  const { LmdbStorage } = await import(process.argv[1]);
  const entry = (index) => ({
    $typeName: "eraftpb.Entry", entryType: 0, term: 1n, index, data: new Uint8Array(9000), context: new Uint8Array(0),
    syncLog: false,
  });
  const fatal = [];
  const log = await LmdbStorage.open({
    dir: process.argv[2], clusterId: "test-cluster", nodeId: 1n,
    snapshots: { latest: () => undefined }, onFatal: (error) => fatal.push(error.code), compactFileBytes: Infinity,
  });
  const write = (from, to) => ({
    snapshot: undefined, entries: Array.from({ length: Number(to - from) + 1 }, (_, at) => entry(from + BigInt(at))),
    hardState: undefined, mustSync: true,
  });
  await log.append(write(1n, 500n));
  writeFileSync(process.env.SHIM_ARM, "");
  const outcome = await log.compactFile().then(String, () => "failed");
  await log.append(write(501n, 505n));
  const again = await log.compactFile();
  await log.append(write(506n, 510n));
  await log.close();
  console.log(JSON.stringify({ outcome, again, fatal }));
  process.exit(0);
`;

test.for(["flush:1", "flush:2", "flush:5", "write:1", "write:9", "meta:1"])(
  "a file compaction that fails at %s leaves the log usable and can be retried",
  async (fault, { skip }) => {
    const folder = temporaryFolder();
    const library = buildShim(folder);
    if (library === undefined) return skip(NO_SHIM);
    const dir = `${folder}/data`;
    const run = spawnSync(
      process.execPath,
      ["--input-type=module", "-e", COMPACTING_WRITER, STORAGE_MODULE, dir],
      {
        env: shimEnvironment(library, dir, { SHIM_FAIL: fault, SHIM_ARM: `${folder}/armed` }),
        encoding: "utf8",
        timeout: 60_000,
      },
    );
    expect(run.status, `${run.signal} ${run.stderr}`).toBe(0);
    expect(JSON.parse(run.stdout)).toEqual({ outcome: "failed", again: true, fatal: [] });
    expect(contents(await openLog(dir))).toEqual(numbered(1, 510, 1));
    expect(readdirSync(dir).filter((name) => name.startsWith("raft-new"))).toEqual([]);
  },
);

/** The other appends arrive while the first is being flushed. */
const SLOW_WRITER = `
  import { rmSync, statSync, writeFileSync, writeSync } from "node:fs";
  const { SHIM_HOLD, SHIM_JOURNAL } = process.env;
  const { LmdbStorage } = await import(process.argv[1]);
  const log = await LmdbStorage.open({
    dir: process.argv[2], clusterId: "test-cluster", nodeId: 1n, snapshots: { latest: () => undefined },
    // Without timers, no flush follows a pause.
    clock: { nowMs: () => 0, soon: setImmediate, after: () => () => {} },
  });
  const print = (line) => writeSync(1, line + "\\n");
  const append = async (index) => {
    await log.append({
      snapshot: undefined, hardState: undefined, mustSync: true,
      entries: [{
        $typeName: "eraftpb.Entry", entryType: 0, term: 1n, index, data: new Uint8Array(100), context: new Uint8Array(0),
        syncLog: false,
      }],
    });
    print("acked");
  };
  // The first batch after a start flushes twice.
  await append(1n);
  print("begins");
  writeFileSync(SHIM_HOLD, "");
  const { size } = statSync(SHIM_JOURNAL);
  const first = append(2n);
  while (statSync(SHIM_JOURNAL).size === size) await new Promise((resolve) => setTimeout(resolve, 1));
  const others = Array.from({ length: 60 }, (_, at) => append(BigInt(at + 3)));
  rmSync(SHIM_HOLD);
  await Promise.all([first, ...others]);
  print("ends");
  process.exit(0);
`;

test("on a slow disk 60 appends share one commit, and none is acknowledged before it", async ({ skip }) => {
  const commit = ["flush", "meta"];
  const steps = stepsOfWriter(SLOW_WRITER);
  if (steps === undefined) return skip(NO_SHIM);
  const acked = Array.from({ length: 60 }, () => "acked");
  expect(steps).toEqual([...commit, "acked", ...commit, ...acked]);
});

/** Pauses after a batch with one flush, or stops. The test decides when time passes. */
const PAUSING_WRITER = `
  import { readFileSync, writeFileSync, writeSync } from "node:fs";
  const { LmdbStorage } = await import(process.argv[1]);
  const print = (line) => writeSync(1, line + "\\n");
  const timers = new Map();
  let nowMs = 0;
  const after = (delayMs, run) => {
    timers.set(run, nowMs + delayMs);
    return () => timers.delete(run);
  };
  const failed = Promise.withResolvers();
  const log = await LmdbStorage.open({
    dir: process.argv[2], clusterId: "test-cluster", nodeId: 1n, snapshots: { latest: () => undefined },
    onFatal: failed.resolve, clock: { nowMs: () => nowMs, soon: setImmediate, after },
  });
  const vote = (term) => log.append({
    snapshot: undefined, entries: [], mustSync: true, hardState: { $typeName: "eraftpb.HardState", term, vote: 1n, commit: 0n },
  }).then(() => "acked", (error) => error.code);
  await vote(1n);
  print("begins");
  print(await vote(2n));
  writeFileSync(process.env.SHIM_ARM, "");
  if (process.argv[3] === "stop") await log.close();
  else {
    const { length } = readFileSync(process.env.SHIM_JOURNAL);
    nowMs += 1_000;
    for (const [run, dueMs] of [...timers]) if (dueMs <= nowMs) run();
    if (process.env.SHIM_FAIL) print((await failed.promise).code);
    else while (readFileSync(process.env.SHIM_JOURNAL).length === length) await new Promise(setImmediate);
    print(await vote(3n));
  }
  print("ends");
  process.exit(0);
`;

test.for([
  {
    outcome: "is flushed after a second without writes",
    event: "pause",
    fault: {},
    next: ["flush", "flush", "meta", "acked"],
  },
  {
    outcome: "stops the log if that flush fails",
    event: "pause",
    fault: { SHIM_FAIL: "flush:1" },
    next: ["writeFailed", "writeFailed"],
  },
  { outcome: "is flushed by a stop", event: "stop", fault: {}, next: ["flush", "meta", "flush"] },
])("the last meta page $outcome", async ({ event, fault, next }, { skip }) => {
  const steps = stepsOfWriter(PAUSING_WRITER, event, fault);
  if (steps === undefined) return skip(NO_SHIM);
  expect(steps).toEqual(["flush", "meta", "acked", ...next]);
});

/** Returns the steps between the lines "begins" and "ends", without the writes of data pages. Undefined without the shim. */
function stepsOfWriter(
  writer: string,
  argument = "",
  settings: Record<string, string> = {},
): string[] | undefined {
  const folder = temporaryFolder();
  const library = buildShim(folder);
  if (library === undefined) return undefined;
  const dir = `${folder}/data`;
  const journal = `${folder}/journal`;
  const files = { SHIM_ARM: `${folder}/armed`, SHIM_HOLD: `${folder}/hold`, SHIM_JOURNAL: journal };
  const run = spawnSync(
    process.execPath,
    ["--input-type=module", "-e", writer, STORAGE_MODULE, dir, argument],
    {
      env: shimEnvironment(library, dir, { ...files, ...settings }),
      encoding: "utf8",
      timeout: 60_000,
    },
  );
  expect(run.status, run.stderr).toBe(0);
  const steps = stepsOf(readJournal(journal)).filter((step) => step !== "write");
  return steps.slice(steps.indexOf("begins") + 1, steps.indexOf("ends"));
}

const NODE = `
  const { startPlacementCenter, PlacementClient } = await import(new URL("../../index.js", process.argv[1]));
  const { GroupLogs } = await import(new URL("group-logs.js", process.argv[1]));
  const dataDir = process.argv[2] + "/node";
  for (const value of ["new", "restarted"]) {
    const members = [{ id: 1n, address: "127.0.0.1:1" }];
    const center = await startPlacementCenter({ id: 1n, clusterId: "test", dataDir, listen: "127.0.0.1:0", members });
    const client = new PlacementClient({ endpoints: ["127.0.0.1:" + center.address.port], deadlineMs: 30_000 });
    for (let n = 0; n < 20; n += 1) await client.set("key", value.repeat(100_000));
    await center.node.compact({ file: true, deadlineMs: 30_000 });
    await client.close();
    await center.close();
  }
  const logs = await GroupLogs.open({ dir: process.argv[2] + "/groups", clusterId: "test", nodeId: 1n });
  await logs.openGroup(1n, { snapshots: { latest: () => undefined } });
  await logs.close();
`;

test("no flush blocks the event loop when files and tables are created, compacted or closed", async ({
  skip,
}) => {
  const folder = temporaryFolder();
  const library = buildShim(folder);
  if (library === undefined) return skip(NO_SHIM);
  const dir = `${folder}/data`;
  const run = spawnSync(process.execPath, ["--input-type=module", "-e", NODE, STORAGE_MODULE, dir], {
    env: shimEnvironment(library, dir, { SHIM_NO_MAIN_FLUSH: "1" }),
    encoding: "utf8",
    timeout: 120_000,
  });
  expect({ status: run.status, stderr: run.stderr }).toEqual({ status: 0, stderr: "" });
});
