// What a state needs of the program that opens it. A state in memory is only known once the log has been replayed, so a file
// records it, and a wrong release is refused before it applies or creates anything.

import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { WrongRelease } from "../../protocol/apply-errors.js";
import { DATABASE_VERSION } from "../../protocol/machine-version.js";
import { isDatabaseFormat, isSupportedFormat } from "../formats.js";
import type { Ledger } from "../ledger/ledger.js";
import type { Machine } from "../machine.js";

export const PROGRAM_FILE = "program.json";

export type StorageKind = "memory" | "tables";

/** A definition that the state has been under. */
interface Stage {
  readonly since: number;
  readonly storage?: StorageKind | undefined;
}

export interface RequiredProgram {
  readonly format: number;
  readonly version: number;
  /** The current one comes last. */
  readonly stages: readonly Stage[];
}

/** Keeps the text of a `RequiredProgram` for one replica. */
export interface ProgramFile {
  read(): string | undefined;
  write(text: string): void;
}

/** The file is not flushed. If it is lost, a wrong release still stops at the first entry or snapshot that shows its mistake. */
export function programFileIn(dir: string): ProgramFile {
  const path = join(dir, PROGRAM_FILE);
  return {
    read: () => (existsSync(path) ? readFileSync(path, "utf8") : undefined),
    write: (text) => {
      mkdirSync(dir, { recursive: true });
      writeFileSync(path, text);
    },
  };
}

/** Returns undefined if the text is missing or damaged. */
export function parseProgram(text: string | undefined): RequiredProgram | undefined {
  try {
    const { format, version, stages }: RequiredProgram = JSON.parse(text ?? "");
    const numbers = [format, version, ...stages.map(({ since }) => since)];
    if (stages.length === 0 || !numbers.every(Number.isInteger)) return undefined;
    // A stored program may also list names, which are outdated by now.
    return { format, version, stages: stages.map(({ since, storage }) => ({ since, storage })) };
  } catch {
    return undefined;
  }
}

/** Describes the part of a program that has brought the state to this format and version. */
export function programOf(machine: Machine, { format, version, isDatabase }: Ledger): RequiredProgram {
  if (isDatabase) return { format, version, stages: [{ since: version, storage: "tables" }] };
  const stages = definitionsOf(machine.at(version)).map((stage) => ({
    since: stage.since,
    storage: storageOf(stage),
  }));
  return { format, version, stages };
}

/** A ledger names only the latest migration. @throws WrongRelease */
export function requireProgramFor(
  machine: Machine,
  {
    format,
    version,
    migratedTo = 1,
    isBlank = false,
  }: Pick<Ledger, "format" | "version" | "migratedTo"> & { readonly isBlank?: boolean },
): void {
  if (machine.isOnlyDatabase && isBlank && format === 1 && version === 1) return;
  requireProgram(machine, { format, version, stages: [{ since: migratedTo }] });
}

/** @throws WrongRelease */
export function requireSupportedFormat(format: number): void {
  if (isSupportedFormat(format)) return;
  throw new WrongRelease(
    `the cluster uses format ${format} of typed machines: upgrade raft-node on this node`,
  );
}

/** A database keeps the format of `previous` if that is newer, so its format alone does not always tell. */
export function needsDatabase({ format, stages }: RequiredProgram): boolean {
  return isDatabaseFormat(format) || stages.at(-1)?.since === DATABASE_VERSION;
}

/** @throws WrongRelease */
export function requireProgram(machine: Machine, program: RequiredProgram): void {
  const { format, version, stages } = program;
  requireSupportedFormat(format);
  if (needsDatabase(program)) {
    if (machine.isDatabase) return;
    throw new WrongRelease(
      "the cluster's state is a database, and cannot go back to another kind of machine: start a release that uses defineDatabase",
    );
  }
  if (machine.isOnlyDatabase) throw needsPrevious();
  const [first] = stages;
  // A release that has forgotten `previous` also has a version that is too low, but a higher one would not correct it.
  if (first?.storage === "memory" && storageOf(machine.at(1)) === "tables") throw otherStorage(1, "memory");
  const current = machine.at(version);
  if (machine.isDatabase && version > current.version) {
    throw new WrongRelease(
      `the cluster uses version ${version} of the machine, but \`previous\` has version ${current.version}: it must be the machine of the last deployed release`,
    );
  }
  if (version > machine.version) {
    throw new WrongRelease(
      `the cluster uses version ${version} of the machine, but this program has version ${machine.version}: upgrade this node to a release with version ${version} or later`,
    );
  }
  for (const { since, storage } of stages) {
    const own = machine.at(since);
    if (own.since !== since) {
      throw new WrongRelease(
        `the state was migrated to version ${since}, and this program lacks that migration: start the release that has it, or a later one that keeps it in \`previous\``,
      );
    }
    if (storage !== undefined && storage !== storageOf(own)) throw otherStorage(since, storage);
  }
  const { since } = current;
  if (since === stages.at(-1)?.since) return;
  throw new WrongRelease(
    `the cluster has enabled version ${version} without this program's migration to version ${since}: \`previous\` must be the machine of the last deployed release`,
  );
}

export function needsPrevious(): WrongRelease {
  return new WrongRelease(
    "this node's data was written by defineMachine or defineDurableMachine, and is not a database yet: start a release whose database has that machine as `previous`",
  );
}

export function otherStorage(version: number, needed: StorageKind): WrongRelease {
  const own = needed === "memory" ? "tables" : "memory";
  return new WrongRelease(
    `version ${version} of the machine keeps its state in ${needed}, but this program keeps it in ${own}: start the last deployed release, or one that has its machine as \`previous\``,
  );
}

/** Returns a definition and its predecessors, oldest first. */
function definitionsOf(machine: Machine): Machine[] {
  return machine.previous === undefined ? [machine] : [...definitionsOf(machine.previous), machine];
}

function storageOf({ storage }: Machine): StorageKind {
  return storage.tables === undefined ? "memory" : "tables";
}
