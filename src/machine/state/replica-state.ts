// Opens the backend that holds the state of a replica, and replaces it when a snapshot or a migration brings a state of another shape.

import { existsSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { LogIndex } from "../../raft/core/types.js";
import type { Logger } from "../../raft/runtime/ports.js";
import type { WorkClock } from "../../util/work.js";
import { openDatabaseTables } from "../database/database-table.js";
import { ChangeHistory } from "../feed/change-history.js";
import { hasFeature } from "../formats.js";
import { Ledger } from "../ledger/ledger.js";
import type { Machine } from "../machine.js";
import { openTables } from "../tables/table.js";
import type { PinnedRecords, StateBackend } from "./backend.js";
import { DurableBackend } from "./durable-backend.js";
import { MemoryRecordStore } from "./memory-record-store.js";
import { MACHINE_FILE, type RecordBatches, type RecordStore } from "./record-store.js";
import { inBatches, RecordKind, type StateRecord } from "./records.js";
import {
  type ProgramFile,
  parseProgram,
  programOf,
  type RequiredProgram,
  requireProgram,
  requireProgramFor,
} from "./required-program.js";

export class ReplicaState {
  /** It stays open once it exists, because all definitions with tables share one file. */
  #durable: StateBackend<unknown> | undefined;
  readonly #reportedNames = new Set<string>();

  private constructor(
    readonly machine: Machine,
    readonly dir: string | undefined,
    public backend: StateBackend<unknown>,
    private readonly programFile: ProgramFile | undefined,
    private recorded: RequiredProgram | undefined,
    private readonly logger: Logger,
  ) {
    if (backend instanceof DurableBackend) this.#durable = backend;
  }

  /** @throws WrongRelease */
  static async open(
    machine: Machine,
    dir: string | undefined,
    programFile: ProgramFile | undefined,
    logger: Logger,
  ): Promise<ReplicaState> {
    const recorded = parseProgram(programFile?.read());
    if (recorded !== undefined) requireProgram(machine, recorded);
    const backend = await openBackend(machine, dir, logger);
    try {
      requireProgramFor(machine, backend.ledger);
    } catch (error) {
      await backend.close();
      throw error;
    }
    return new ReplicaState(machine, dir, backend, programFile, recorded, logger);
  }

  /** Records which program the state needs, unless it is still being replayed up to an earlier record. */
  recordProgram(): void {
    const { recorded } = this;
    const { ledger } = this.backend;
    // In format 1, nothing may have confirmed that this program has the right kind of storage.
    if (!hasFeature(ledger.format, "recordedSetup") || ledger.version < (recorded?.version ?? 1)) return;
    const isNew =
      recorded === undefined || ledger.version > recorded.version || ledger.format > recorded.format;
    if (!isNew) return;
    this.recorded = programOf(this.machine, ledger);
    try {
      this.programFile?.write(`${JSON.stringify(this.recorded)}\n`);
    } catch (error) {
      this.logger.warn({ dir: this.dir, error }, "the version of the machine could not be recorded");
    }
  }

  get hadUndeclaredNames(): boolean {
    return this.#reportedNames.size > 0;
  }

  /** Warns once about each table or field that the state has, but the definition does not declare. */
  reportUndeclaredNames(): void {
    // Any release of a database may leave a table out.
    if (this.backend.ledger.isDatabase) return;
    const names = this.backend.undeclaredNames?.().filter((name) => !this.#reportedNames.has(name)) ?? [];
    if (names.length === 0) return;
    for (const name of names) this.#reportedNames.add(name);
    this.logger.warn(
      { names, needsAction: true },
      `the state has data under ${names.map((name) => JSON.stringify(name)).join(", ")}, which this program does not declare. ` +
        "It is kept until the next migration. If this release was meant to convert it, roll back, and give the release `previous` and `migrate`",
    );
  }

  /** The definition whose handlers and queries fit the state. */
  get definition(): Machine {
    return this.machine.at(this.backend.ledger.version);
  }

  /** Pins the records of a snapshot. They name the program, because a new or restored replica has no record of its own. */
  async pin(): Promise<PinnedRecords> {
    const program = hasFeature(this.backend.ledger.format, "programRecord") ? this.recorded : undefined;
    const pinned = await this.backend.pin();
    function* records(): Generator<StateRecord> {
      if (program !== undefined) yield [RecordKind.program, JSON.stringify(program)];
      yield* pinned.records;
    }
    return { records: records(), release: pinned.release };
  }

  /** Replaces the state atomically. Readers see the old one until then. */
  async restore(appliedIndex: LogIndex, records: RecordBatches, clock: WorkClock): Promise<void> {
    const iterator = records[Symbol.asyncIterator]();
    try {
      const { ledger, program, batches } = await peekLedger(iterator);
      requireProgramFor(this.machine, ledger);
      if (program !== undefined && program.version >= (this.recorded?.version ?? 1))
        requireProgram(this.machine, program);
      const backend = await this.#backendFor(this.machine.at(ledger.version), clock);
      backend.owner = this.backend.owner;
      await backend.restore(appliedIndex, batches, clock);
      this.backend = backend;
    } finally {
      await iterator.return?.();
    }
  }

  async close(): Promise<void> {
    await this.#durable?.close();
  }

  async #backendFor(definition: Machine, clock: WorkClock): Promise<StateBackend<unknown>> {
    if (definition === this.definition) return this.backend;
    // Feeds read the old history until the new state takes over.
    const history = new ChangeHistory(this.machine.changeHistory);
    const { openMemory } = definition.storage;
    if (openMemory === undefined) {
      this.#durable ??= await openDurable(this.machine, this.dir, history, this.logger);
      return this.#durable;
    }
    // A replica that adopts an older state must not find its former tables at the next start.
    await this.#durable?.restore(0n, inBatches([], clock), clock);
    return openMemory(history);
  }
}

/** Returns the folder in which a migration builds its tables. */
export function draftFolder(dir: string): string {
  return join(dir, "migration");
}

export async function openStore(dir: string | undefined): Promise<RecordStore> {
  if (dir === undefined) return new MemoryRecordStore();
  // The import is dynamic so that raft-node/testing loads no native code.
  const { LmdbRecordStore } = await import("./lmdb-record-store.js");
  return LmdbRecordStore.open(dir);
}

async function openBackend(
  machine: Machine,
  dir: string | undefined,
  logger: Logger,
): Promise<StateBackend<unknown>> {
  const history = new ChangeHistory(machine.changeHistory);
  const { openMemory, openCustom } = machine.at(1).storage;
  if (openCustom !== undefined) return openCustom(() => openStore(dir));
  const mayHaveTables = machine.storage.tables !== undefined && dir !== undefined;
  if (mayHaveTables) await rm(draftFolder(dir), { recursive: true, force: true });
  if (openMemory !== undefined && !(mayHaveTables && existsSync(join(dir, MACHINE_FILE))))
    return openMemory(history);
  const durable = await openDurable(machine, dir, history, logger);
  if (openMemory === undefined || machine.at(durable.ledger.version).storage.tables !== undefined)
    return durable;
  // No migration has filled the file: it was interrupted, or a release without `previous` has created the file.
  await durable.close();
  return openMemory(new ChangeHistory(machine.changeHistory));
}

async function openDurable(
  machine: Machine,
  dir: string | undefined,
  history: ChangeHistory,
  logger: Logger,
): Promise<StateBackend<unknown>> {
  return new DurableBackend(
    (version, records) => {
      const { tables = [], database } = machine.at(version).storage;
      return database === undefined ? openTables(tables, records) : openDatabaseTables(database, records);
    },
    await openStore(dir),
    history,
    logger,
  );
}

/** Reads up to the header, which precedes the state. The returned batches start at the beginning, without the program. */
async function peekLedger(iterator: AsyncIterator<readonly StateRecord[]>): Promise<{
  readonly ledger: Ledger;
  readonly program: RequiredProgram | undefined;
  readonly batches: RecordBatches;
}> {
  const seen: (readonly StateRecord[])[] = [];
  let program: RequiredProgram | undefined;
  for (let next = await iterator.next(); next.done !== true; next = await iterator.next()) {
    const [kind, text] = next.value[0] ?? [];
    if (kind === RecordKind.program) program = parseProgram(text);
    seen.push(kind === RecordKind.program ? next.value.slice(1) : next.value);
    if (next.value.some(([key]) => key >= RecordKind.header)) break;
  }
  const ledger = new Ledger(false);
  ledger.load(seen.at(-1)?.filter(([key]) => key === RecordKind.header) ?? []);
  async function* batches(): RecordBatches {
    yield* seen.splice(0);
    yield* { [Symbol.asyncIterator]: () => iterator };
  }
  return { ledger, program, batches: batches() };
}
