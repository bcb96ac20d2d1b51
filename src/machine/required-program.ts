// What a state needs of the program that opens it. A state in memory is only known once the log has been replayed, so a file
// records it, and a wrong release is refused before it applies or creates anything.

import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { StateBackend } from "./backend.js";
import { NEWEST_FORMAT, PORTABLE_FORMAT } from "./entry-format.js";
import { WrongRelease } from "./errors.js";
import type { Ledger } from "./ledger/ledger.js";
import type { Machine } from "./machine.js";

export const PROGRAM_FILE = "program.json";

export type StorageKind = "memory" | "tables";

/** A definition that the state has been under. */
interface Stage {
  readonly since: number;
  readonly storage?: StorageKind | undefined;
  /** Its tables or top-level fields. */
  readonly names?: readonly string[] | undefined;
  /** Those of `names` that have held data. Only the current stage has it. */
  readonly filled?: readonly string[] | undefined;
  /** Those of `filled` that the latest release no longer declares. */
  readonly retired?: readonly string[] | undefined;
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
    const program: RequiredProgram = JSON.parse(text ?? "");
    const numbers = [program.format, program.version, ...program.stages.map(({ since }) => since)];
    const hasLists = program.stages.every(({ names = [], filled = [], retired = [] }) =>
      [names, filled, retired].every(Array.isArray),
    );
    return program.stages.length > 0 && hasLists && numbers.every(Number.isInteger) ? program : undefined;
  } catch {
    return undefined;
  }
}

/** Describes the part of a program that has brought the state to this format and version. */
export function programOf(machine: Machine, { format, version }: Ledger): RequiredProgram {
  const stages = definitionsOf(machine.at(version)).map((stage) => ({
    since: stage.since,
    storage: storageOf(stage),
    // Before this format, this may be the folder's first record, and the release a mistake that is rolled back.
    names: format >= PORTABLE_FORMAT ? namesOf(stage) : undefined,
  }));
  return { format, version, stages };
}

/**
 * Adds the names of the running release, and which of them hold data. Earlier names remain, so that a rollback brings no new one.
 * @param snapshot the record of a snapshot that was just restored
 */
export function withUsage(
  program: RequiredProgram,
  backend: StateBackend<unknown>,
  snapshot?: RequiredProgram,
): RequiredProgram {
  const [stage, restored] = [program.stages.at(-1), snapshot?.stages.at(-1)];
  const { names: declared } = backend;
  if (stage?.names === undefined || declared === undefined) return program;
  const names = union(stage.names, restored?.names, declared, backend.storedNames?.());
  // The state may still be behind the record, during a replay.
  const filled = union(
    stage.filled,
    restored?.filled,
    declared.filter((name) => backend.holdsData?.(name)),
  );
  const retired = filled.filter((name) => !declared.includes(name));
  return { ...program, stages: program.stages.with(-1, { ...stage, names, filled, retired }) };
}

/** Forgets which of the declared names have held data, for a state that another replica's has replaced. */
export function withoutFilled(program: RequiredProgram): RequiredProgram {
  return { ...program, stages: program.stages.map((stage) => ({ ...stage, filled: stage.retired })) };
}

/** A snapshot may be older than the release that has retired a name on this replica. */
export function withRetiredOf(own: RequiredProgram | undefined, snapshot: RequiredProgram): RequiredProgram {
  const stage = snapshot.stages.at(-1);
  if (stage === undefined || own?.version !== snapshot.version) return snapshot;
  const retired = union(stage.retired, own.stages.at(-1)?.retired);
  return { ...snapshot, stages: snapshot.stages.with(-1, { ...stage, retired }) };
}

function union(...lists: (Iterable<string> | undefined)[]): string[] {
  return [...new Set(lists.flatMap((list = []) => [...list]))];
}

/** Returns the names whose first data would change the record. */
export function unfilledNames({ stages }: RequiredProgram, { names = [] }: StateBackend<unknown>): string[] {
  return names.filter((name) => stages.at(-1)?.filled?.includes(name) === false);
}

/** A ledger names only the latest migration. @throws WrongRelease */
export function requireProgramFor(
  machine: Machine,
  { format, version, migratedTo = 1 }: Pick<Ledger, "format" | "version" | "migratedTo">,
): void {
  requireProgram(machine, { format, version, stages: [{ since: migratedTo }] });
}

/** @throws WrongRelease */
export function requireProgram(machine: Machine, { format, version, stages }: RequiredProgram): void {
  if (format > NEWEST_FORMAT)
    throw new WrongRelease(
      `the cluster uses format ${format} of typed machines: upgrade raft-node on this node`,
    );
  const [first] = stages;
  // A release that has forgotten `previous` also has a version that is too low, but a higher one would not correct it.
  if (first?.storage === "memory" && storageOf(machine.at(1)) === "tables") throw otherStorage(1, "memory");
  if (version > machine.version) {
    throw new WrongRelease(
      `the cluster uses version ${version} of the machine, but this program has version ${machine.version}: upgrade this node to a release with version ${version} or later`,
    );
  }
  for (const stage of stages) {
    const { since, storage } = stage;
    const own = machine.at(since);
    if (own.since !== since) {
      throw new WrongRelease(
        `the state was migrated to version ${since}, and this program lacks that migration: start the release that has it, or a later one that keeps it in \`previous\``,
      );
    }
    if (storage !== undefined && storage !== (storageOf(own) ?? storage)) throw otherStorage(since, storage);
    requireNames(machine, stage, stage === stages.at(-1));
  }
  const { since } = machine.at(version);
  if (since === stages.at(-1)?.since) return;
  throw new WrongRelease(
    `the cluster has enabled version ${version} without this program's migration to version ${since}: \`previous\` must be the machine of the last deployed release`,
  );
}

/**
 * Versions are counted along `previous`, so a release that has dropped a definition gives its number to the next one. A definition
 * never changes after a migration from it. The current one may gain or lose names, but only a migration can move data to a new one.
 */
function requireNames(
  machine: Machine,
  { since, names = [], filled = [], retired = [] }: Stage,
  isCurrent: boolean,
): void {
  const definitions = isCurrent
    ? definitionsOf(machine).filter((each) => each.since >= since)
    : [machine.at(since)];
  const own = definitions.flatMap((definition) => namesOf(definition) ?? names);
  if (isCurrent && own.every((name) => names.includes(name))) return;
  const missing = (isCurrent ? filled : names).find((name) => !own.includes(name) && !retired.includes(name));
  if (missing === undefined) return;
  throw new WrongRelease(
    `the state has ${JSON.stringify(missing)} in version ${since} of the machine, but this program does not: start the last deployed release, or one that keeps all its definitions in \`previous\`. If that data is no longer needed, still declare its name`,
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

function namesOf({ storage }: Machine): readonly string[] | undefined {
  return storage.tables ?? storage.fields?.();
}

/** Undefined for the deprecated `openBackend`. */
function storageOf({ storage }: Machine): StorageKind | undefined {
  if (storage.openCustom !== undefined) return undefined;
  return storage.tables === undefined ? "memory" : "tables";
}
