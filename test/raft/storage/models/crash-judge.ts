// Finds the state with which the log would start after each possible power cut. A real start takes milliseconds, so contents share
// one if they have the same newest commit, with all of its pages intact, and the same lost batch.

import assert from "node:assert/strict";
import { ftruncateSync, openSync, writeSync } from "node:fs";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { LmdbFile } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import { findLostBatch } from "../../../../src/raft/storage/log/loading/lost-batch.js";
import { LOG_FILE } from "../../../../src/raft/storage/storage-files.js";
import type { Random } from "../../../../src/testing/time/random.js";
import { type CachedDisk, writeFolder } from "./cached-disk.js";
import {
  bytesOf,
  type CachedFile,
  type Content,
  PAGE_BYTES,
  PAGE_SECTORS,
  SECTOR_BYTES,
  sectorOf,
} from "./cached-file.js";
import { BLANK_LOG, describeState, groupIn, inspectedEntries, openAll, stateOf } from "./log-state.js";
import { reachedPages } from "./reached-pages.js";
import { type Effort, tearsOf } from "./tears.js";

interface Commit {
  readonly content: Content;
  readonly pages: readonly number[];
  /** The state after a start, by what else that start finds. */
  readonly outcomes: Map<string, string>;
}

type SideFiles = readonly (readonly [name: string, content: Content])[];

export class CrashJudge {
  readonly counts = { images: 0, starts: 0, lostBatches: 0 };
  readonly #commits = new WeakMap<CachedFile, Map<string, Commit>>();
  readonly #scratch: number;
  #shown: Content = { sectors: [], size: 0 };

  /** @param folder for its own files */
  constructor(
    private readonly folder: string,
    private readonly effort: Effort,
  ) {
    this.#scratch = openSync(join(folder, "image"), "w+");
  }

  /** Records the commit whose meta page was just written. */
  committed(file: CachedFile): void {
    const content = file.cached;
    const commits = this.#commits.get(file) ?? new Map<string, Commit>();
    this.#commits.set(file, commits);
    const lmdb = this.#open(content);
    try {
      commits.set(idOf(lmdb), { content, pages: reachedPages(lmdb), outcomes: new Map() });
    } finally {
      lmdb.close();
    }
  }

  /** Yields the described states that a power cut could now lead to. */
  async *outcomes(disk: CachedDisk, random: Random): AsyncGenerator<string> {
    const tried: { readonly log: CachedFile; readonly sideId: string }[] = [];
    for (const names of disk.possibleNames) {
      const log = names.get(LOG_FILE);
      if (log === undefined) {
        yield describeState(BLANK_LOG);
        continue;
      }
      const sideFiles = [...names]
        .filter(([name]) => isSideFile(name))
        .map(([name, file]) => [name, file.durable] as const);
      const sideId = sideFiles.map(([name, content]) => `${name} ${crc32(bytesOf(content))}`).join();
      if (tried.some((earlier) => earlier.log === log && earlier.sideId === sideId)) continue;
      tried.push({ log, sideId });
      for (const content of tearsOf(log, this.effort, random))
        yield await this.#outcome(log, content, sideFiles, sideId);
    }
  }

  async #outcome(log: CachedFile, content: Content, sideFiles: SideFiles, sideId: string): Promise<string> {
    this.counts.images += 1;
    const lmdb = this.#open(content);
    const lostBatch = await this.#lostBatchId(lmdb).finally(() => lmdb.close());
    const commit = this.#intactCommit(log, lmdb, content);
    const found = `${sideId} ${missingPages(lmdb)} ${lostBatch}`;
    const outcome = commit.outcomes.get(found) ?? (await this.#start([[LOG_FILE, content], ...sideFiles]));
    commit.outcomes.set(found, outcome);
    return outcome;
  }

  #intactCommit(log: CachedFile, lmdb: LmdbFile, content: Content): Commit {
    const commit =
      this.#commits.get(log)?.get(idOf(lmdb)) ?? assert.fail("a power cut leaves an unknown meta page");
    const torn = commit.pages.find((page) => !hasPage(content, commit.content, page));
    if (torn !== undefined)
      assert.fail(`a power cut leaves transaction ${lmdb.meta.transaction} with a wrong page ${torn}`);
    return commit;
  }

  async #lostBatchId(lmdb: LmdbFile): Promise<number | undefined> {
    const puts = (await findLostBatch(lmdb))?.puts;
    if (puts !== undefined) this.counts.lostBatches += 1;
    return puts?.reduce((sum, { key, value }) => crc32(value, crc32(key, sum)), 0);
  }

  async #start(files: SideFiles): Promise<string> {
    this.counts.starts += 1;
    const dir = join(this.folder, "start");
    writeFolder(dir, files);
    const inspected = this.effort.runsTools ? await inspectedEntries(dir, 0n) : undefined;
    const open = await openAll({ dir });
    const state = stateOf(open);
    await open.logs.close();
    if (inspected !== undefined)
      assert.equal(
        inspected,
        groupIn(state, 0n).entries.length,
        "the tools see other entries than the start",
      );
    return describeState(state);
  }

  /** Successive contents differ in a few sectors, so only those are written. */
  #open(content: Content): LmdbFile {
    for (let sector = 0; sector * SECTOR_BYTES < content.size; sector += 1) {
      const bytes = sectorOf(content, sector);
      if (bytes !== sectorOf(this.#shown, sector))
        writeSync(this.#scratch, bytes, 0, SECTOR_BYTES, sector * SECTOR_BYTES);
    }
    ftruncateSync(this.#scratch, content.size);
    this.#shown = content;
    return LmdbFile.open(join(this.folder, "image"));
  }
}

function isSideFile(name: string): boolean {
  return name.startsWith(`${LOG_FILE}-`) && !name.endsWith("-lock");
}

/** A transaction's number alone would not do, because it is used again after a power cut has taken its meta page. */
function idOf({ meta }: LmdbFile): string {
  return `${meta.transaction} ${meta.freeTree.root} ${meta.mainTree.root} ${meta.lastPage}`;
}

function missingPages({ meta, fileBytes }: LmdbFile): number {
  return Math.max(0, meta.lastPage + 1 - Math.floor(fileBytes / PAGE_BYTES));
}

function hasPage(content: Content, expected: Content, page: number): boolean {
  for (let sector = page * PAGE_SECTORS; sector < (page + 1) * PAGE_SECTORS; sector += 1) {
    const [found, wanted] = [sectorOf(content, sector), sectorOf(expected, sector)];
    if (found !== wanted && !found.equals(wanted)) return false;
  }
  return (page + 1) * PAGE_BYTES <= content.size;
}
