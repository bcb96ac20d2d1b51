// Computes what a crash would leave of a folder, from the journal of disk-shim.c. A file's name is durable once its folder is flushed.

import assert from "node:assert/strict";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import type { Random } from "../../../../src/testing/time/random.js";
import type { JournalRecord } from "../power-cut.js";
import { bytesOf, CachedFile, type Choice, type Content, KEPT } from "./cached-file.js";

/** How much unflushed data survives. */
export type Survival = "nothing" | "everything" | "chance";

/** The files by their paths in the folder. */
export type Names = ReadonlyMap<string, CachedFile>;

interface NameChange {
  readonly record: number;
  readonly removed: string | undefined;
  readonly added: string | undefined;
  readonly file: CachedFile | undefined;
}

/** Each sector gets its newest version with the chance `share`, and otherwise any older one. */
export function byChance(random: Random, share: number): Choice {
  return (_sector, newest) => (random.chance(share) ? newest : random.int(0, newest));
}

/** Replaces the folder `target` with these files. */
export function writeFolder(target: string, files: Iterable<readonly [string, Content]>): void {
  rmSync(target, { recursive: true, force: true });
  mkdirSync(target, { recursive: true });
  for (const [name, content] of files) {
    mkdirSync(dirname(join(target, name)), { recursive: true });
    writeFileSync(join(target, name), bytesOf(content));
  }
}

export class CachedDisk {
  /** What the journal's file numbers refer to. */
  readonly #opened = new Map<number, CachedFile>();
  readonly #folders = new Map<number, string>();
  #names = new Map<string, CachedFile>();
  #durableNames = new Map<string, CachedFile>();
  #pendingNames: NameChange[] = [];

  constructor(private readonly root: string) {}

  /** The files that a process sees. */
  get names(): Names {
    return this.#names;
  }

  /** The names that a power cut can leave. A journaling file system persists their changes in order. */
  get possibleNames(): readonly Names[] {
    const names = new Map(this.#durableNames);
    return [new Map(names), ...this.#pendingNames.map((change) => new Map(renamed(names, change)))];
  }

  /** Returns the file of a record. Undefined for a folder. */
  fileOf({ file }: JournalRecord): CachedFile | undefined {
    return this.#opened.get(file);
  }

  take(record: JournalRecord): void {
    const { number, kind, offset, bytes } = record;
    switch (kind) {
      case "open":
        this.#open(record, this.#nameOf(bytes.toString()));
        break;
      case "folder":
        this.#folders.set(record.file, this.#nameOf(bytes.toString()));
        break;
      case "write":
        this.#file(record).write(number, offset, bytes);
        break;
      case "syncedWrite":
        this.#file(record).write(number, offset, bytes);
        this.#file(record).flushRange(offset, bytes.length);
        break;
      case "truncate":
        this.#file(record).truncate(number, offset);
        break;
      case "flush":
        this.#flush(record);
        break;
      case "rename":
      case "unlink": {
        const [removed = "", added] = bytes
          .toString()
          .split("\n")
          .map((path) => this.#nameOf(path));
        this.#rename({ record: number, removed, added, file: this.#names.get(removed) });
        break;
      }
      case "printed":
        break;
    }
  }

  /** Writes the folder to `target` as a power cut would now leave it. */
  cut(target: string, survival: Survival, random: Random): void {
    const { possibleNames } = this;
    const names = {
      nothing: this.#durableNames,
      everything: this.#names,
      chance: random.pick(possibleNames),
    }[survival];
    const contentOf = (file: CachedFile): Content => {
      if (survival === "chance") return file.after(byChance(random, 0.5), someSize(file, random));
      return survival === "nothing" ? file.durable : file.after(KEPT);
    };
    writeFolder(
      target,
      [...names].map(([name, file]) => [name, contentOf(file)]),
    );
  }

  /** Cuts the power. The disk goes on with what is left. */
  losePower(random: Random): void {
    this.#names = new Map(random.pick(this.possibleNames));
    this.#durableNames = new Map(this.#names);
    this.#pendingNames = [];
    for (const file of this.#names.values())
      file.losePower(byChance(random, random.pick([0, 0, 0, 0.5, 0.9, 0.98])), someSize(file, random));
  }

  #open({ number, file: fileNumber }: JournalRecord, name: string): void {
    const file = this.#names.get(name) ?? new CachedFile();
    if (!this.#names.has(name)) this.#rename({ record: number, removed: undefined, added: name, file });
    this.#opened.set(fileNumber, file);
  }

  #rename(change: NameChange): void {
    renamed(this.#names, change);
    this.#pendingNames.push(change);
  }

  #flush(flush: JournalRecord): void {
    const folder = this.#folders.get(flush.file);
    if (folder === undefined) {
      this.#file(flush).flush(flush.offset);
      return;
    }
    const isHere = (name: string | undefined): boolean => name !== undefined && dirname(name) === folder;
    const flushed = this.#pendingNames.filter(
      ({ record, removed, added }) => record < flush.offset && (isHere(removed) || isHere(added)),
    );
    for (const change of flushed) renamed(this.#durableNames, change);
    this.#pendingNames = this.#pendingNames.filter((change) => !flushed.includes(change));
  }

  #file(record: JournalRecord): CachedFile {
    return this.fileOf(record) ?? assert.fail(`the journal has not opened file ${record.file}`);
  }

  #nameOf(path: string): string {
    return relative(this.root, path) || ".";
  }
}

function someSize(file: CachedFile, random: Random): number {
  return random.chance(0.25) ? random.pick(file.possibleSizes) : file.size;
}

function renamed(names: Map<string, CachedFile>, { removed, added, file }: NameChange): Names {
  if (removed !== undefined) names.delete(removed);
  if (added !== undefined && file !== undefined) names.set(added, file);
  return names;
}
