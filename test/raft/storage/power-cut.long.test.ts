// No acknowledged write is lost in a power cut. A real process writes through a shim that journals every write, flush and rename.
// The journal yields the folder as a power cut at any moment could leave it, with unflushed writes lost, kept or partly kept.
// Each such folder must open and hold the acknowledged data. Log writes are cut at many random moments. Snapshot installation and
// file compaction are cut at every step, in all three ways. POWER_CUTS=2000 tries more random moments, and POWER_CUT_SEED=7
// repeats a run.

import { spawn, spawnSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import { Random } from "../../../src/testing/time/random.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { CachedDisk, type Survival } from "./models/cached-disk.js";
import { buildShim, type JournalRecord, NO_SHIM, readJournal, shimEnvironment } from "./power-cut.js";
import { contents, numbered, openGroups } from "./support.js";

const LOG_WRITER = fileURLToPath(new URL("crash-writer.mjs", import.meta.url));
const COMPACTION_WRITER = fileURLToPath(new URL("compaction-writer.mjs", import.meta.url));
const SNAPSHOT_WRITER = fileURLToPath(new URL("snapshot-writer.mjs", import.meta.url));
const CUTS = Number(process.env["POWER_CUTS"] ?? 120);
const SEED = Number(process.env["POWER_CUT_SEED"] ?? 1);
const OPERATIONS = 150;
const SURVIVALS: readonly Survival[] = ["nothing", "everything", "chance"];
const COMPACTION = { begins: "begins", ends: "ends" };
const TIMEOUT_MS = 60_000 + CUTS * 500;

test(`acknowledged writes survive ${CUTS} power cuts (seed ${SEED})`, { timeout: TIMEOUT_MS }, async ({
  skip,
}) => {
  const journal = await record(LOG_WRITER, [String(SEED), String(OPERATIONS)]);
  if (journal === undefined) return skip(NO_SHIM);
  const folder = temporaryFolder();
  const checker = spawn(process.execPath, [LOG_WRITER, "check", String(SEED)], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  const responses = createInterface({ input: checker.stdout })[Symbol.asyncIterator]();
  let last = 0;
  for await (const { acknowledged, context, image } of cuts(journal, join(folder, "image"), CUTS)) {
    checker.stdin.write(`${image}\n`);
    const { value } = await responses.next();
    const [word, number] = String(value).split(" ");
    expect(word, `${context}: ${value}`).toBe("opened");
    expect(Number(number), context).toBeGreaterThanOrEqual(acknowledged);
    last = Number(number);
  }
  checker.stdin.end();
  expect(last).toBe(OPERATIONS);
});

test(
  `acknowledged snapshots survive a power cut at any step (seed ${SEED})`,
  async ({ skip }) => {
    const journal = await record(SNAPSHOT_WRITER, [String(SEED)]);
    if (journal === undefined) return skip(NO_SHIM);
    const folder = temporaryFolder();
    let last = 0;
    for await (const { acknowledged, context, image } of everyCut(journal, join(folder, "image"))) {
      await mkdir(image, { recursive: true });
      const files = await SnapshotFiles.open(image);
      const latest = files.latest();
      last = Number(latest?.metadata?.index ?? 0n);
      expect(last, context).toBeGreaterThanOrEqual(acknowledged);
      for (const name of readdirSync(image).filter((each) => each.endsWith(".body"))) {
        // The body counts as fully received, so a resumed transfer will not request it again.
        const index = Number(name.split("-")[1]);
        const body = readFileSync(join(image, name)).subarray(0, bodyBytes(index));
        expect(body.equals(Buffer.alloc(bodyBytes(index), index)), `${context}: ${name}`).toBe(true);
      }
      for (const name of readdirSync(image).filter((each) => each.endsWith(".snap"))) {
        const reader = await files.openRead(name.slice(0, -".snap".length));
        for (let offset = 0; offset < reader.sizeBytes;) offset += (await reader.read(offset, 50_000)).length;
        await reader.close();
      }
    }
    expect(last).toBe(4);
  },
  TIMEOUT_MS,
);

test(
  `the log survives a power cut at any step of a file compaction (seed ${SEED})`,
  async ({ skip }) => {
    const journal = await record(COMPACTION_WRITER);
    if (journal === undefined) return skip(NO_SHIM);
    const folder = temporaryFolder();
    const snapshots = await SnapshotFiles.open(join(folder, "snapshots"));
    let compacted = 0;
    for await (const { acknowledged, context, image } of everyCut(
      journal,
      join(folder, "image"),
      COMPACTION,
    )) {
      await mkdir(image, { recursive: true });
      const logs = await openGroups(image, { cacheBytes: 0 });
      const found = [];
      for (const groupId of [0n, 1n]) {
        const log = await logs.openGroup(groupId, { snapshots });
        found.push({ entries: contents(log), first: Number(log.storage.firstIndex()) });
      }
      await logs.close();
      for (const { entries, first } of found) {
        const last = first + entries.length - 1;
        // Until the suffix is replaced, there are 750 acknowledged entries of term 1.
        const replaced = entries.at(-1)?.endsWith("/2") === true;
        if (acknowledged !== 750) expect(replaced, context).toBe(true);
        if (replaced) expect(last, context).toBeGreaterThanOrEqual(acknowledged === 750 ? 720 : acknowledged);
        else expect(last, context).toBe(750);
        const boundary = replaced ? 701 : 751;
        const expected = [...numbered(first, boundary - 1, 1), ...numbered(boundary, last, 2)];
        expect(entries, context).toEqual(expected);
        if (first > 101) compacted += 1;
      }
      expect(readdirSync(image).filter((name) => name.startsWith("raft-new"))).toEqual([]);
    }
    expect(compacted).toBeGreaterThan(0);
  },
  // This test makes several hundred cuts.
  5 * TIMEOUT_MS,
);

const OPENER = `
  const { LmdbStorage } = await import(process.argv[1]);
  const log = await LmdbStorage.open({
    dir: process.argv[2], clusterId: "test-cluster", nodeId: 1n, snapshots: { latest: () => undefined },
  });
  await log.close();
`;

test("a folder's parent is flushed even if a killed process created the folder", async ({ skip }) => {
  const folder = temporaryFolder();
  const library = buildShim(folder);
  if (library === undefined) return skip(NO_SHIM);
  const journal = join(folder, "journal");
  const parent = join(folder, "data");
  const dir = join(parent, "log");
  await mkdir(dir, { recursive: true });
  const module = new URL("../../../dist/raft/storage/lmdb-storage.js", import.meta.url).href;
  const run = spawnSync(process.execPath, ["--input-type=module", "-e", OPENER, module, dir], {
    env: shimEnvironment(library, folder, { SHIM_JOURNAL: journal }),
    encoding: "utf8",
  });
  expect(run.status, run.stderr).toBe(0);
  const records = readJournal(journal);
  const opened = records.findIndex(({ kind, bytes }) => kind === "folder" && bytes.toString() === parent);
  expect(opened).toBeGreaterThanOrEqual(0);
  const flushed = records.slice(opened).find(({ kind }) => kind === "flush");
  expect(flushed?.file).toBe(records[opened]?.file);
});

/** Matches the sizes in snapshot-writer.mjs. */
function bodyBytes(index: number): number {
  return 20_000 + index * 7_000;
}

interface Cut {
  /** The highest number that was acknowledged before the cut. */
  readonly acknowledged: number;
  readonly context: string;
  /** The folder as the cut left it. */
  readonly image: string;
}

/** Yields about `count` cuts spread over the journal, and one at its end that keeps only flushed data. */
async function* cuts(journal: Recording, image: string, count: number): AsyncGenerator<Cut> {
  const disk = new CachedDisk(journal.dir);
  const random = new Random(SEED);
  let acknowledged = 0;
  for (const [at, each] of journal.records.entries()) {
    disk.take(each);
    if (each.kind === "printed") acknowledged = Math.max(acknowledged, acknowledgedIn(each));
    const isLast = at === journal.length - 1;
    const times = Math.floor(count / journal.length + random.float());
    for (let time = isLast ? 0 : 1; time <= times; time += 1) {
      const survival = time === 0 ? "nothing" : random.pick(SURVIVALS);
      disk.cut(image, survival, random);
      const context = `seed ${SEED}, after record ${at} (${each.kind}), ${survival} unflushed kept, ${acknowledged} acknowledged`;
      yield { acknowledged, context, image };
    }
  }
}

/**
 * Yields a cut at every moment of the journal, or of the part between two output lines, with every kind of survival. Keeping
 * everything corresponds to killing the process.
 */
async function* everyCut(
  journal: Recording,
  image: string,
  part?: { readonly begins: string; readonly ends: string },
): AsyncGenerator<Cut> {
  const disk = new CachedDisk(journal.dir);
  const random = new Random(SEED);
  let acknowledged = 0;
  let inside = part === undefined;
  let cutsMade = 0;
  for (const [at, each] of journal.records.entries()) {
    disk.take(each);
    if (each.kind === "printed") {
      // The last number counts, not the highest, because replacing a suffix may shorten the log.
      acknowledged = acknowledgedIn(each) || acknowledged;
      const words = each.bytes.toString().trim();
      if (part !== undefined && (words === part.begins || words === part.ends))
        inside = words === part.begins;
    }
    if (!inside) continue;
    for (const survival of SURVIVALS) {
      // An unflushed write makes no difference when no unflushed data is kept.
      if (each.kind === "write" && survival === "nothing") continue;
      disk.cut(image, survival, random);
      const context = `seed ${SEED}, after record ${at} (${each.kind}), ${survival} unflushed kept, ${acknowledged} acknowledged`;
      cutsMade += 1;
      yield { acknowledged, context, image };
    }
  }
  expect(cutsMade).toBeGreaterThan(0);
}

function acknowledgedIn({ bytes }: JournalRecord): number {
  const match = /^acked (\d+)/.exec(bytes.toString());
  return match === null ? 0 : Number(match[1]);
}

interface Recording {
  readonly dir: string;
  readonly records: readonly JournalRecord[];
  readonly length: number;
}

/** Runs a writer to completion and records its journal. Returns undefined if the shim is unavailable. */
async function record(writer: string, args: readonly string[] = []): Promise<Recording | undefined> {
  const folder = temporaryFolder();
  const library = buildShim(folder);
  if (library === undefined) return undefined;
  const dir = join(folder, "written");
  const journalFile = join(folder, "journal");
  const run = spawnSync(process.execPath, [writer, dir, ...args], {
    env: shimEnvironment(library, dir, { SHIM_JOURNAL: journalFile }),
    encoding: "utf8",
  });
  expect(run.stderr).toBe("");
  expect(run.status).toBe(0);
  const records = readJournal(journalFile);
  return { dir, records, length: records.length };
}
